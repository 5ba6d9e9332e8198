"""Reserving, creating, copying and deleting `local` volumes."""

import asyncio
import errno
import os
import stat
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest
from aiohttp.test_utils import make_mocked_request

from cluster.kubelet.server.local_volumes import answer
from cluster.kubelet.volumes import local_directories
from cluster.kubelet.volumes.local_copies import locked
from cluster.kubelet.volumes.local_directories import LocalDirectories, NoSpace
from cluster.kubelet.volumes.volume import InUse, VolumeError

MIB, GIB = 2**20, 2**30


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """100 GiB, of which 50 are free."""
    statistics = SimpleNamespace(f_blocks=100 * 2**18, f_bavail=50 * 2**18, f_frsize=4096, f_flag=0)
    monkeypatch.setattr(os, "statvfs", lambda _: statistics)
    return statistics


async def test_volume_is_reserved_and_created_once(tmp_path: Path, disk: SimpleNamespace) -> None:
    directories = LocalDirectories(tmp_path / "volumes")
    path = await directories.make("pvc-1", 10 * GIB)
    (path / "file").write_text("kept")
    assert await directories.make("pvc-1", 10 * GIB) == path == tmp_path / "volumes" / "pvc-1"
    assert (path / "file").read_text() == "kept"
    disk_capacity = await directories.disk_capacity()
    assert (disk_capacity.capacity, disk_capacity.volumes) == (100 * GIB, {"pvc-1": 10 * GIB})
    assert 30 * GIB <= disk_capacity.available < 31 * GIB  # free space minus the reservation and 10% of the disk
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700


async def test_oversized_volume_is_rejected_and_leaves_nothing(tmp_path: Path, disk: SimpleNamespace) -> None:
    directories = LocalDirectories(tmp_path)
    await directories.make("pvc-1", 30 * GIB)
    with pytest.raises(NoSpace, match="not enough free storage"):
        await directories.make("pvc-2", 11 * GIB)
    assert (await directories.disk_capacity()).volumes == {"pvc-1": 30 * GIB}
    assert not (tmp_path / "pvc-2").exists()


async def test_volumes_stay_clear_of_the_eviction_threshold(tmp_path: Path, disk: SimpleNamespace) -> None:
    directories = LocalDirectories(tmp_path)
    directories.usage.threshold = lambda capacity: capacity // 5
    capacity = await directories.disk_capacity()
    assert (capacity.available, capacity.available_for_images) == (30 * GIB, 25 * GIB)
    with pytest.raises(NoSpace):
        await directories.make("pvc-1", 26 * GIB, as_image=True)


async def test_a_volume_grows_by_the_difference(tmp_path: Path, disk: SimpleNamespace) -> None:
    directories = LocalDirectories(tmp_path)
    await directories.make("pvc-1", 30 * GIB)
    await directories.make("pvc-1", 39 * GIB)
    with pytest.raises(NoSpace):
        await directories.make("pvc-1", 50 * GIB)
    await directories.make("pvc-1", 20 * GIB)
    assert (await directories.disk_capacity()).volumes == {"pvc-1": 39 * GIB}


async def test_reservations_survive_kubelet_restart(tmp_path: Path, disk: SimpleNamespace) -> None:
    await LocalDirectories(tmp_path).make("pvc-1", 30 * GIB)
    with pytest.raises(NoSpace):
        await LocalDirectories(tmp_path).make("pvc-2", 30 * GIB)


def _left(root: Path) -> list[str]:
    return [entry.name.partition(".")[0] for entry in (root / ".deleted").iterdir()]


async def test_deleted_volume_is_removed_once_unused(
    tmp_path: Path, disk: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_directories, "RETRY_SECONDS", 0.01)
    used, requested, turn = {"pvc-1"}, threading.Event(), threading.Event()

    def is_used(directory: Path) -> bool:
        requested.set()
        return directory.name.partition(".")[0] in used

    directories = LocalDirectories(tmp_path, is_used)
    (await directories.make("pvc-1", GIB) / "file").write_text("x")
    await directories.delete("pvc-1")
    await directories.delete("pvc-1")
    assert (await directories.disk_capacity()).volumes == {}
    assert not (tmp_path / "pvc-1").exists()
    real = local_directories.remove_tree
    monkeypatch.setattr(local_directories, "remove_tree", lambda path: (real(path), turn.set()))
    running = asyncio.create_task(directories.run())
    assert await asyncio.to_thread(requested.wait, 60)
    assert _left(tmp_path) == ["pvc-1"]
    used.clear()
    assert await asyncio.to_thread(turn.wait, 60)
    assert _left(tmp_path) == []
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def _copied(directories: LocalDirectories, name: str, source: str, **how: bool) -> Path:
    async with asyncio.timeout(60):
        while (path := await directories.copy(name, GIB, source, **how)) is None:  # noqa: ASYNC110  (polling)
            await asyncio.sleep(0.01)
    return path


