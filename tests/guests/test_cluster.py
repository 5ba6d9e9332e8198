"""
Two fresh guests form a cluster, run Pods under cgroup v2, are upgraded and reboot in a maintenance window.

The tests share the cluster and run in file order.
"""

import json
from pathlib import Path

import pytest

from tests.guests.process import MEMORY_MIB
from tests.guests.sites import BOOT_ID, KUBEPODS, MASTER, WORKER, guest_site
from tests.machines.conftest import operator as operator
from tests.machines.other_releases import other_release
from tests.machines.package_archive import VERSIONS, security_update
from tests.machines.windows import Maintained
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)  # the first test may build the kernel
NAME = "guests"
INVENTORY = {"hosts": [MASTER, WORKER], "kubelet": {"evictionHard": {"memory.available": f"{MEMORY_MIB // 2}Mi"}}}
USE_RESOLVED = """
mkdir /etc/systemd/resolved.conf.d; printf '[Resolve]\\nDNS=%s\\n' > /etc/systemd/resolved.conf.d/server.conf
ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf; systemctl restart systemd-resolved
"""


@pytest.fixture(scope="module")
def site(operator, tmp_path_factory):
    """The worker's resolver names the master as its server. No test resolves a name through it."""
    with guest_site(operator, NAME, 2, tmp_path_factory.mktemp(NAME)) as site:
        site.hosts.sh(1, USE_RESOLVED % site.address(0))
        yield site


def findings(site):
    """Run preflight, and return the findings for the worker by the IDs of their checks."""
    inventory = f"--inventory={site.write_inventory(INVENTORY)}"
    done = site.operator.provision("preflight", NAME, inventory, "--accept-new-host-keys", "--json")
    events = [json.loads(line) for line in done.out.splitlines()]
    assert events[-1]["event"] == "checked", done.out + done.err
    return {event["check"]: event for event in events if event["event"] == "finding" and event["host"] == "n1"}


def container_of(site, pod):
    return site.get("pod", pod)["status"].get("containerStatuses", [{}])[0]


def test_a_fresh_host_passes_preflight(site):
    assert "overlay" not in site.hosts.sh(1, "cat /proc/filesystems"), "the module is not loaded yet"
    assert site.hosts.sh(1, "systemctl is-active ufw; grep -c /dev/ubdb /proc/swaps").split() == ["active", "1"]

    # The guest has no time server, and the others depend on the load of this machine.
    assert set(findings(site)) <= {"clock.synchronised", "access.round-trip", "cpu.load"}


def test_the_cluster_is_created_and_its_settings_are_stable(site):
    site.provision(INVENTORY)

    assert {"overlay", "br_netfilter", "vxlan"} <= set(site.hosts.sh(1, "cut -d' ' -f1 /proc/modules").split())
    assert json.loads(site.must("cluster", NAME, "--dry-run", "--json").splitlines()[-1])["changes"] == []
    site.must("verify", NAME)


def test_pod_limits_are_set_through_systemd_and_survive_a_reload(site):
    site.start("guaranteed", {"resources": {"limits": {"cpu": "900m", "memory": "64Mi"}}})
    site.start("best-effort", dnsPolicy="Default")
    cgroup = site.cgroup("guaranteed")

    site.hosts.sh(1, "systemctl daemon-reload")

    assert site.hosts.sh(1, f"cd {cgroup}; cat cpu.weight cpu.max memory.max").splitlines() == [
        "36", "90000 100000", str(64 << 20),
    ]  # fmt: skip
    memory = int(site.hosts.sh(1, "awk '/MemTotal/ {print $2}' /proc/meminfo")) * 1024
    tiers = site.hosts.sh(1, f"cd {KUBEPODS}; cat cpu.weight memory.max memory.swap.max *besteffort.slice/cpu.weight")
    assert tiers.split() == ["39", str(memory), "0", "1"]


def cpu_used(site, *pods):
    """Keep the Pods busy for ten seconds, and return the microseconds of CPU time that each has got."""
    usage = f"awk '/^usage_usec/ {{print $2}}' {' '.join(f'{site.cgroup(pod)}/cpu.stat' for pod in pods)}"
    for pod in pods:
        site.exec(pod, "touch /tmp/busy; (while [ -e /tmp/busy ]; do :; done) >/dev/null 2>&1 &")
    samples = [int(number) for number in site.hosts.sh(1, f"{usage}; sleep 10; {usage}").split()]
    for pod in reversed(pods):
        site.exec(pod, "rm /tmp/busy")
    return [after - before for before, after in zip(samples[: len(pods)], samples[len(pods) :], strict=True)]


def test_a_guaranteed_pod_gets_the_cpu_ahead_of_a_best_effort_pod(site):
    best_effort, guaranteed = cpu_used(site, "best-effort", "guaranteed")

    assert guaranteed > 4 * best_effort > 0


def test_a_pod_is_throttled_at_its_cpu_limit(site):
    site.start("limited", {"resources": {"requests": {"cpu": "50m"}, "limits": {"cpu": "200m"}}})

    cpu_used(site, "limited")

    counters = dict(map(str.split, site.exec("limited", "cat /sys/fs/cgroup/cpu.stat").splitlines()))
    assert int(counters["usage_usec"]) < 1.2 * 20_000 * int(counters["nr_periods"])
    assert int(counters["nr_throttled"]) > 0


