"""Allocation of exclusive CPUs and memory, their NUMA alignment, and the shared pool."""

from pathlib import Path
from typing import Any

import pytest

from cluster.kubelet.configuration import KubeletSettings, SettingsError, from_configuration
from cluster.kubelet.resources.cpu_manager import CpuManager, ResourcesRefused, StateUnusable
from cluster.kubelet.resources.cpu_topology import cpu_list
from cluster.kubelet.resources.exclusive_resources import ExclusiveResources, cpu_manager, memory_manager
from cluster.kubelet.resources.memory_manager import MemoryManager
from cluster.kubelet.resources.numa_hints import Hint
from tests.unit.kubelet.resources.numa_node import GI, TOPOLOGY, admit, container, cpus, exclusive, pod


def test_guaranteed_pods_with_integer_cpus_get_exclusive_cpus(tmp_path: Path) -> None:
    managers = exclusive(tmp_path)
    admit(managers, pod("alone", container("a", "2"), container("half", "500m")))
    admit(managers, pod("burst", container("a", "2"), quality="Burstable"))

    assert managers.placement("alone", "a")[0] == "1,5"
    assert managers.placement("alone", "half")[0] == managers.placement("burst", "a")[0] == "0,2-4,6-7"


def test_init_container_cpus_are_reused(tmp_path: Path) -> None:
    managers = exclusive(tmp_path)
    init = (container("sidecar", "1", restartPolicy="Always"), container("first", "4"))

    admit(managers, pod("p", container("a", "3"), init=init))

    placed = [managers.placement("p", name)[0] for name in ("sidecar", "first", "a")]
    assert placed == ["4", "2-3,6-7", "2-3,6"]
    admit(managers, pod("q", container("a", "2")))
    assert managers.placement("q", "a")[0] == "1,5"


def test_pod_is_rejected_without_free_cpus_until_they_are_released(tmp_path: Path) -> None:
    active = {"first"}
    managers = exclusive(tmp_path, active=active)
    admit(managers, pod("first", container("a", "5")))

    with pytest.raises(ResourcesRefused, match="request: requested=3, available=2"):
        admit(managers, pod("second", container("a", "3")))
    active.clear()
    admit(managers, pod("second", container("a", "3")))

    assert managers.placement("first", "a")[0] == managers.placement("others", "x")[0]


@pytest.mark.parametrize(("count", "why"), [("3", "not multiple cpus per core = 2"), ("8", "CPUs = 6, requested CPUs")])
def test_full_pcpus_only_rejects_partial_cores(tmp_path: Path, count: str, why: str) -> None:
    with pytest.raises(ResourcesRefused, match=why) as rejected:
        admit(exclusive(tmp_path, full_cores=True), pod("p", container("a", count)))

    assert rejected.value.reason == "SMTAlignmentError"


@pytest.mark.parametrize(
    ("policy", "cpu", "memory", "placed"),
    [
        ("single-numa-node", "4", "1Gi", ("2-3,6-7", "1")),
        ("single-numa-node", "2", "3Gi", ("1,5", "0")),
        ("single-numa-node", "5", "1Gi", None),
        ("single-numa-node", "1", "5Gi", None),
        ("restricted", "5", "1Gi", None),
        ("restricted", "5", "5Gi", ("2-4,6-7", "0-1")),
        ("best-effort", "5", "1Gi", ("2-4,6-7", "0-1")),
    ],
)
def test_cpus_and_memory_are_aligned(
    tmp_path: Path, policy: str, cpu: str, memory: str, placed: tuple[str, str] | None
) -> None:
    managers = exclusive(tmp_path, policy)
    candidate = pod("p", container("a", cpu, memory))
    if placed is None:
        with pytest.raises(ResourcesRefused, match="cannot be allocated with Topology locality"):
            admit(managers, candidate)
    else:
        admit(managers, candidate)
        assert managers.placement("p", "a") == placed


@pytest.mark.parametrize("policy", ["none", "best-effort", "restricted", "single-numa-node"])
def test_cpus_are_aligned_with_devices(tmp_path: Path, policy: str) -> None:
    hints = [Hint(frozenset({1}), True), Hint(frozenset({0, 1}), False)]
    managers = (CpuManager(TOPOLOGY, frozenset({0}), tmp_path / "cpus"), None)
    exclusive_resources = ExclusiveResources(managers, policy, "container", lambda: None, lambda _pod, _item: [hints])

    [(_, nodes)] = exclusive_resources.place(pod("p", container("a", "2")))

    assert (nodes, exclusive_resources.placement("p", "a")[0]) == ((None, "1,5") if policy == "none" else ({1}, "2,6"))


