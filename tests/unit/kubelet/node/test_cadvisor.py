"""/metrics/cadvisor and /stats/summary, from the files of cgroup v1 and v2."""

from pathlib import Path

import pytest

from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node import cgroup_usage
from cluster.kubelet.node.cadvisor import HighWaterMarks, render
from cluster.kubelet.node.cgroup_usage import read_counters, read_disk_activity, read_network
from cluster.kubelet.node.measurements import RunningPod, measure
from cluster.kubelet.node.stats import NodeUsage, Rates
from cluster.kubelet.node.status import MachineFacts
from cluster.kubelet.node.summary import Summary
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.runtime.interface import Container, ContainerState, ContainerUsage, FilesystemUsage, Sandbox

POD = {
    "metadata": {"name": "web", "namespace": "default", "uid": "u1"},
    "spec": {"containers": [{"name": "main"}], "volumes": [{"name": "disk", "emptyDir": {}}]},
}
CONTAINER = Container("c1", "s1", "main", 0, ContainerState.RUNNING, started_at=5_000_000_000, image="web:1")
RUNNING = RunningPod(POD, Sandbox("s1", "web", "default", "u1", 0, True, 4_000_000_000), [CONTAINER])
USED = ContainerUsage("c1", 1, 7_000_000_000, 4096, 8192, 0, 0, 0, 500, 5)
PLACE = "kubepods/besteffort/podu1"
INTERFACES = """Inter-|   Receive                                                |  Transmit
 face |bytes packets errs drop fifo frame compressed multicast|bytes packets errs drop fifo colls carrier compressed
    lo: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0
  eth0: 700 7 1 2 0 0 0 0 900 9 3 4 0 0 0 0
"""
EXPECTED = {
    "cpu_user_seconds_total": 2, "cpu_system_seconds_total": 0.5, "cpu_cfs_throttled_periods_total": 3,
    "cpu_cfs_throttled_seconds_total": 1, "memory_rss": 100, "memory_cache": 200, "memory_swap": 40,
    "memory_usage_bytes": 320, "memory_working_set_bytes": 170, "memory_max_usage_bytes": 400, "oom_events_total": 1,
    "processes": 2, "threads": 9, "threads_max": 0, "spec_cpu_quota": 50000, "spec_cpu_period": 100000,
    "spec_cpu_shares": 2, "spec_memory_limit_bytes": 1000, "spec_memory_reservation_limit_bytes": 0,
}  # fmt: skip


def files(directory: Path, **content: str) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in content.items():
        (directory / name.replace("__", ".")).write_text(text)


def version_2(mount: Path, place: str) -> None:
    files(mount, cgroup__controllers="cpu io memory", memory__stat="anon 7000\nfile 2000\ninactive_file 1000\n")
    files(
        mount / place,
        cgroup__procs="0\n0\n",
        cpu__stat="usage_usec 2500000\nuser_usec 2000000\nsystem_usec 500000\nnr_throttled 3\nthrottled_usec 1000000\n",
        cpu__max="50000 100000\n",
        cpu__weight="1\n",
        cpu__pressure="some avg10=1.50 avg60=0.00 avg300=0.00 total=3000000\nfull avg10=0 avg60=0 avg300=0 total=0\n",
        memory__stat="anon 100\nfile 200\ninactive_file 150\npgfault 6\n",
        memory__current="320\n",
        memory__peak="400\n",
        memory__max="1000\n",
        memory__swap__current="40\n",
        memory__events__local="oom 2\noom_kill 1\n",
        io__stat="999:1 rbytes=10 wbytes=20 rios=1 wios=2 dbytes=0 dios=0\n",
        pids__current="9\n",
        pids__max="max\n",
    )


def version_1(mount: Path, place: str) -> None:
    files(mount / "memory", memory__usage_in_bytes="9000\n", memory__stat="total_inactive_file 1000\n")
    files(
        mount / "cpu" / place,
        cpu__stat="nr_periods 8\nnr_throttled 3\nthrottled_time 1000000000\n",
        cpu__cfs_quota_us="50000\n",
        cpu__cfs_period_us="100000\n",
        cpu__shares="2\n",
    )
    files(mount / "cpuacct" / place, cpuacct__usage="2500000000\n", cpuacct__stat="user 200\nsystem 50\n")
    files(
        mount / "memory" / place,
        cgroup__procs="0\n0\n",
        memory__stat="rss 1\ntotal_rss 100\ntotal_cache 200\ntotal_swap 40\ntotal_inactive_file 150\ntotal_pgfault 6\n",
        memory__usage_in_bytes="320\n",
        memory__max_usage_in_bytes="400\n",
        memory__limit_in_bytes="1000\n",
        memory__soft_limit_in_bytes="9223372036854771712\n",
        memory__oom_control="under_oom 0\noom_kill 1\n",
    )
    files(
        mount / "blkio" / place,
        blkio__throttle__io_serviced="999:1 Read 1\n999:1 Write 2\nTotal 3\n",
        blkio__throttle__io_service_bytes="999:1 Read 10\n999:1 Write 20\nTotal 30\n",
    )
    files(mount / "pids" / place, pids__current="9\n", pids__max="max\n")


def measured(mount, driver="cgroupfs"):
    return measure(CgroupTree(mount, driver=driver), [RUNNING], {"c1": USED}, str(mount), "")


def page(mount, driver="cgroupfs"):
    return render(measured(mount, driver), MachineFacts(4, 1024, 0), "pause:1", HighWaterMarks()).splitlines()


