"""
etcd failures under fifty writes per second: killed members, frequent leader changes and partitions.

No acknowledged write is lost, and the cluster recovers without intervention.
"""

import time
from contextlib import AbstractContextManager

import pytest

from tests.machines.conftest import ETCDCTL, NAME, Operator, long_run, machine_address, on_host, run
from tests.machines.packet_filters import dropping
from tests.machines.writes import Writes, writing
from tests.waiting import eventually

pytestmark = long_run
MASTERS = (1, 2, 3)


def leader(cluster: Operator) -> int:
    reported = cluster.provision("etcd", "status", NAME).out.splitlines()
    return next(int(line.split()[0].rpartition("-")[2]) for line in reported if "leader, healthy" in line)


def end_etcd(cluster: Operator, numbers: tuple[int, ...]) -> None:
    """Kill the members with SIGKILL; systemd restarts them."""
    addresses = {number: machine_address(cluster, number) for number in numbers}
    for number, address in addresses.items():
        on_host(cluster, number, "systemctl kill -s KILL etcd", address=address)


def until_well(cluster: Operator) -> None:
    eventually(lambda: cluster.provision("status", NAME, "--hosts").code == 0, "all is healthy", timeout=90)


def peers_cut(cluster: Operator, numbers: tuple[int, ...]) -> AbstractContextManager[None]:
    """Partition these members from all others. The API port stays open."""
    return dropping(cluster, numbers, "tcp dport { 2379, 2380 }", "tcp sport { 2379, 2380 }")


def assert_no_writes_lost(what: str, writes: Writes) -> None:
    share = len(writes.acknowledged) / max(1, len(writes.acknowledged) + writes.failed)
    print(
        f"{what}: longest gap {writes.longest_gap:.2f} s, {share:.1%} of {len(writes.acknowledged)} writes, none lost"
    )
    assert writes.lost == []


@pytest.mark.parametrize("who", ["follower", "leader", "all"])
def test_members_are_killed(cluster: Operator, who: str) -> None:
    leads = leader(cluster)
    follower = next(number for number in MASTERS if number != leads)
    victims = {"follower": (follower,), "leader": (leads,), "all": MASTERS}[who]

    with writing(cluster.kubeconfig) as writes:
        time.sleep(2)
        end_etcd(cluster, victims)
        eventually(lambda: writes.since(3), "writes continue", timeout=60)
        time.sleep(3)

    assert_no_writes_lost(f"{who} killed", writes)
    until_well(cluster)


def test_ten_leaders_in_a_minute(cluster: Operator) -> None:
    with writing(cluster.kubeconfig) as writes:
        for turn in range(10):
            leads = leader(cluster)
            other = next(n for n in (*MASTERS[turn % 3 :], *MASTERS) if n != leads)
            members = on_host(cluster, leads, f"{ETCDCTL} member list")
            to = next(line.partition(",")[0] for line in members.splitlines() if f" {NAME}-{other}," in line)
            on_host(cluster, leads, f"{ETCDCTL} move-leader {to}")
            time.sleep(3)

    assert_no_writes_lost("ten leaders", writes)
    assert len(writes.acknowledged) >= writes.failed
    until_well(cluster)


def ready(cluster: Operator, number: int, of: str) -> bool:
    """Return whether this master's apiserver reports ready."""
    done = run(
        [cluster.kubectl_binary, f"--kubeconfig={cluster.kubeconfig}", f"--server=https://{of}:6443",
         "--request-timeout=5s", "get", "--raw", "/readyz"]
    )  # fmt: skip
    return done.code == 0


def test_member_is_partitioned_from_the_others(cluster: Operator) -> None:
    leads = leader(cluster)
    where = machine_address(cluster, leads)

    with writing(cluster.kubeconfig) as writes:
        time.sleep(2)
        with peers_cut(cluster, (leads,)):
            eventually(lambda: not ready(cluster, leads, where), "its apiserver says that it is not ready")
            eventually(lambda: writes.since(3), "writes continue through the others", timeout=60)
            eventually(
                lambda: where not in cluster.kubectl("get", "endpoints", "kubernetes", "-n", "default", "-o", "yaml"),
                "it is removed from the endpoints",
                timeout=60,
            )
            cluster.kubectl("create", "configmap", "after-the-cut", "--from-literal=a=b")
            seen = run(
                [cluster.kubectl_binary, f"--kubeconfig={cluster.kubeconfig}", f"--server=https://{where}:6443",
                 "--request-timeout=15s", "get", "configmap", "after-the-cut"]
            )  # fmt: skip
            assert "NotFound" not in seen.err, "a stale read was served"

    cluster.kubectl("delete", "configmap", "after-the-cut")
    assert_no_writes_lost("leader cut off", writes)
    until_well(cluster)


def test_temporary_loss_of_quorum(cluster: Operator) -> None:
    where = [machine_address(cluster, number) for number in MASTERS]
    with writing(cluster.kubeconfig) as writes:
        time.sleep(2)
        with peers_cut(cluster, MASTERS):
            time.sleep(5)
            for address in where:
                began = time.monotonic()
                done = run(
                    [cluster.kubectl_binary, f"--kubeconfig={cluster.kubeconfig}", f"--server=https://{address}:6443",
                     "create", "configmap", "no-quorum", "--from-literal=a=b"], timeout=90,
                )  # fmt: skip
                assert done.code != 0, "a write succeeded without quorum"
                print(f"{address}: refused after {time.monotonic() - began:.1f} s: {done.err.strip()[-160:]}")
        eventually(lambda: writes.since(3), "writes continue by themselves", timeout=60)

    assert_no_writes_lost("no quorum for a while", writes)
    cluster.kubectl("delete", "configmap", "no-quorum", "--ignore-not-found")
    until_well(cluster)