@pytest.mark.parametrize(("hints", "nodes"), [([], None), ([None], None), ([[Hint(frozenset({1}), True)]], {1})])
def test_devices_are_aligned_without_cpu_or_memory_manager(
    hints: list[list[Hint] | None], nodes: set[int] | None
) -> None:
    exclusive_resources = ExclusiveResources(
        (None, None), "restricted", "container", lambda: None, lambda _pod, _item: hints
    )

    assert [placement for _, placement in exclusive_resources.place(pod("p", container("a", "2")))] == [nodes]


def test_pod_scope_aligns_all_containers(tmp_path: Path) -> None:
    both = container("a", "2", "1Gi"), container("b", "2", "1Gi")
    apart, together = exclusive(tmp_path, "single-numa-node"), exclusive(tmp_path, "single-numa-node", "pod")

    admit(apart, pod("p", *both))
    admit(together, pod("p", *both))

    assert [apart.placement("p", name)[1] for name in "ab"] == ["0", "1"]
    assert [together.placement("p", name)[1] for name in "ab"] == ["1", "1"]


def test_assignments_survive_restart(tmp_path: Path) -> None:
    admit(exclusive(tmp_path), pod("p", container("a", "2")))
    after = cpus(tmp_path)
    after.load()

    assert cpu_list(after.of("p", "a")) == "1,5"
    memory = MemoryManager({0: 4 * GI}, tmp_path / "memory_manager_state")
    memory.load()
    assert memory.of("p", "a") == {0}

    fewer = CpuManager({n: TOPOLOGY[n] for n in range(4)}, frozenset({0}), tmp_path / "cpu_manager_state")
    with pytest.raises(StateUnusable, match="doesn't match with CPUs"):
        fewer.load()


def test_reserved_cpus_and_memory_are_required(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match="greater than zero"):
        cpu_manager(KubeletSettings(node_name="n", cpu_policy="static"), TOPOLOGY, tmp_path)
    requested = KubeletSettings(node_name="n", system_reserved={"cpu": "1500m"})
    assert cpu_list(cpu_manager(requested, TOPOLOGY, tmp_path).reserved) == "0,4"
    with pytest.raises(SettingsError, match="not equal to the value"):
        memory_manager(KubeletSettings(node_name="n"), {0: GI}, tmp_path)
    exact = KubeletSettings(node_name="n", reserved_memory={0: 100 << 20})
    assert memory_manager(exact, {0: GI}, tmp_path).capacity == {0: GI - (100 << 20)}


def test_upstream_configuration_is_accepted() -> None:
    document = {
        "cpuManagerPolicy": "static",
        "cpuManagerPolicyOptions": {"full-pcpus-only": "true", "strict-cpu-reservation": "false"},
        "reservedSystemCPUs": "0-1",
        "kubeReserved": {"cpu": "1", "memory": "1Gi"},
        "memoryManagerPolicy": "Static",
        "reservedMemory": [{"numaNode": 0, "limits": {"memory": "1Gi"}}],
        "topologyManagerPolicy": "restricted",
        "topologyManagerScope": "pod",
    }

    settings = KubeletSettings(node_name="n", **from_configuration(document))

    assert (settings.cpu_policy, settings.cpu_options, settings.reserved_cpus) == ("static", {"full-pcpus-only"}, "0-1")
    assert (settings.system_reserved, settings.kube_reserved) == ({"cpu": "2"}, {"memory": "1Gi"})
    assert (settings.memory_policy, settings.reserved_memory) == ("Static", {0: GI})
    assert (settings.topology_policy, settings.topology_scope) == ("restricted", "pod")


@pytest.mark.parametrize(
    "document",
    [
        {"cpuManagerPolicy": "dynamic"},
        {"cpuManagerPolicyOptions": {"distribute-cpus-across-numa": "true"}},
        {"topologyManagerPolicyOptions": {"prefer-closest-numa-nodes": "true"}},
        {"reservedSystemCPUs": "one"},
    ],
)
def test_unsupported_configuration_is_rejected(document: dict[str, Any]) -> None:
    with pytest.raises(SettingsError):
        from_configuration(document)
