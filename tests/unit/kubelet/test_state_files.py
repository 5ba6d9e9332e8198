"""The kubelet starts with the damaged state files that a power cut can leave."""

import pytest

from cluster.kubelet.pods.user_namespaces import user_range
from cluster.kubelet.resources.allocation import PodResources, resources_of
from cluster.kubelet.resources.memory_manager import MemoryManager
from tests.unit.kubelet.resources.numa_node import GI, admit, container, cpus, exclusive, pod


@pytest.fixture(params=[lambda _: b"", lambda text: bytes(len(text)), lambda text: text[:9]], ids=["empty", "0", "cut"])
def cut_power(request, tmp_path):
    def damage():
        files = [path for path in tmp_path.rglob("*") if path.is_file()]
        assert files
        for file in files:
            file.write_bytes(request.param(file.read_bytes()))

    return damage


def test_exclusive_cpus_and_memory_are_free_again(tmp_path, cut_power):
    admit(exclusive(tmp_path), pod("p", container("a", "2")))
    cut_power()

    for manager in (cpus(tmp_path), MemoryManager({0: 4 * GI}, tmp_path / "memory_manager_state")):
        manager.load()
        assert manager.of("p", "a") == manager.of("unknown", "a")


def test_a_pod_gets_the_resources_of_its_spec(tmp_path, cut_power):
    resized = pod("p", container("a", "2"))
    PodResources(tmp_path, pod("p", container("a", "1"))).mark_actuated("a")
    cut_power()

    assert PodResources(tmp_path, resized).allocated == resources_of(resized)


def test_pods_get_separate_user_ranges(tmp_path, cut_power):
    user_range(tmp_path, "old")
    cut_power()

    assert user_range(tmp_path, "new") != user_range(tmp_path, "old") == user_range(tmp_path, "old")
