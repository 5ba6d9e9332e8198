"""Selection of exclusive CPUs and NUMA nodes."""

from pathlib import Path

import pytest

from cluster.kubelet.resources.cpu_assignment import NotEnoughCpus, take
from cluster.kubelet.resources.cpu_topology import Cpu, Topology, cpu_list, parse_cpus, read_numa_memory, read_topology
from cluster.kubelet.resources.numa_hints import Hint, hints_for, merge

# Threads of one core are 4 apart, sockets have two cores each.
TWO_SOCKETS: Topology = {n: Cpu(n, n % 4, n % 4 // 2, n % 4 // 2) for n in range(8)}
ONE_SOCKET: Topology = {n: Cpu(n, n % 4, 0, 0) for n in range(8)}


@pytest.mark.parametrize(
    ("topology", "free", "count", "taken"),
    [
        (ONE_SOCKET, "0-7", 1, "0"),
        (ONE_SOCKET, "0-7", 2, "0,4"),
        (ONE_SOCKET, "0-7", 3, "0-1,4"),
        (ONE_SOCKET, "1-7", 1, "4"),
        (ONE_SOCKET, "1-7", 2, "1,5"),
        (ONE_SOCKET, "1-7", 7, "1-7"),
        (ONE_SOCKET, "0-3", 2, "0-1"),
        (TWO_SOCKETS, "0-7", 4, "0-1,4-5"),
        (TWO_SOCKETS, "0-7", 6, "0-2,4-6"),
        # A partly used socket is filled before a free one is used.
        (TWO_SOCKETS, "0-2,4-6", 2, "2,6"),
        (TWO_SOCKETS, "0-2,4-6", 4, "0-1,4-5"),
        (TWO_SOCKETS, "1-7", 1, "4"),
    ],
)
def test_full_sockets_and_cores_are_preferred_and_preserved(
    topology: Topology, free: str, count: int, taken: str
) -> None:
    assert cpu_list(take(topology, parse_cpus(free), count)) == taken


def test_insufficient_cpus_are_rejected() -> None:
    with pytest.raises(NotEnoughCpus, match="requested=3, available=2"):
        take(ONE_SOCKET, parse_cpus("1-2"), 3)


A, B, BOTH = frozenset({0}), frozenset({1}), frozenset({0, 1})


@pytest.mark.parametrize(
    ("policy", "hints", "where", "allowed"),
    [
        ("none", [[]], None, True),
        ("best-effort", [None, None], BOTH, True),
        ("best-effort", [[Hint(A, True), Hint(B, True)], None], A, True),
        ("best-effort", [[Hint(A, True), Hint(B, True)], [Hint(B, True)]], B, True),
        ("restricted", [[Hint(A, True)], [Hint(B, True)]], BOTH, False),
        ("best-effort", [[Hint(A, True)], [Hint(B, True)]], BOTH, True),
        ("restricted", [[Hint(BOTH, True)]], BOTH, True),
        ("single-numa-node", [[Hint(BOTH, True)]], None, False),
        ("single-numa-node", [[Hint(B, True), Hint(BOTH, False)], None], B, True),
        ("single-numa-node", [None], None, True),
        ("restricted", [[]], BOTH, False),
        ("best-effort", [[Hint(BOTH, False)], [Hint(A, True), Hint(BOTH, False)]], BOTH, True),
    ],
)
def test_resources_are_aligned_on_fewest_nodes(
    policy: str, hints: list[list[Hint] | None], where: frozenset[int] | None, allowed: bool
) -> None:
    assert merge(policy, hints, BOTH) == (where, allowed)


def test_a_set_is_preferred_when_no_smaller_one_would_do_on_an_empty_machine() -> None:
    hints = hints_for(BOTH, lambda chosen: True, lambda chosen: chosen != A)

    assert hints == [Hint(B, True), Hint(BOTH, False)]


def test_topology_is_read_from_sysfs(tmp_path: Path) -> None:
    for node, cpus in enumerate(["0,2", "1,3"]):
        folder = tmp_path / f"node/node{node}"
        folder.mkdir(parents=True)
        (folder / "cpulist").write_text(f"{cpus}\n")
        (folder / "meminfo").write_text(f"Node {node} MemTotal:       1024 kB\nNode {node} MemFree:  12 kB\n")
    for cpu in range(4):
        location = tmp_path / f"cpu/cpu{cpu}/topology"
        location.mkdir(parents=True)
        (location / "thread_siblings_list").write_text(f"{cpu % 2},{cpu % 2 + 2}\n")
        (location / "physical_package_id").write_text(f"{cpu % 2}\n")
    (tmp_path / "cpu/online").write_text("0-3\n")

    assert read_topology(tmp_path) == {n: Cpu(n, n % 2, n % 2, n % 2) for n in range(4)}
    assert read_numa_memory(tmp_path) == {0: 1 << 20, 1: 1 << 20}
