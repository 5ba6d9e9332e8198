"""
Copy `local` volumes in the background with `cp`, for snapshots, restores and clones.

The caller polls until the copy exists. A file lock, released when its process exits, keeps pods from mounting a volume
while it is being copied.
"""

import asyncio
import contextlib
import fcntl
from collections.abc import Callable, Iterator
from pathlib import Path

from cluster.api.storage.classes import LOCAL_IMAGE, LOCAL_SUBVOLUME
from cluster.kubelet.volumes.volume import VolumeError
from cluster.process.atomic_file import sync_file_system
from cluster.process.file_trees import discard_tree

RESERVATIONS = ".promised"
"""The directory that stores each volume's reserved size, its lock and incomplete volumes."""


def reserved_bytes(reservation: Path | str) -> int:
    try:
        with open(reservation, "rb", buffering=0) as file:
            text = file.read(64)
    except FileNotFoundError:
        return 0
    return int(text) if text.isdigit() else 0


@contextlib.contextmanager
def locked(place: Path, *, exclusive: bool) -> Iterator[None]:
    """
    Lock a volume: shared while mounting it for a pod, or `exclusive` while copying it.

    `place` is the volume's directory or the image or link in it. Directories that Hanse does not manage are not
    locked. Raises VolumeError if the lock is held in the other mode, or OSError.
    """
    volume = place.parent if place.name in (LOCAL_IMAGE, LOCAL_SUBVOLUME) else place
    if not (volume.parent / RESERVATIONS).is_dir():
        yield
        return
    with (volume.parent / RESERVATIONS / f"{volume.name}.lock").open("a") as opened:
        try:
            fcntl.flock(opened, (fcntl.LOCK_EX if exclusive else fcntl.LOCK_SH) | fcntl.LOCK_NB)
        except BlockingIOError:
            activity = "mounted" if exclusive else "copied"
            raise VolumeError(f"volume {volume.name} is being {activity}; will retry afterwards") from None
        yield


async def copy_files(source: Path, target: Path, begin: Callable[[Path], object] | None = None) -> None:
    """
    Copy all files with their attributes, and write them to disk. Raises VolumeError or OSError, and removes the target.

    `begin` is a blocking function that initializes the empty target directory.
    """
    await asyncio.to_thread(discard_tree, target)  # left by a killed kubelet
    if begin is not None:
        await asyncio.to_thread(target.mkdir, 0o700)
        await asyncio.to_thread(begin, target)
    command = ["cp", "--archive", "--reflink=auto", "--no-target-directory", str(source), str(target)]
    process = await asyncio.create_subprocess_exec(
        *command, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.PIPE
    )
    try:
        _, reported = await process.communicate()
        if process.returncode:
            lines = reported.decode(errors="replace").strip().splitlines() or [f"exit status {process.returncode}"]
            raise VolumeError(f"cannot copy {source}: {lines[0]}")
        await asyncio.to_thread(sync_file_system, target)
    except BaseException:
        if process.returncode is None:
            process.kill()
            await process.wait()
        await asyncio.to_thread(discard_tree, target)
        raise
