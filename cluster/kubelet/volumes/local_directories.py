"""
Directories of this node for volumes of the class `local`: made, counted and deleted by the kubelet for the controller.

What a volume was promised is kept beside it, since a directory has no size of its own. It is a limit where the disk
can keep one (project_quotas.py), and where the directory holds the image of a disk (local_images.py). What is deleted
is moved aside at once and removed little by little, when no pod has it mounted any more.
"""

import asyncio
import contextlib
import errno
import logging
import os
import re
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from cluster.api.storage.classes import LOCAL_IMAGE
from cluster.kubelet.volumes import project_quotas
from cluster.kubelet.volumes.disk_usage import bytes_below
from cluster.kubelet.volumes.local_copies import PROMISES, copy_files, locked
from cluster.kubelet.volumes.local_images import grow_image, make_image
from cluster.process.cancellation import finished

log = logging.getLogger(__name__)

NAME = re.compile(r"(pvc|snap)-[a-z0-9][a-z0-9-]{0,80}")
"""A volume, or what was copied of one for a snapshot."""
RESERVED_SHARE = 10
"""Percent of the disk that no volume is promised: the node ends pods when less is free."""
SHARE_OF_TIME = 20
"""Measuring many files takes no more than a twentieth of the time."""
FRESH_SECONDS = 10.0
RETRY_SECONDS = 10.0


class NoRoom(Exception):
    """The disk has less free than a volume asks for. Remedy: another node, a smaller claim, or a larger disk."""


class InUse(Exception):
    """A pod writes to what is to be copied. Remedy: end it, or take files as they are at the time."""


class Room(NamedTuple):
    capacity: int
    available: int
    volumes: dict[str, int]
    """Bytes promised, by name."""