def test_a_container_above_its_memory_limit_is_killed_with_all_its_processes(site):
    script = "dd if=/dev/zero of=/dev/null bs=100M count=1; sleep 3600"
    container = {"command": ["sh", "-c", script], "resources": {"limits": {"memory": "32Mi"}}}

    site.start("greedy", container, restartPolicy="Never", wait=False)

    ended = eventually(lambda: container_of(site, "greedy").get("state", {}).get("terminated"), "it has ended", 120)
    assert (ended["reason"], ended["exitCode"]) == ("OOMKilled", 137)


def test_the_pod_that_fills_the_memory_of_the_node_is_evicted(site):
    script = f"dd if=/dev/zero bs={MEMORY_MIB // 2}M count=1 | sleep 3600"

    site.start("filling", {"command": ["sh", "-c", script]}, wait=False)

    site.kubectl("wait", "pod/filling", "--for=jsonpath={.status.reason}=Evicted", "--timeout=200s")
    assert "low on resource: memory" in site.get("pod", "filling")["status"]["message"]
    site.kubectl("wait", "node/n1", "--for=condition=MemoryPressure=False", "--timeout=200s")
    assert [container_of(site, pod)["ready"] for pod in ("guaranteed", "best-effort")] == [True, True]


def test_pods_get_apparmor_a_reachable_name_server_and_unswappable_secrets(site):
    assert site.exec("best-effort", "cat /proc/self/attr/current") == "cri-containerd.apparmor.d (enforce)"
    assert site.exec("best-effort", "grep nameserver /etc/resolv.conf") == f"nameserver {site.address(0)}"
    assert "noswap" in site.exec("best-effort", "grep serviceaccount /proc/mounts")


def test_user_namespaces_strict_groups_and_recursive_read_only_mounts_work(site):
    site.hosts.sh(1, "mkdir -p /srv/data/inner; mount -t tmpfs inner /srv/data/inner")
    mount = {"name": "data", "mountPath": "/data", "readOnly": True, "recursiveReadOnly": "Enabled"}
    groups = {"runAsUser": 1000, "runAsGroup": 1000, "supplementalGroups": [77], "supplementalGroupsPolicy": "Strict"}

    site.start("own-users", hostUsers=False)
    site.allow_privileged_pods()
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


def test_the_slice_of_a_deleted_pod_is_removed(site):
    name = site.cgroup("strict").rpartition("/")[2]

    site.kubectl("delete", "pod", "strict", "own-users", "limited", "greedy", "filling")

    remains = f"find {KUBEPODS} /run/systemd/system.control -name '{name}*'"
    eventually(lambda: not site.hosts.sh(1, remains), "the slice is removed")


@pytest.mark.parametrize("make", ["mkfs.ext4 -O project,quota -E quotatype=prjquota", "mkfs.xfs"], ids=["ext4", "xfs"])
def test_project_quotas_limit_a_local_volume_to_its_size(site, make):
    program = Path(__file__).with_name("fill_volumes.py").read_text()
    script = f"""
        set -e; truncate -s 320M /root/disk; {make} -q /root/disk; mount -o prjquota /root/disk /mnt
        trap 'umount /mnt; rm /root/disk' EXIT
        PYTHONPATH=/opt/hanse/current/site-packages /opt/hanse/current/runtime/bin/python3 - /mnt <<'END'\n{program}END
    """

    assert json.loads(site.hosts.sh(1, script)) == {
        "made": [4, 4], "grown": [8, 8], "copied": [12, 12], "snapshot": 0, "made again": [2, 2],
    }  # fmt: skip


def test_pods_are_reachable_through_ufw_after_the_commands_that_preflight_prints(site):
    site.start("client", nodeName="n0")
    address = site.get("pod", "guaranteed")["status"]["podIP"]
    request = f"curl -s -m 10 -o /dev/null -w '%{{http_code}}' {address} || true"
    assert site.exec("client", request) == "200"
    site.hosts.sh(1, "ufw allow 22/tcp; ufw --force enable")
    assert site.exec("client", request) == "000"

    site.hosts.sh(1, findings(site)["net.firewall-forward"]["cure"].split("`")[1])

    assert not [check for check in findings(site) if check.startswith(("net.", "fleet."))]
    assert site.exec("client", request) == "200"


def test_an_upgrade_restarts_no_container(site, tmp_path):
    digest = other_release(site.operator, tmp_path, "other", {"site-packages/cluster/other.txt": "another release\n"})
    before = container_of(site, "guaranteed")

    site.must("upgrade", NAME, f"--to={digest}")

    hosts = json.loads(site.must("status", NAME, "--json").splitlines()[-1])["hosts"]
    assert [host["release"] for host in hosts] == [digest, digest]
    assert container_of(site, "guaranteed") == before


def test_a_maintenance_window_boots_each_kernel_again(site, tmp_path):
    site.kubectl("delete", "pods", "--all")
    site.kubectl("taint", "node", "n0", "node-role.kubernetes.io/control-plane-")
    maintained = Maintained(site.operator, NAME, site.hosts.home.ssh_key)
    maintained.deploy()
    boot_ids = maintained.on_hosts(f"{security_update()}\n{BOOT_ID}")

    maintained.set_window(tmp_path)

    assert not maintained.wait_for_end().left_undone
    assert not set(boot_ids) & set(maintained.on_hosts(BOOT_ID))
    assert maintained.on_hosts(f"test ! -e /run/reboot-required && {VERSIONS}") == ["2 1 "] * 2
    site.must("verify", NAME)


def test_destroy_removes_the_slices(site):
    site.must("destroy", NAME, "--purge")

    assert site.hosts.sh(1, "find /sys/fs/cgroup /run/systemd /etc/systemd -name 'kubepods*'; ls /opt") == ""
