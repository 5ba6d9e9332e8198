"""Hosts that fail a check are rejected before the first change, with all of their errors."""

import dataclasses
import json

import pytest

from inventory.model import ClusterSpec
from inventory.sources.nspawn import local_cluster
from provisioner.errors import HostUnfitError, ProvisionError
from provisioner.execution.fan_out import SeveralHostsError, for_each
from provisioner.facts.host_facts import HostFacts, UnitFacts, parse_facts
from provisioner.phases.validate_hosts import unfit_hosts, validate_hosts

GIB = 1024**3
FOLDERS = ("/opt/hanse/releases", "/var/lib", "/var/lib/containerd", "/var/lib/etcd")


@pytest.fixture
def spec() -> ClusterSpec:
    cluster = local_cluster("dev", 2, "10.89.0.0/24", "/key")
    return dataclasses.replace(cluster, hosts=tuple(dataclasses.replace(host, interface="") for host in cluster.hosts))


def fit(address: str) -> HostFacts:
    return HostFacts(
        os_id="debian",
        architecture="x86_64",
        cgroup_version=1,
        systemd=True,
        memory=4 * GIB,
        free=dict.fromkeys(FOLDERS, 10 * GIB),
        addresses={address: "eth0"},
    )


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"systemd": False}, "systemd is not the init system"),
        ({"architecture": "riscv64"}, "the architecture riscv64 is not supported"),
        ({"missing_programs": ("tar", "useradd")}, "required programs are missing: tar, useradd"),
        ({"memory": 512 * 1024**2}, "has only 512 MB of memory"),
        ({"swap": True}, "swap is enabled"),
        ({"free": {**dict.fromkeys(FOLDERS, 10 * GIB), "/opt/hanse/releases": 0}}, "/opt/hanse/releases has 0 MB free"),
        ({"free": {**dict.fromkeys(FOLDERS, 10 * GIB), "/var/lib/etcd": 5}}, "/var/lib/etcd has 0 MB free"),
        ({"free": dict.fromkeys(FOLDERS, GIB // 2)}, "/var/lib has 512 MB free"),
        ({"clock_skew": -7.0}, "differs from this machine's by -7.0 s"),
        ({"addresses": {"192.0.2.1": "eth0"}}, "no interface has the address 10.89.0.11; the host has 192.0.2.1"),
        ({"listening": {6443: "haproxy"}}, "port 6443 of kube-apiserver is in use by haproxy"),
    ],
)
def test_each_check_reports_the_problem_and_a_fix(spec: ClusterSpec, change: dict[str, object], message: str) -> None:
    facts = dataclasses.replace(fit("10.89.0.11"), **change)  # type: ignore[arg-type]

    (error,) = unfit_hosts(spec, {"dev-1": facts})

    assert error.host == "dev-1"
    assert message in error.why
    assert error.next_step.endswith(".")


def test_the_clusters_own_services_may_use_their_ports(spec: ClusterSpec) -> None:
    facts = dataclasses.replace(
        fit("10.89.0.11"), listening={6443: "python3"}, listening_units={6443: "kube-apiserver"}
    )

    assert unfit_hosts(spec, {"dev-1": facts}) == []


def test_another_program_on_a_required_port_is_an_error_on_an_installed_host_too(spec: ClusterSpec) -> None:
    facts = dataclasses.replace(
        fit("10.89.0.11"), files_hash="files", listening={10250: "nc"}, listening_units={10250: "ssh"}
    )

    assert [error.why for error in unfit_hosts(spec, {"dev-1": facts})] == ["port 10250 of kubelet is in use by nc"]


def test_another_bgp_daemon_conflicts_only_if_the_host_announces_routes(spec: ClusterSpec) -> None:
    facts = {"dev-1": dataclasses.replace(fit("10.89.0.11"), listening={179: "bgpd"})}
    announcing = dataclasses.replace(
        spec, hosts=tuple(dataclasses.replace(host, tells_routes=True) for host in spec.hosts)
    )

    assert unfit_hosts(spec, facts) == []
    assert [error.why for error in unfit_hosts(announcing, facts)] == ["port 179 of hanse-bird is in use by bgpd"]


def test_skipping_a_check_leaves_the_others(spec: ClusterSpec) -> None:
    facts = dataclasses.replace(fit("10.89.0.11"), swap=True, systemd=False)

    assert [error.why for error in unfit_hosts(spec, {"dev-1": facts}, {"os.systemd"})] == [
        "swap is enabled, and cgroup v1 cannot keep Pods from using it"
    ]


def test_hosts_that_do_not_exist_yet_are_not_checked(spec: ClusterSpec) -> None:
    validate_hosts(spec, {})
    validate_hosts(spec, {"dev-2": fit("10.89.0.12")})


def test_errors_of_all_hosts_are_reported_together_with_exit_code_3(spec: ClusterSpec) -> None:
    facts = {
        "dev-1": dataclasses.replace(fit("10.89.0.11"), swap=True, systemd=False),
        "dev-2": dataclasses.replace(fit("10.89.0.12"), memory=1),
    }

    with pytest.raises(SeveralHostsError) as caught:
        validate_hosts(spec, facts)

    assert caught.value.exit_code == 3
    for message in (
        "dev-1: the host failed preflight checks: systemd is not the init system; swap is enabled",
        "dev-2: the host failed preflight checks: the host has only 0 MB",
    ):
        assert message in str(caught.value)


def test_clock_skew_between_hosts_is_an_error(spec: ClusterSpec) -> None:
    facts = {
        "dev-1": dataclasses.replace(fit("10.89.0.11"), clock_skew=1.5),
        "dev-2": dataclasses.replace(fit("10.89.0.12"), clock_skew=-1.5),
    }

    with pytest.raises(HostUnfitError, match=r"dev-2 and dev-1 differ by 3.0 s|dev-1 and dev-2 differ by 3.0 s"):
        validate_hosts(spec, facts)


async def test_all_hosts_finish_before_failures_are_raised(spec: ClusterSpec) -> None:
    reached = []

    async def work(host: object) -> None:
        reached.append(host)
        raise ProvisionError("failed", why="of a reason", next_step="Try.")

    with pytest.raises(SeveralHostsError, match="2 of 2 hosts failed"):
        await for_each(spec.hosts, work)

    assert len(reached) == 2


async def test_a_bug_is_not_reported_as_a_host_failure(spec: ClusterSpec) -> None:
    async def work(host: object) -> None:
        raise KeyError("bug")

    with pytest.raises(KeyError):
        await for_each(spec.hosts, work)


def test_a_unit_is_stale_when_it_was_started_with_other_inputs() -> None:
    unit = {"active": "active", "started": "5", "running_inputs": "old", "wanted_inputs": "new"}
    data = {
        "os": {"ID": "debian"}, "architecture": "x86_64", "cgroup_version": 1,
        "systemd": True, "memory": 1, "free": {}, "time": 101.0, "listening": {"22": ["sshd", "ssh"]},
        "addresses": {}, "mtu": {},
        "swap": False, "missing_programs": [], "release": "a", "etcd_release": "",
        "releases": {"a": [{"kubernetes": "1.36.2"}, {"etcd-server": "3.5.16-4"}]}, "files_hash": "x",
        "certificates": {}, "units": {"kubelet": unit},
    }  # fmt: skip

    facts = parse_facts(json.loads(json.dumps(data)), before=96.0, after=100.0)

    assert facts.unit("kubelet") == UnitFacts(active=True, stale=True, inputs="old", started=5)
    assert facts.clock_skew == 1.0
    assert parse_facts(data, before=98.0, after=105.0).clock_skew == 0.0  # a slow response is no evidence of skew
    assert parse_facts(data, before=103.0, after=104.0).clock_skew == -2.0
    assert (facts.listening, facts.listening_units) == ({22: "sshd"}, {22: "ssh"})