class LocalDirectories:
    def __init__(self, root: Path, is_used: Callable[[Path], bool] = lambda _: False) -> None:
        """`is_used` tells, blocking, whether a pod of this node has the directory mounted."""
        self._root, self._is_used = root, is_used
        self._turn = asyncio.Lock()
        self._measured: dict[str, tuple[float, int]] = {}
        """Bytes in use by name, and when they are counted again."""
        self._copies: dict[str, asyncio.Task[None]] = {}
        """By name of what they become."""
        self._has_deleted = asyncio.Event()
        self._has_deleted.set()  # an earlier kubelet may have left some

    @property
    def _promises(self) -> Path:
        return self._root / PROMISES

    @property
    def _deleted(self) -> Path:
        return self._root / ".deleted"

    async def make(self, name: str, size: int, *, as_image: bool = False) -> Path:
        """
        The volume's directory, or the image of a disk in it, there before or not; `size` may grow.

        Raises NoRoom, VolumeFault, OSError.
        """
        async with self._turn:
            return await finished(asyncio.to_thread(self._make, name, size, as_image))

    async def copy(
        self, name: str, size: int, source: str, *, as_image: bool = False, live: bool = False
    ) -> Path | None:
        """
        A volume or snapshot that begins with what `source` has; None while that is copied: ask again.

        Args:
            size: what it is promised; a snapshot only what its files take.
            live: also while pods write; files are then as they are when their turn comes, and never a disk's image.

        Raises FileNotFoundError without the source, InUse, NoRoom, VolumeFault, OSError.
        """
        async with self._turn:
            if (task := self._copies.get(name)) is not None:
                if not task.done():
                    return None
                del self._copies[name]
                task.result()
            found, path = self._root / source, self._root / name
            if await asyncio.to_thread(path.is_dir):
                return path / LOCAL_IMAGE if as_image else path
            if not await asyncio.to_thread(found.is_dir):
                raise FileNotFoundError(f"there is no volume {source} on this node")
            if (as_image or not live) and await asyncio.to_thread(self._is_used, found):
                raise InUse(f"a pod of this node uses volume {source}")
            is_snapshot = name.startswith("snap-")
            wanted = await asyncio.to_thread(bytes_below, found) if is_snapshot else size
            await asyncio.to_thread(self._promise, name, max(wanted, 1))
            sizes = (0, 0) if is_snapshot else (0, size) if as_image else (size, 0)
            self._copies[name] = asyncio.create_task(self._copy(found, name, *sizes, live=live))
            return None

    async def _copy(self, source: Path, name: str, size: int, image_size: int, *, live: bool) -> None:
        """
        Args:
            size: the limit of a directory that is to have one; else 0. What is copied may be more.
            image_size: of a disk that is to have all of its blocks; else 0.
        """
        new = self._promises / f"{name}.new"
        try:
            with contextlib.nullcontext() if live else locked(source, alone=True):
                await copy_files(source, new, project_quotas.begin if size else None)
            if image_size:
                await asyncio.to_thread(make_image, new / LOCAL_IMAGE, image_size)
            elif size:
                await asyncio.to_thread(project_quotas.limit, new, size)
        except BaseException:
            (self._promises / name).unlink(missing_ok=True)
            await finished(asyncio.to_thread(shutil.rmtree, new, ignore_errors=True))
            raise
        new.rename(self._root / name)

    async def delete(self, name: str) -> None:
        """Done when it is not there. Raises OSError."""
        async with self._turn:
            if (task := self._copies.pop(name, None)) is not None:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
            await asyncio.to_thread(self._move_aside, name)
        self._has_deleted.set()

    async def room(self) -> Room:
        """Raises OSError."""
        async with self._turn:
            return await asyncio.to_thread(self._room)

    async def run(self) -> None:
        """Remove what was deleted. Until cancelled."""
        while True:
            await self._has_deleted.wait()
            self._has_deleted.clear()
            if not await asyncio.to_thread(self._remove_deleted):
                await asyncio.sleep(RETRY_SECONDS)
                self._has_deleted.set()

    # --- blocking ------------------------------------------------------------------------------------------

    def _make(self, name: str, size: int, as_image: bool) -> Path:
        path, promise = self._root / name, self._promises / name
        before = self._promise(name, size)
        try:
            if not path.is_dir():
                # Under its name only when it is complete.
                new = self._promises / f"{name}.new"
                new.mkdir(mode=0o700, exist_ok=True)
                if as_image:
                    make_image(new / LOCAL_IMAGE, size)
                else:
                    new.chmod(0o777)
                    project_quotas.begin(new)
                    project_quotas.limit(new, size)
                new.rename(path)
                self._measured[name] = (time.monotonic() + FRESH_SECONDS, size if as_image else 0)
            elif as_image:
                grow_image(path / LOCAL_IMAGE, size)
                self._measured.pop(name, None)
            elif size > before:
                project_quotas.limit(path, size)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            _write(promise, str(before))
            raise NoRoom(f"not enough free storage in {self._root}: {error}") from error
        return path / LOCAL_IMAGE if as_image else path

    def _promise(self, name: str, size: int) -> int:
        """Returns what it was promised before. Raises NoRoom, OSError."""
        self._promises.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._root.chmod(0o700)  # the volumes are open to whoever has them mounted, and to nobody else
        before = _number(self._promises / name)
        if size > before:
            room = self._room()
            if size - before > room.available:
                text = f"{size - before} bytes more are asked for, {max(room.available, 0)} are available"
                raise NoRoom(f"not enough free storage in {self._root}: {text}")
            _write(self._promises / name, str(size))
        return before

    def _move_aside(self, name: str) -> None:
        self._deleted.mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in (self._root / name, self._promises / f"{name}.new"):  # the second was never complete
            if path.is_dir():
                path.rename(self._deleted / f"{name}.{time.time_ns()}")
        for left in (name, f"{name}.lock"):
            (self._promises / left).unlink(missing_ok=True)
        self._measured.pop(name, None)

    def _room(self) -> Room:
        self._promises.mkdir(mode=0o700, parents=True, exist_ok=True)
        disk = os.statvfs(self._root)
        capacity, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
        promised = {entry.name: _number(entry) for entry in self._promises.iterdir() if NAME.fullmatch(entry.name)}
        # What a volume holds already is not free: only the rest of its promise is still to come.
        owed = sum(max(0, size - self._used(name)) for name, size in promised.items())
        return Room(capacity, free - owed - capacity * RESERVED_SHARE // 100, promised)

    def _used(self, name: str) -> int:
        retry_at, found = self._measured.get(name, (0.0, 0))
        began = time.monotonic()
        if began >= retry_at:
            found = bytes_below(self._root / name)
            ended = time.monotonic()
            self._measured[name] = (ended + max(FRESH_SECONDS, (ended - began) * SHARE_OF_TIME), found)
        return found

    def _remove_deleted(self) -> bool:
        """False when something has to wait."""
        done = True
        for entry in sorted(self._deleted.iterdir()) if self._deleted.is_dir() else ():
            try:
                if self._is_used(entry):
                    done = False
                    continue
                project_quotas.limit(entry, 0)
                shutil.rmtree(entry)
            except OSError as error:
                log.warning("%s is removed later: %s", entry, error)
                done = False
        return done


def _number(path: Path) -> int:
    try:
        text = path.read_text()
    except FileNotFoundError:
        return 0
    return int(text) if text.isdigit() else 0


def _write(path: Path, text: str) -> None:
    """On the disk when it returns, all of it or nothing."""
    new = path.with_name(f"{path.name}.size")
    with new.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)