@pytest.mark.parametrize("create", [version_1, version_2])
def test_series_of_a_container_its_pod_and_the_node(tmp_path, create):
    create(tmp_path, PLACE)
    create(tmp_path, f"{PLACE}/c1")
    lines = page(tmp_path)
    container = f'id="/{PLACE}/c1",image="web:1",name="c1",namespace="default",pod="web"'
    pod = f'id="/{PLACE}",image="",name="",namespace="default",pod="web"'
    for name, labels in (("main", container), ("", pod)):
        for family, value in EXPECTED.items():
            assert f'container_{family}{{container="{name}",{labels}}} {value}' in lines
        assert f'container_cpu_usage_seconds_total{{container="{name}",cpu="total",{labels}}} 2.5' in lines
        assert f'container_fs_writes_total{{container="{name}",device="999:1",{labels}}} 2' in lines
    node = 'container="",id="/",image="",name="",namespace="",pod=""'
    assert f"container_memory_working_set_bytes{{{node}}} 8000" in lines
    assert f"container_spec_cpu_quota{{{node}}} 0" not in lines
    assert any(line.startswith('container_fs_usage_bytes{container="main"') and line.endswith(" 500") for line in lines)
    samples = [line.rpartition(" ")[0] for line in lines if not line.startswith("#")]
    assert len(samples) == len(set(samples))


@pytest.mark.parametrize("create", [version_1, version_2])
def test_summary(tmp_path, create):
    create(tmp_path, PLACE)
    create(tmp_path, f"{PLACE}/c1")
    files(tmp_path / "logs/default_web_u1/main", **{"0__log": "line\n"})
    settings = KubeletSettings(node_name="n", root_dir=str(tmp_path), log_dir=f"{tmp_path}/logs")
    volumes = {"u1": [{"name": name, "usedBytes": 30, "inodesUsed": 3} for name in ("disk", "claim")]}
    node, images = NodeUsage(1, 2, 3, 4, 5), FilesystemUsage("", 77, 7)
    summary = Summary(settings, measured(tmp_path), node, images, volumes, Rates(), 10**9).document()
    (pod,) = summary["pods"]
    (container,) = pod["containers"]
    assert (pod["memory"]["workingSetBytes"], pod["memory"]["availableBytes"]) == (170, 830)
    assert (container["cpu"]["usageCoreNanoSeconds"], container["memory"]["pageFaults"]) == (2_500_000_000, 6)
    assert container["logs"]["inodesUsed"] == 1
    assert pod["ephemeral-storage"]["usedBytes"] == 500 + 30 + container["logs"]["usedBytes"]
    assert summary["node"]["runtime"]["imageFs"]["usedBytes"] == 77
    assert ("psi" in pod["cpu"]) == (create is version_2)


def test_pressure_stalls_with_the_systemd_driver(tmp_path):
    slices = "kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-podu1.slice"
    version_2(tmp_path, f"{slices}/cri-containerd-c1.scope")
    labels = f'id="/{slices}/cri-containerd-c1.scope",image="web:1",name="c1",namespace="default",pod="web"'
    assert f'container_pressure_cpu_waiting_seconds_total{{container="main",{labels}}} 3' in page(tmp_path, "systemd")


def test_container_without_a_cgroup_has_the_usage_that_the_runtime_reports(tmp_path):
    (line,) = (line for line in page(tmp_path) if line.startswith("container_memory_working_set_bytes"))
    assert line.startswith('container_memory_working_set_bytes{container="main"')
    assert line.endswith(" 4096")


def test_network_of_the_first_process_that_still_runs(tmp_path):
    files(tmp_path / "77/net", dev=INTERFACES)
    assert read_network(["76", "77"], tmp_path) == {
        "eth0": {
            "network_receive_bytes_total": 700, "network_receive_packets_total": 7,
            "network_receive_errors_total": 1, "network_receive_packets_dropped_total": 2,
            "network_transmit_bytes_total": 900, "network_transmit_packets_total": 9,
            "network_transmit_errors_total": 3, "network_transmit_packets_dropped_total": 4,
        }
    }  # fmt: skip


def test_activity_of_a_disk(tmp_path):
    files(tmp_path, diskstats="   8 0 sda 9 9 9 9 9 9 9 9 9 9 9\n   8 1 sda1 1 2 3 4000 5 6 7 8 0 9500 10 0 0\n")
    counts = read_disk_activity("8:1", tmp_path)
    assert [counts[f"fs_{name}_total"] for name in ("reads", "writes", "io_time_seconds")] == [1, 5, 9.5]


def test_disk_io_falls_back_to_process_counters_on_cgroup_v1(tmp_path, monkeypatch):
    monkeypatch.setattr(cgroup_usage, "_LAYERS", tmp_path)
    files(tmp_path / "blkio/c1", blkio__throttle__io_serviced="Total 0\n")
    files(tmp_path / "memory/c1", cgroup__procs="7\n8\n9\n")
    for process in ("7", "8"):
        files(tmp_path / "proc" / process, io="rchar: 999\nread_bytes: 10\nwrite_bytes: 5\ncancelled_write_bytes: 0\n")
    [counts] = read_counters(CgroupTree(tmp_path).directories("c1"), tmp_path / "proc").disks.values()
    assert counts == {"fs_reads_bytes_total": 20, "fs_writes_bytes_total": 10}


def test_disk_counters_do_not_drop_when_a_process_exits():
    highest = HighWaterMarks()
    for written, reported in ((500, 500), (20, 500), (600, 600)):
        assert highest.of("c1", {"/dev/vda": {"written": written}}) == {"/dev/vda": {"written": reported}}
    highest.keep([])
    assert highest.of("c1", {"/dev/vda": {"written": 1}}) == {"/dev/vda": {"written": 1}}
