"""
A fresh Debian virtual machine joins a cluster and runs Pods. The tests share the cluster and run in file order.

The master is a local test host. The virtual machine is emulated, so this takes ten to thirty minutes of one core.
"""

import json
from collections.abc import Iterator

import pytest

from tests.machines.conftest import Operator, operator as operator
from tests.soak import virtual_machine
from tests.soak.hybrid_site import EMULATED, KUBEPODS, NAME, Site, running_site
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)


@pytest.fixture(scope="module")
def site(operator: Operator) -> Iterator[Site]:
    with running_site(operator) as running:
        yield running


def test_a_fresh_machine_passes_preflight(site: Site) -> None:
    assert "overlay" not in site.vm.shell("cat /proc/filesystems"), "the module is not loaded yet"
    assert site.vm.shell("systemctl is-active ufw; grep -c /dev/vdb /proc/swaps").split() == ["active", "1"]

    findings = site.findings()

    # The guest has no time server, and the others depend on the speed of the emulation.
    assert set(findings) <= {"clock.synchronised", "access.round-trip", "cpu.load"}, findings


def test_the_machine_joins_and_its_settings_are_stable(site: Site) -> None:
    created = site.provision("cluster", NAME, f"--inventory={site.master_only}", "--accept-new-host-keys")
    assert created.code == 0, created.err

    joined = site.provision("nodes", "add", NAME, f"--inventory={site.both}", "--accept-new-host-keys")

    assert joined.code == 0, joined.err
    assert {"overlay", "br_netfilter", "vxlan"} <= set(site.vm.shell("cut -d' ' -f1 /proc/modules").split())
    planned = site.provision("cluster", NAME, "--dry-run", "--json")
    assert planned.code == 0, planned.out
    assert [change for change in json.loads(planned.out.splitlines()[-1])["changes"] if change["host"] == "vm"] == []


def test_pod_limits_are_set_through_systemd_and_survive_a_reload(site: Site) -> None:
    site.start("guaranteed", {"resources": {"limits": {"cpu": "900m", "memory": "64Mi"}}})
    site.start("best-effort", dnsPolicy="Default")
    cgroup = site.cgroup("guaranteed")

    site.vm.shell("systemctl daemon-reload")

    assert site.vm.shell(f"cd {cgroup}; cat cpu.weight cpu.max memory.max").splitlines() == [
        "36", "90000 100000", str(64 << 20),
    ]  # fmt: skip
    memory = int(site.vm.shell("awk '/MemTotal/ {print $2}' /proc/meminfo")) * 1024
    tiers = site.vm.shell(f"cd {KUBEPODS}; cat cpu.weight memory.max memory.swap.max *besteffort.slice/cpu.weight")
    assert tiers.split() == ["39", str(memory), "0", "1"]


def test_a_guaranteed_pod_gets_the_cpu_ahead_of_a_best_effort_pod(site: Site) -> None:
    pods = ("best-effort", "guaranteed")
    usage = f"awk '/^usage_usec/ {{print $2}}' {' '.join(f'{site.cgroup(pod)}/cpu.stat' for pod in pods)}"
    for pod in pods:
        site.exec(pod, "touch /tmp/busy; (while [ -e /tmp/busy ]; do :; done) >/dev/null 2>&1 &")

    samples = [int(number) for number in site.vm.shell(f"{usage}; sleep 20; {usage}").split()]
    for pod in reversed(pods):
        site.exec(pod, "rm /tmp/busy")

    best_effort, guaranteed = samples[2] - samples[0], samples[3] - samples[1]
    assert guaranteed > 4 * best_effort > 0


def test_pods_get_apparmor_a_reachable_name_server_and_unswappable_secrets(site: Site) -> None:
    assert site.exec("best-effort", "cat /proc/self/attr/current") == "cri-containerd.apparmor.d (enforce)"
    assert site.exec("best-effort", "grep nameserver /etc/resolv.conf") == f"nameserver {virtual_machine.NAME_SERVER}"
    assert "noswap" in site.exec("best-effort", "grep serviceaccount /proc/mounts")


def test_user_namespaces_strict_groups_and_recursive_read_only_mounts_work(site: Site) -> None:
    site.vm.shell("mkdir -p /srv/data/inner; mount -t tmpfs inner /srv/data/inner")
    mount = {"name": "data", "mountPath": "/data", "readOnly": True, "recursiveReadOnly": "Enabled"}
    groups = {"runAsUser": 1000, "runAsGroup": 1000, "supplementalGroups": [77], "supplementalGroupsPolicy": "Strict"}

    site.start("own-users", hostUsers=False)
    site.start(
        "strict",
        {"command": ["sleep", "3600"], "volumeMounts": [mount]},
        securityContext=groups,
        volumes=[{"name": "data", "hostPath": {"path": "/srv/data"}}],
    )

    inside, outside, count = site.exec("own-users", "cat /proc/self/uid_map").split()
    assert (inside, count) == ("0", "65536")
    assert int(outside) >= 65536
    assert sorted(site.exec("strict", "id -G").split()) == ["1000", "77"]
    assert "Read-only file system" in site.exec("strict", "touch /data/inner/file 2>&1 || true")


def test_the_slice_of_a_deleted_pod_is_removed(site: Site) -> None:
    name = site.cgroup("strict").rpartition("/")[2]

    site.kubectl("delete", "pod", "strict", "own-users")

    remains = f"find {KUBEPODS} /run/systemd/system.control -name '{name}*'"
    eventually(lambda: not site.vm.shell(remains), "the slice to be removed", EMULATED)


def test_pods_are_reachable_through_ufw_after_the_commands_that_preflight_prints(site: Site) -> None:
    site.start("client", nodeName="master")
    request = f"curl -s -m 30 -o /dev/null -w '%{{http_code}}' {site.pod('guaranteed')['status']['podIP']} || true"
    assert site.exec("client", request) == "200"
    site.vm.shell("ufw allow 22/tcp; ufw --force enable")
    assert site.exec("client", request) == "000"

    site.vm.shell(site.findings()["net.firewall-forward"]["cure"].split("`")[1])

    assert not [check for check in site.findings() if check.startswith(("net.", "fleet."))]
    assert site.exec("client", request) == "200"


def test_destroy_removes_the_slices(site: Site) -> None:
    done = site.provision("destroy", NAME, "--purge")

    assert done.code == 0, done.err
    assert site.vm.shell("find /sys/fs/cgroup /run/systemd /etc/systemd -name 'kubepods*'; ls /opt") == ""
