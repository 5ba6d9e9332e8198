"""The weights and limits of `kubepods`, of its QoS tiers and of Pod slices. tests/soak checks them on a real kernel."""

import asyncio
from pathlib import Path

import pytest

from cluster.kubelet.resources import systemd_slices
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.qos_cgroups import QosCgroups, pod_capacity, qos_settings
from cluster.machinery.objects import Object
from tests.waiting import cancel_and_wait, until, until_equal

GIB = 1 << 30
AVAILABLE = {"cpu": 4000, "memory": 8 * GIB}


def pod(**resources: dict[str, str]) -> Object:
    return {"metadata": {"uid": "a-b"}, "spec": {"containers": [{"name": "main", "resources": resources}]}}


def guaranteed(cpu: str, memory: str) -> Object:
    return pod(requests={"cpu": cpu, "memory": memory}, limits={"cpu": cpu, "memory": memory})


PODS = [guaranteed("2", "1Gi"), pod(requests={"cpu": "250m"}), pod(requests={"cpu": "750m"}), pod()]


def test_reservations_are_subtracted_from_the_capacity() -> None:
    capacity = {"cpu": "4", "memory": "8Gi", "pods": "110"}

    assert pod_capacity(capacity, {"cpu": "500m"}, {"cpu": "1", "memory": "1Gi"}) == {"cpu": 2500, "memory": 7 * GIB}


def test_tiers_on_cgroup_v1() -> None:
    assert qos_settings(AVAILABLE, PODS, 1) == {
        "": {"cpu": {"cpu.shares": "4096"}, "memory": {"memory.limit_in_bytes": str(8 * GIB)}},
        "burstable": {"cpu": {"cpu.shares": "1024"}, "memory": {}},
        "besteffort": {"cpu": {"cpu.shares": "2"}, "memory": {}},
    }


def test_tiers_on_cgroup_v2_and_pods_cannot_swap() -> None:
    assert qos_settings(AVAILABLE, PODS, 2) == {
        "": {"cpu": {"cpu.weight": "157"}, "memory": {"memory.max": str(8 * GIB), "memory.swap.max": "0"}},
        "burstable": {"cpu": {"cpu.weight": "39"}, "memory": {}},
        "besteffort": {"cpu": {"cpu.weight": "1"}, "memory": {}},
    }


async def test_the_burstable_weight_follows_the_pods(tmp_path: Path) -> None:
    shares = tmp_path / "cpu/kubepods/burstable/cpu.shares"
    shares.parent.mkdir(parents=True)
    shares.write_text("1024")
    pods: list[Object] = []
    qos = QosCgroups(CgroupTree(tmp_path), AVAILABLE, lambda: pods)

    async with asyncio.TaskGroup() as tasks:
        running = tasks.create_task(qos.run())
        await until_equal(shares.read_text, "2")
        pods.append(pod(requests={"cpu": "500m"}))
        qos.notify()
        await until_equal(shares.read_text, "512")
        running.cancel()

    assert (tmp_path / "cpu/kubepods/besteffort").is_dir()


@pytest.mark.parametrize("iterations", range(4))
async def test_the_loop_stops_when_it_is_cancelled_just_after_a_pod_changed(tmp_path: Path, iterations: int) -> None:
    qos = QosCgroups(CgroupTree(tmp_path), AVAILABLE, list)
    running = asyncio.create_task(qos.run())
    await until(lambda: qos._changed._waiters, "the loop to become idle")

    qos.notify()
    for _ in range(iterations):
        await asyncio.sleep(0)
    await cancel_and_wait(running)

    assert running.cancelled()


@pytest.fixture
def systemctl_calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A file to which a stand-in for systemctl appends its arguments. It fails if the file `broken` exists."""
    script = f'[ ! -e {tmp_path}/broken ] || {{ echo no bus >&2; exit 1; }}; echo "$@" >> {tmp_path}/calls'
    (tmp_path / "systemctl").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "systemctl").chmod(0o755)
    (tmp_path / "cgroup.controllers").touch()
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(systemd_slices, "DROP_INS", tmp_path / "control")
    return tmp_path / "calls"


def test_the_systemd_driver_sets_pod_limits_as_slice_properties(tmp_path: Path, systemctl_calls: Path) -> None:
    tree, name = CgroupTree(tmp_path, driver="systemd"), "kubepods-poda_b.slice"
    tree.ensure(guaranteed("255m", "64Mi"))
    cgroup = tmp_path / "kubepods.slice" / name
    cgroup.mkdir(parents=True)
    for file, value in {"cpu.weight": "10", "cpu.max": "26000 100000", "memory.max": str(64 << 20)}.items():
        (cgroup / file).write_text(value)
    (tmp_path / "control" / f"{name}.d").mkdir(parents=True)

    tree.widen(guaranteed("100m", "128Mi"))
    tree.remove(guaranteed("100m", "128Mi"))

    assert systemctl_calls.read_text().splitlines() == [
        f"set-property --runtime {name} CPUWeight=10 MemoryMax={64 << 20} CPUQuota=26%",
        f"set-property --runtime {name} MemoryMax={128 << 20}",
        f"stop {name}",
    ]
    assert list((tmp_path / "control").iterdir()) == []


@pytest.mark.usefixtures("systemctl_calls")
def test_a_pod_does_not_start_without_its_limits(tmp_path: Path) -> None:
    (tmp_path / "broken").touch()

    with pytest.raises(OSError, match=r"systemctl set-property .* failed: no bus"):
        CgroupTree(tmp_path, driver="systemd").ensure(guaranteed("1", "1Gi"))