async def test_snapshot_reserves_only_its_file_size(tmp_path: Path, disk: SimpleNamespace) -> None:
    directories = LocalDirectories(tmp_path)
    path = await directories.make("pvc-1", 10 * GIB)
    (path / "file").write_text("kept")

    await _copied(directories, "snap-1", "pvc-1")
    (path / "file").write_text("changed")
    restored = await _copied(directories, "pvc-2", "snap-1")

    assert (restored / "file").read_text() == "kept"
    assert stat.S_IMODE(restored.stat().st_mode) == 0o777
    promised = (await directories.disk_capacity()).volumes
    assert promised["pvc-2"] == GIB
    assert promised["snap-1"] < GIB
    await directories.delete("snap-1")
    assert sorted((await directories.disk_capacity()).volumes) == ["pvc-1", "pvc-2"]


async def test_incomplete_copy_is_deleted_too(
    tmp_path: Path, disk: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(file: Path, size: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    first = LocalDirectories(tmp_path)
    (await first.make("pvc-1", MIB, as_image=True)).write_text("an image")
    with monkeypatch.context() as patched:
        patched.setattr(local_directories, "make_image", full)
        with pytest.raises(OSError, match="No space left"):
            await _copied(first, "pvc-2", "pvc-1", as_image=True)
    assert not (tmp_path / ".promised" / "pvc-2.new").exists()

    (tmp_path / ".promised" / "snap-1.new").mkdir()  # left by a killed kubelet
    await LocalDirectories(tmp_path).delete("snap-1")
    assert not (tmp_path / ".promised" / "snap-1.new").exists()
    assert _left(tmp_path) == ["snap-1"]


async def test_volume_in_use_is_copied_only_if_live(tmp_path: Path, disk: SimpleNamespace) -> None:
    directories = LocalDirectories(tmp_path, lambda directory: directory.name == "pvc-1")
    await directories.make("pvc-1", GIB)
    with pytest.raises(InUse, match="a pod of this node uses volume pvc-1"):
        await directories.copy("snap-1", GIB, "pvc-1")
    await _copied(directories, "snap-1", "pvc-1", live=True)


async def test_a_copy_that_fails_leaves_nothing_and_is_tried_again(tmp_path: Path, disk: SimpleNamespace) -> None:
    directories = LocalDirectories(tmp_path)
    path = await directories.make("pvc-1", GIB)
    with locked(path, exclusive=False), pytest.raises(VolumeError, match="is being mounted"):
        await _copied(directories, "snap-1", "pvc-1")
    assert (await directories.disk_capacity()).volumes == {"pvc-1": GIB}
    with (
        locked(path, exclusive=True),
        pytest.raises(VolumeError, match="is being copied"),
        locked(path, exclusive=False),
    ):
        pytest.fail("a pod had it mounted")
    await _copied(directories, "snap-1", "pvc-1")
    with pytest.raises(FileNotFoundError, match="volume pvc-9 does not exist"):
        await directories.copy("snap-2", GIB, "pvc-9")


async def test_expansion_creates_no_volume(tmp_path: Path, disk: SimpleNamespace) -> None:
    """A reinstalled node does not know yet which volumes it should have."""
    directories = LocalDirectories(tmp_path)
    request = make_mocked_request("PUT", f"/hanse/volumes/pvc-1?bytes={2 * GIB}&existing=yes")
    with pytest.raises(VolumeError, match="does not exist"):
        await answer(directories, request, ["volumes", "pvc-1"])
    assert (await directories.disk_capacity()).volumes == {}
    await directories.make("pvc-1", GIB)
    await answer(directories, request, ["volumes", "pvc-1"])
    assert (await directories.disk_capacity()).volumes == {"pvc-1": 2 * GIB}
