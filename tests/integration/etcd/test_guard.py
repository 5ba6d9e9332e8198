"""Guards of real etcd members decide whether their hosts may serve after a boot. Only systemd is left out."""

import contextlib
import dataclasses
import shutil
import subprocess

import msgspec
import pytest

from cluster import settings
from cluster.clock import utc_now
from cluster.host_reports.configuration import PATH, Configuration
from cluster.host_reports.records import MEMBER_PREFIX, HostReport, MemberReport, MemberState
from cluster.snapshots.guard import layout
from cluster.snapshots.guard.gateway import Gateway, GatewayError
from cluster.snapshots.guard.guard import Guard
from cluster.snapshots.guard.host import Host
from cluster.snapshots.guard.report import MemberReporter
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.phases.issue_certificates import issue_certificates
from tests.integration.conftest import etcd_program
from tests.ports import free_ports
from tests.waiting import eventually


@dataclasses.dataclass
class Machine:
    guard: Guard
    etcd: subprocess.Popen

    def tick(self):
        self.guard.check_peers()
        with contextlib.suppress(GatewayError):
            self.guard.check_store()
        return self.guard.host.is_confirmed()

    def reboot(self, *, waits_for_all=True):
        shutil.rmtree(self.guard.host.path(layout.RUN_DIR))
        self.guard = dataclasses.replace(self.guard, waits_for_all=waits_for_all, _has_asked=False)

    def power_off(self):
        self.etcd.kill()
        self.etcd.wait()


@pytest.fixture
def machines(tmp_path):
    ports = iter(free_ports(6))
    urls = {name: [f"https://127.0.0.1:{next(ports)}" for _ in range(2)] for name in "abc"}
    hosts = tuple(HostSpec(name=name, address="127.0.0.1", roles=frozenset({Role.ETCD})) for name in urls)
    issue_certificates(ClusterSpec(name="c", hosts=hosts), tmp_path / "pki", utc_now())
    machines = []
    with contextlib.ExitStack() as stack:
        for name, (client, peer) in urls.items():
            host, pki = Host(tmp_path / name), tmp_path / "pki/hosts" / name / "etcd"
            shutil.copy(tmp_path / "pki/etcd/ca.crt", pki)
            flags = {
                "name": name,
                "data-dir": host.path(settings.ETCD_DATA_DIR),
                "initial-cluster": ",".join(f"{other}={url}" for other, (_, url) in urls.items()),
                **dict.fromkeys(("listen-client-urls", "advertise-client-urls"), client),
                **dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), peer),
            }
            for prefix, stem in (("", "server"), ("peer-", "peer")):
                flags |= {f"{prefix}client-cert-auth": "true", f"{prefix}trusted-ca-file": pki / "ca.crt"}
                flags |= {f"{prefix}cert-file": pki / f"{stem}.crt", f"{prefix}key-file": pki / f"{stem}.key"}
            argv = [etcd_program(), *(f"--{flag}={value}" for flag, value in flags.items())]
            etcd = stack.enter_context(subprocess.Popen(argv, stderr=subprocess.DEVNULL))
            stack.callback(etcd.kill)
            gateway = stack.enter_context(contextlib.closing(Gateway(pki)))
            machines.append(Machine(Guard(host, gateway, name, peer, client, waits_for_all=True), etcd))
        for machine in machines:
            eventually(lambda machine=machine: machine.tick() and machine.guard.host.known(), "it knows its store")
        yield machines


def test_a_host_serves_immediately_if_all_members_have_its_store(machines):
    machines[0].reboot()
    machines[0].guard.check_peers()
    assert machines[0].guard.host.is_confirmed()
    assert not machines[0].guard.host.is_held()


def test_a_member_that_kept_serving_vouches_while_the_third_is_down(machines):
    rebooted, serving, dead = machines
    dead.power_off()
    rebooted.reboot()
    eventually(lambda: rebooted.tick() or rebooted.guard._has_asked, "it asks")
    assert not rebooted.tick()
    assert rebooted.guard.host.path(layout.RUN_DIR, layout.HOLD).read_text().startswith("waiting for c,")
    eventually(lambda: serving.tick() and rebooted.tick(), "it serves")
    assert not rebooted.guard.host.is_held()


def test_hosts_that_have_all_booted_do_not_vouch_for_each_other(machines):
    *booted, dead = machines
    dead.power_off()
    for machine in booted:
        machine.reboot()
    eventually(lambda: all(machine.tick() or machine.guard._has_asked for machine in booted), "both ask")
    assert not any(machine.tick() for machine in (*booted, *booted))

    booted[0].reboot(waits_for_all=False)
    assert booted[0].tick()


def test_a_guard_reports_on_all_members_and_writes_only_changes(machines):
    guard = machines[0].guard
    reporter = MemberReporter(guard.host, guard.etcd, guard.name, guard.own_url)

    def published():
        with contextlib.suppress(GatewayError):  # the members elect a leader
            reporter.publish()
        store, keys = guard.etcd.read(guard.own_url, MEMBER_PREFIX)
        return store.revision, {key[-1]: msgspec.json.decode(text, type=MemberReport) for key, text in keys.items()}

    assert published()[1] == {}, "a federation's host has no settings for reports"
    guard.host.path(PATH).parent.mkdir(parents=True)
    guard.host.path(PATH).write_bytes(msgspec.json.encode(Configuration(False, {"m": "10.0.0.1"}, 1000, 15)))
    guard.etcd.put(guard.own_url, f"{MEMBER_PREFIX}z", "{}")
    healthy = dict.fromkeys("abc", MemberState.HEALTHY)
    eventually(lambda: published()[1]["a"].members == healthy, "all members have a leader")
    revision, reports = published()
    assert list(reports) == ["a"]
    assert (reports["a"].is_almost_full, reports["a"].masters) == (True, {"m": "10.0.0.1"})
    assert isinstance(reports["a"].host, HostReport)
    assert published()[0] == revision

    machines[2].power_off()
    eventually(lambda: published()[1]["a"].members == healthy | {"c": MemberState.STOPPED}, "it reports c")
