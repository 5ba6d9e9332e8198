"""The kubelet's volume and container metrics."""

import contextlib
import time
from dataclasses import replace

from cluster.client.metrics import exposition
from cluster.kubelet import series
from cluster.kubelet.pods.accessors import ContainerKind
from cluster.kubelet.runtime.interface import Container, ContainerState
from cluster.kubelet.volumes.manager import plugin_of


def samples(name: str) -> set[str]:
    return {line for line in exposition().splitlines() if line.startswith(name)}


def test_volume_operations_are_counted_on_success_and_failure() -> None:
    with series.storage_operation("kubernetes.io/p1", "volume_mount"):
        pass
    with contextlib.suppress(OSError), series.storage_operation("kubernetes.io/p1", "volume_mount"):
        raise OSError
    shown = 'volume_plugin="kubernetes.io/p1",operation_name="volume_mount"'
    assert f"storage_operation_errors_total{{{shown}}} 1" in samples("storage_operation_errors_total")
    counts = samples("storage_operation_duration_seconds_count")
    for status in ("success", "fail-unknown"):
        assert f'storage_operation_duration_seconds_count{{{shown},status="{status}",migrated="false"}} 1' in counts


def test_container_exits_are_counted_once() -> None:
    ended = Container(
        "1", "", "main", 0, ContainerState.EXITED, exit_code=139, reason="Odd", finished_at=time.time_ns()
    )
    series.count_exit(ContainerKind.APP, ended)
    series.count_exit(ContainerKind.SIDECAR, ended)
    series.count_exit(ContainerKind.APP, replace(ended, finished_at=1))  # before this kubelet started
    assert {line for line in samples("kubelet_terminated_containers_total") if "Odd" in line} == {
        f'kubelet_terminated_containers_total{{container_type="{kind}",exit_code="139",reason="Odd"}} 1'
        for kind in ("container", "init_container")
    }


def test_removed_volumes_are_reported_as_zero() -> None:
    series.count_volumes(["a", "a"], ["a"])
    series.count_volumes([], [])
    line = 'volume_manager_total_volumes{plugin_name="a",state="desired_state_of_world"} 0'
    assert line in samples("volume_manager_total_volumes")


def test_plugins_have_upstreams_names() -> None:
    volumes = [{"name": "a", "emptyDir": {}}, {"name": "b", "hostPath": {"path": "/"}}, {"name": "c", "csi": {}}]
    assert [plugin_of(volume) for volume in volumes] == [
        f"kubernetes.io/{kind}" for kind in ("empty-dir", "host-path", "csi")
    ]
