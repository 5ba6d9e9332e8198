"""The metric labels that dashboards use, and the kernel counters of cgroup v1 and v2."""

from pathlib import Path

import pytest

from cluster.kubelet.node import cgroup_usage
from cluster.kubelet.node.cadvisor import HighWaterMarks, measure, render
from cluster.kubelet.node.cgroup_usage import Counters, container_directories, read_counters, read_network
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.runtime.interface import Container, ContainerState, ContainerUsage
from cluster.machinery.objects import Object

POD: Object = {
    "metadata": {"name": "web", "namespace": "default", "uid": "u1"},
    "spec": {"containers": [{"name": "main"}]},
}
CONTAINER = Container("c1", "s1", "main", 0, ContainerState.RUNNING, started_at=5_000_000_000, image="web:1")
USED = ContainerUsage("c1", 1, 2_500_000_000, 4096, 8192, 0, 0, 0, 0, 0)
INTERFACES = """Inter-|   Receive                                                |  Transmit
 face |bytes packets errs drop fifo frame compressed multicast|bytes packets errs drop fifo colls carrier compressed
    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0
  eth0: 700 7 1 2 0 0 0 0 900 9 3 4 0 0 0 0
"""


def files(directory: Path, **content: str) -> Path:
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in content.items():
        (directory / name.replace("__", ".")).write_text(text)
    return directory


def version_2(mount: Path) -> Path:
    """A host with one Pod; returns the Pod's cgroup."""
    files(mount, cgroup__controllers="cpu io memory")
    pod = mount / "kubepods/besteffort/podu1"
    files(
        pod / "c1",
        cpu__stat="user_usec 2000000\nsystem_usec 500000\nnr_periods 8\nnr_throttled 3\nthrottled_usec 1000000\n",
        memory__stat="anon 100\nfile 200\nfile_mapped 30\n",
        memory__swap__current="40\n",
        io__stat="999:1 rbytes=10 wbytes=20 rios=1 wios=2 dbytes=0 dios=0\n",
    )
    files(pod / "s1", cgroup__procs="77\n")
    return pod


def test_containers_have_the_labels_that_rules_select_by(tmp_path: Path) -> None:
    version_2(tmp_path)
    containers, networks = measure(
        CgroupTree(tmp_path), [(POD, CONTAINER)], [(POD, "s1")], {"c1": USED}, HighWaterMarks()
    )
    text = render(containers, networks, cores=4, memory=1024)
    known = 'id="/kubepods/besteffort/podu1/c1",image="web:1",name="c1",namespace="default",pod="web"'
    assert f'container_cpu_usage_seconds_total{{container="main",cpu="total",{known}}} 2.5' in text
    assert f'container_memory_rss{{container="main",{known}}} 100' in text
    assert f'container_cpu_cfs_throttled_periods_total{{container="main",{known}}} 3' in text
    assert f'container_fs_writes_bytes_total{{container="main",device="999:1",{known}}} 20' in text
    assert "machine_cpu_cores 4" in text
    assert text.count("# HELP") == text.count("# TYPE")


def test_network_metrics_belong_to_sandbox(tmp_path: Path) -> None:
    pod = version_2(tmp_path / "cgroup")
    files(tmp_path / "proc/77/net", dev=INTERFACES)
    found = read_network(container_directories({"unified": pod}, "s1"), tmp_path / "proc")
    assert found == {
        "eth0": {
            "network_receive_bytes_total": 700, "network_receive_packets_total": 7,
            "network_receive_errors_total": 1, "network_receive_packets_dropped_total": 2,
            "network_transmit_bytes_total": 900, "network_transmit_packets_total": 9,
            "network_transmit_errors_total": 3, "network_transmit_packets_dropped_total": 4,
        }
    }  # fmt: skip


def test_cgroup_v1_has_one_directory_per_controller(tmp_path: Path) -> None:
    location = "kubepods/besteffort/podu1/c1"
    files(tmp_path / "cpu" / location, cpu__stat="nr_periods 8\nnr_throttled 3\nthrottled_time 2000000000\n")
    files(tmp_path / "memory" / location, memory__stat="rss 1\ntotal_rss 100\ntotal_cache 200\ntotal_swap 40\n")
    files(
        tmp_path / "blkio" / location,
        blkio__throttle__io_serviced="999:1 Read 5\n999:1 Write 6\nTotal 11\n",
        blkio__throttle__io_service_bytes="999:1 Read 50\n999:1 Write 60\nTotal 110\n",
    )
    counters = read_counters(container_directories(CgroupTree(tmp_path).directories(POD), "c1"))
    assert counters.values["cpu_cfs_throttled_seconds_total"] == 2
    assert (counters.values["memory_rss"], counters.values["memory_swap"]) == (100, 40)
    assert counters.disks["999:1"] == {
        "fs_reads_total": 5, "fs_writes_total": 6, "fs_reads_bytes_total": 50, "fs_writes_bytes_total": 60
    }  # fmt: skip


def test_disk_io_falls_back_to_process_counters_on_cgroup_v1(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cgroup_usage, "_LAYERS", tmp_path)
    location = "kubepods/besteffort/podu1/c1"
    files(tmp_path / "blkio" / location, blkio__throttle__io_serviced="Total 0\n")
    files(tmp_path / "memory" / location, cgroup__procs="7\n8\n9\n")
    for process in ("7", "8"):
        files(tmp_path / "proc" / process, io="rchar: 999\nread_bytes: 10\nwrite_bytes: 5\ncancelled_write_bytes: 0\n")
    places = container_directories(CgroupTree(tmp_path).directories(POD), "c1")
    [counts] = read_counters(places, tmp_path / "proc").disks.values()
    assert counts == {"fs_reads_bytes_total": 20, "fs_writes_bytes_total": 10}


def test_disk_counters_do_not_drop_when_a_process_exits() -> None:
    highest = HighWaterMarks()
    for written, reported in ((500, 500), (20, 500), (600, 600)):
        counted = Counters(disks={"/dev/vda": {"fs_writes_bytes_total": written}})
        assert highest.of("c1", counted).disks == {"/dev/vda": {"fs_writes_bytes_total": reported}}
    highest.keep([])
    assert highest.of("c1", Counters(disks={"a": {"b": 1}})).disks == {"a": {"b": 1}}


def test_exited_container_is_not_an_error(tmp_path: Path) -> None:
    assert read_counters({}).values["memory_rss"] == 0
    assert read_network(container_directories({"unified": tmp_path / "gone"}, "c1")) == {}
