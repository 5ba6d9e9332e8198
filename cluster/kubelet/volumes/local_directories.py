"""
Create, account for and delete this node's directories for the `local` StorageClass.

A directory has no size, so each volume's reserved size is stored separately. It is enforced if the disk has project
quotas (project_quotas.py) or the volume is a disk image (local_images.py). A deleted volume is renamed immediately and
removed in the background once no pod has it mounted. The directory of a Btrfs volume has only a link to its files.
"""

import asyncio
import contextlib
import errno
import logging
import math
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from cluster.api.storage.classes import LOCAL_IMAGE, LOCAL_REMOVED, LOCAL_SUBVOLUME
from cluster.api.storage.expected_volumes import Expect, ExpectedVolumes
from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import COPY_PREFIX
from cluster.clock import monotonic
from cluster.kubelet.volumes import project_quotas
from cluster.kubelet.volumes.btrfs import subvolumes
from cluster.kubelet.volumes.btrfs.store import FILES, HasFiles, link_to
from cluster.kubelet.volumes.btrfs.taking import Freezers
from cluster.kubelet.volumes.btrfs.volumes import BtrfsVolumes
from cluster.kubelet.volumes.disk_usage import bytes_below
from cluster.kubelet.volumes.inventory import Inventory
from cluster.kubelet.volumes.kept_volumes import KeptVolumes
from cluster.kubelet.volumes.local_copies import RESERVATIONS, copy_files, locked, reserved_bytes
from cluster.kubelet.volumes.local_images import grow_image, make_image
from cluster.kubelet.volumes.local_usage import FRESH_SECONDS, KEPT, RETAINED, Disk, LocalUsage, in_units
from cluster.kubelet.volumes.mounts import kernel_lacks
from cluster.kubelet.volumes.survey import NAME
from cluster.kubelet.volumes.volume import InUse, VolumeError
from cluster.process.atomic_file import rename_durably, write_atomically
from cluster.process.cancellation import run_uninterrupted
from cluster.process.file_trees import discard_tree, remove_tree

log = logging.getLogger(__name__)

RESERVED_SHARE = 10
"""Percentage of the disk that is never reserved for volumes, because pods are evicted below it."""
RETRY_SECONDS = 10.0
CHECK_SECONDS = 10.0
BTRFS_RETRY_SECONDS = 600.0
"""How long the node offers no Btrfs volumes after it could not create their image."""
_REMOVED_NAMES = 2000
_FREEING_SECONDS, _SHRINKING_SECONDS = 30.0, 300.0
_IMAGE_OVERHEAD = 2**30
_FREE_INODES = 7
"""The percentage of inodes below which kept volumes give way. Pods are evicted below 5."""


class NoSpace(Exception):
    """The disk is too full, is missing, or cannot have this kind of volume. Another node may do."""


class DiskCapacity(NamedTuple):
    capacity: int
    available: int
    volumes: dict[str, int]
    """Reserved bytes by volume name."""
    btrfs: bool
    """Whether the disk has Btrfs, so that every new directory is a subvolume."""
    available_for_btrfs: int
    available_for_images: int = 0
    """An image is fully allocated, so it must leave room above the eviction threshold."""


class LocalDirectories:
    def __init__(
        self,
        root: Path,
        is_used: Callable[[Path], bool] = lambda _: False,
        freezers: Freezers = lambda _: [],
        inventory_file: Path | None = None,
    ) -> None:
        """`is_used` is a blocking check of whether a local pod has the directory mounted."""
        self._root, self._is_used = root, is_used
        self._lock = asyncio.Lock()
        self.usage = LocalUsage(root)
        self.btrfs = BtrfsVolumes(
            self.usage, is_used, freezers, self._lock, lambda age: self._read_capacity(age).available
        )
        self._store, self._pool = self.btrfs.store, self.btrfs.store.pool
        self.inventory = Inventory(root, self._store, inventory_file)
        self._kept, self.btrfs.make_room = KeptVolumes(self.usage), self._make_room
        self._points, self.btrfs.points.expected = self.btrfs.points, self.inventory.expected
        self._freeing = (-math.inf, 0)
        """When a kept Btrfs volume last gave way, and the bytes of those that did so recently."""
        self._btrfs_failure = (0.0, "")
        """Until when no Btrfs volume is offered, and why."""
        self._copies: dict[str, asyncio.Task[None]] = {}
        """Running copies, keyed by target name."""
        self._has_deleted = asyncio.Event()
        self._has_deleted.set()  # an earlier kubelet may have left deleted volumes

    @property
    def _reservations(self) -> Path:
        return self._root / RESERVATIONS

    @property
    def _deleted(self) -> Path:
        return self._root / ".deleted"

    async def make(
        self, name: str, size: int, *, as_image: bool = False, as_btrfs: bool = False, must_exist: bool = False
    ) -> Path:
        """Create or grow a volume and return the path to mount. Raises InUse, NoSpace, VolumeError or OSError."""
        async with self._lock:
            making = asyncio.to_thread(self._make, name, size, as_image, as_btrfs, must_exist=must_exist)
            return await run_uninterrupted(making)

    async def make_replica(self, name: str, size: int) -> None:
        """Create or grow a replica. An existing directory keeps its role. Raises NoSpace, VolumeError or OSError."""
        async with self._lock:
            await run_uninterrupted(asyncio.to_thread(self._make, name, size, False, True, as_replica=True))

    async def expect_retained(self, name: str) -> None:
        """
        Let a volume that is about to be created do without a reservation. Raises OSError.

        It gets files that this node already has, so it needs room only for the blocks that it alone holds later. Its
        size is reserved when it is expanded, or when a Pod uses it and there is room.
        """

        def record() -> None:
            if not self.usage.size(name):
                write_atomically(self._reservations / f"{name}{RETAINED}", b"")

        async with self._lock:
            await run_uninterrupted(asyncio.to_thread(record))

    async def copy(
        self, name: str, size: int, source: str, *, as_image: bool = False, as_btrfs: bool = False, live: bool = False
    ) -> Path | None:
        """
        Create a volume or snapshot from `source`. Return None while the copy is running; the caller polls.

        `size` is the space to reserve; a snapshot reserves only what its files use. `live` allows copying while pods
        write, so the copy is not point-in-time; disk images are never copied live. Between Btrfs volumes, the
        copy is always instant.

        Raises FileNotFoundError if the source is missing, or InUse, NoSpace, VolumeError or OSError.
        """
        async with self._lock:
            if (task := self._copies.get(name)) is not None:
                if not task.done():
                    return None
                del self._copies[name]
                task.result()
            source_path, path = self._root / source, self._root / name
            if await asyncio.to_thread(path.is_dir):
                return await asyncio.to_thread(self._place, name, as_image)
            await asyncio.to_thread(self._require_disk)
            if not await asyncio.to_thread(source_path.is_dir):
                raise FileNotFoundError(f"volume {source} does not exist on this node")
            is_snapshot, is_btrfs = name.startswith("snap-"), await asyncio.to_thread(self.usage.is_btrfs, source)
            as_btrfs = is_btrfs if is_snapshot else await asyncio.to_thread(self._needs_btrfs, as_image, as_btrfs)
            if is_btrfs:
                source_path = await asyncio.to_thread(self._store.current_files, source, for_writing=False)
            is_instant = is_btrfs and as_btrfs
            if (as_image or not (live or is_instant)) and await asyncio.to_thread(self._is_used, source_path):
                raise InUse(f"a pod of this node uses volume {source}")
            wanted = await asyncio.to_thread(bytes_below, source_path) if is_snapshot else size
            await asyncio.to_thread(self._reserve, name, max(wanted, 1), as_btrfs, as_image)
            if is_instant:
                return await run_uninterrupted(asyncio.to_thread(self._clone, source, name))
            sizes = (0, 0) if is_snapshot else (0, size) if as_image else (size, 0)
            self._copies[name] = asyncio.create_task(self._copy(source, source_path, name, *sizes, live=live))
            return None

    async def _copy(self, source: str, files: Path, name: str, size: int, image_size: int, *, live: bool) -> None:
        """
        Copy the files, then apply the size.

        `size` is the directory's quota, which the copied data may exceed. `image_size` is the size to which a disk
        image is allocated. Each is 0 if it does not apply.
        """
        new = self._reservations / f"{name}.new"
        try:
            with contextlib.nullcontext() if live else locked(self._root / source, exclusive=True):
                if self.usage.is_btrfs(name):
                    await self._copy_to_btrfs(files, name)
                    return
                await copy_files(files, new, project_quotas.begin if size else None)
            if image_size:
                await asyncio.to_thread(make_image, new / LOCAL_IMAGE, image_size)
            elif size:
                await asyncio.to_thread(project_quotas.limit, new, size)
        except BaseException:
            (self._reservations / name).unlink(missing_ok=True)
            await run_uninterrupted(asyncio.to_thread(discard_tree, new))
            raise
        await run_uninterrupted(asyncio.to_thread(rename_durably, new, self._root / name))

    async def _copy_to_btrfs(self, files: Path, name: str) -> None:
        def begin(target: Path) -> None:
            target.rmdir()
            subvolumes.create(target)

        with self._store.working() as work:
            await copy_files(files, work / FILES, begin)
            await run_uninterrupted(asyncio.to_thread(self._store.add_volume, name, work))
        await run_uninterrupted(asyncio.to_thread(self._link, name))

    async def delete(self, name: str, *, only_replica: bool = False, deleted: str = "") -> None:
        """
        Delete a volume if it exists. Raises HasFiles, VolumeError or OSError.

        With the time at which its claim was `deleted`, it stays if it was used afterwards.
        """
        async with self._lock:
            if fault := await asyncio.to_thread(self.inventory.check):  # its files would return with the disk
                raise VolumeError(fault)
            has_outlived = await asyncio.to_thread(self._kept.has_outlived, name, deleted)
            if deleted and has_outlived:
                log.warning("volume %s is not deleted, because its deletion was undone", name)
                return
            if only_replica and await asyncio.to_thread(self._has_own_files, name):
                raise HasFiles(f"volume {name} is not a replica")
            if (task := self._copies.pop(name, None)) is not None:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
            await asyncio.to_thread(self._move_aside, name)
            await asyncio.to_thread(self.inventory.forget, name)
        self._has_deleted.set()
        self.btrfs.changed.set()

    async def disk_capacity(self) -> DiskCapacity:
        """Return the disk's capacity, available space and reservations. Raises OSError."""
        async with self._lock:
            return await asyncio.to_thread(self._offer)

    async def expect(self, volumes: ExpectedVolumes) -> None:
        """Take note of what the API expects, and delete the leftovers. Raises VolumeError or OSError."""
        async with self._lock:
            await run_uninterrupted(asyncio.to_thread(self._expect, volumes))
        self._has_deleted.set()

    async def keep_inventory(self) -> None:
        """Compare the disk with what the API expects until cancelled."""
        while True:
            async with self._lock:
                if not await run_uninterrupted(asyncio.to_thread(self.inventory.check)):
                    await run_uninterrupted(asyncio.to_thread(self._reserve_for_pods))
            await asyncio.sleep(CHECK_SECONDS)

    async def make_room(self) -> None:
        """Delete recovery points and the oldest kept volumes if the disk or the Btrfs volumes lack room."""
        try:
            async with self._lock:
                await run_uninterrupted(asyncio.to_thread(self._make_room))
        except (VolumeError, OSError) as error:
            log.warning("cannot delete kept volumes to make room, will retry: %s", error)

    async def keep_room(self) -> None:
        """Let kept volumes give way until cancelled. Only the disk is looked at often, which costs one system call."""
        while True:
            await self.make_room()
            has_kept = await asyncio.to_thread(self._has_kept)
            for _ in range(int(CHECK_SECONDS)):
                await asyncio.sleep(1)
                if has_kept and await asyncio.to_thread(self._is_disk_short):
                    break

    async def run(self) -> None:
        """Remove deleted volumes in the background until cancelled."""
        while True:
            await self._has_deleted.wait()
            self._has_deleted.clear()
            if not await asyncio.to_thread(self._remove_deleted):
                await asyncio.sleep(RETRY_SECONDS)
                self._has_deleted.set()

    # --- blocking ------------------------------------------------------------------------------------------

    def _require_disk(self) -> None:
        if fault := self.inventory.check():
            raise NoSpace(fault)

    def _has_kept(self) -> bool:
        with contextlib.suppress(OSError):  # the inventory reports a failing disk
            return bool(self._kept.sizes())
        return False

    def _is_disk_short(self) -> bool:
        with contextlib.suppress(OSError):
            return self.usage.disk().lacking > 0
        return False

    def _make_room(self) -> bool:
        """Return whether room is being freed. Points go first, then replaced files and kept volumes by their age."""
        if not (self._kept.sizes() or self._points.exist()):
            return monotonic() < self._freeing[0] + _FREEING_SECONDS
        disk, space = self.usage.disk(), self.btrfs.space
        freeing, in_pool = self._being_freed(disk), 0
        if self._pool.open() and not self._pool.mover.is_active and (space.spare() < 0 or space.is_short()):
            space.fit()
            in_pool = max(-space.spare(), int(space.is_short()), 0) if self._pool.open() else 0
        lacking, in_points = max(disk.lacking, in_pool), self._points.on_disk()
        is_for_points = in_pool > freeing or (lacking > freeing and in_points > 0)
        if is_for_points and self._points.give_way(self._kept.oldest()):
            if disk.lacking > freeing and in_points > freeing and not self._pool.is_native:
                self._freeing = monotonic(), in_points
            return True
        inodes = os.statvfs(self._root)
        lacks_inodes = inodes.f_favail < inodes.f_files * _FREE_INODES // 100
        if freeing and lacking > 0 and self._pool.open() and not self._pool.mover.is_active:
            self._store.free_space()  # Btrfs shows the space only after its next commit
        return self._give_way(max(lacking - freeing, int(lacks_inodes))) > 0 or freeing > 0

    def _being_freed(self, disk: Disk) -> int:
        """Return the bytes that have given way, and may not be free yet. An image can take minutes to shrink."""
        since, size = self._freeing
        may_shrink = not self._pool.is_native and disk.free > disk.threshold
        return size if monotonic() < since + (_SHRINKING_SECONDS if may_shrink else _FREEING_SECONDS) else 0

    def _give_way(self, lacking: int) -> int:
        """Delete the oldest kept volumes until that frees these bytes, and return what it frees."""
        freed = 0
        for name, size in self._kept.sizes().items() if lacking > 0 and not self.inventory.check() else ():
            is_btrfs = self.usage.is_btrfs(name)
            if freed >= lacking or self._is_used(self._place(name, False).resolve()):
                continue
            log.warning("deleting the kept volume %s (%s) early, to make room", name, in_units(size))
            self._move_aside(name)
            freed += max(size, 1)
            if is_btrfs:
                self._store.free_space()
                self._freeing = monotonic(), size + self._being_freed(self.usage.disk())
            else:
                self._remove_deleted()
        return freed

    def _reserve_for_pods(self) -> None:
        """Until there is room for its size, a retained volume can use only what no other volume has reserved."""
        try:
            for name in self.usage.retained():
                is_back = (mark := self._kept.mark_of(name)) is not None and mark.is_undone
                if self._has_subvolume(name) and (is_back or self._is_used(self._store.files(name))):
                    with contextlib.suppress(NoSpace):
                        self._reserve(name, self.usage.size(name), True, False, is_used=True)
                        self.usage.forget(name)  # the next measurement gives it its limit
        except (VolumeError, OSError) as error:
            log.warning("cannot reserve space for a retained volume, will retry: %s", error)

    def _btrfs_obstacle(self) -> str:
        until, why = self._btrfs_failure
        return "this host's kernel has no Btrfs" if kernel_lacks("btrfs") else why if monotonic() < until else ""

    def _offer(self) -> DiskCapacity:
        """Return the capacity for new volumes."""
        if self.inventory.check():
            return DiskCapacity(0, 0, dict.fromkeys(self.inventory.present, 0), False, 0)
        capacity = self._with_kept(self._read_capacity())
        return capacity._replace(
            volumes=dict.fromkeys(self.inventory.present, 0) | capacity.volumes,
            available_for_btrfs=0 if self._btrfs_obstacle() else capacity.available_for_btrfs,
        )

    def _with_kept(self, capacity: DiskCapacity) -> DiskCapacity:
        """Return the capacity as it will be when the points and the kept volumes have given way."""
        kept = self._kept.sizes()
        total, in_btrfs = sum(kept.values()), sum(size for name, size in kept.items() if self.usage.is_btrfs(name))
        for_btrfs = total if capacity.btrfs else in_btrfs + (total - in_btrfs) * 4 // 5
        if kept and not capacity.btrfs and self.usage.reserved_in_btrfs().keys() <= kept.keys():
            total += min(max(self._pool.size - in_btrfs, 0), _IMAGE_OVERHEAD)  # the image goes with its last volume
        else:
            total += (in_points := self._points.on_disk())
            for_btrfs += in_points * capacity.btrfs
        return capacity._replace(
            available=capacity.available + total,
            available_for_btrfs=capacity.available_for_btrfs + for_btrfs,
            available_for_images=capacity.available_for_images + total,
        )

    def _expect(self, volumes: ExpectedVolumes) -> None:
        """
        A node that stops responding while it creates a volume keeps an empty leftover, because another node takes over.

        A volume with files may instead be on a disk that was taken from that other node.
        """
        self.inventory.expect(volumes)
        if (any(volume.deleted for volume in volumes.values()) or self._kept.sizes()) and not self.inventory.check():
            for name in self._kept.follow(volumes, self.inventory.present):
                self._drop_replica_copies(name)
        elsewhere = [name for name, volume in volumes.items() if volume.expect is Expect.ELSEWHERE]
        if elsewhere and not self.inventory.check() and all(map(self._is_blank, elsewhere)):
            for name in elsewhere:
                self._move_aside(name)
                self.inventory.forget(name)

    def _drop_replica_copies(self, name: str) -> None:
        """The replica of a kept volume is deleted, so nothing starts from these copies any more."""
        if self._has_subvolume(name) and self._store.role(name)[0] is Role.ACTIVE:
            for copy in self._store.copies(name):
                if copy.name.startswith(COPY_PREFIX):
                    self._store.drop(name, copy.name)

    def _is_blank(self, name: str) -> bool:
        path = self._root / name
        if not path.is_dir():
            return not self._has_subvolume(name)
        if self.usage.is_btrfs(name):
            return not (self._store.copies(name) or any(self._store.files(name).iterdir()))
        entries = list(path.iterdir())
        return not entries or (entries == [path / LOCAL_IMAGE] and _was_never_written(entries[0]))

    def _has_subvolume(self, name: str) -> bool:
        return self._pool.open() and name in self._store.volumes()

    def _has_own_files(self, name: str) -> bool:
        if self._has_subvolume(name):
            return self._store.role(name)[0] is not Role.REPLICA
        return (self._root / name).is_dir() and not self.usage.is_btrfs(name)

    def _needs_btrfs(self, as_image: bool, as_btrfs: bool) -> bool:
        self._root.mkdir(mode=0o700, parents=True, exist_ok=True)
        return not as_image and (as_btrfs or self._pool.is_native)

    def _place(self, name: str, as_image: bool) -> Path:
        return self._root / name / (LOCAL_IMAGE if as_image else LOCAL_SUBVOLUME if self.usage.is_btrfs(name) else "")

    def _link(self, name: str) -> Path:
        new = self._reservations / f"{name}.new"
        discard_tree(new)
        new.mkdir(mode=0o700)
        (new / LOCAL_SUBVOLUME).symlink_to(link_to(name))
        rename_durably(new, self._root / name)
        return self._place(name, False)

    def _clone(self, source: str, name: str) -> Path:
        self.btrfs.snapshots.clone(source, name)
        return self._link(name)

    def _make(
        self,
        name: str,
        size: int,
        as_image: bool,
        as_btrfs: bool,
        *,
        as_replica: bool = False,
        must_exist: bool = False,
    ) -> Path:
        path, reservation = self._root / name, self._reservations / name
        self._require_disk()
        if (must_exist or self.inventory.has_held_data(name)) and not (path.is_dir() or as_replica):
            raise VolumeError(f"{path} does not exist, and an empty volume must not take its place")
        if must_exist:
            self._kept.undo(name)
        as_btrfs = self.usage.is_btrfs(name) if path.is_dir() else self._needs_btrfs(as_image, as_btrfs)
        before = self._reserve(name, size, as_btrfs, as_image)
        try:
            if as_btrfs:
                if not path.is_dir():
                    self._store.create(name, as_replica=as_replica)
                    self._link(name)
                elif as_replica and not self._has_subvolume(name):  # the image was lost, or deleted after damage
                    self._provide_btrfs(name, size)
                    self._store.create(name, as_replica=True)
            elif not path.is_dir():
                # Rename the volume into place only once it is complete.
                new = self._reservations / f"{name}.new"
                new.mkdir(mode=0o700, exist_ok=True)
                if as_image:
                    make_image(new / LOCAL_IMAGE, size)
                else:
                    new.chmod(0o777)
                    project_quotas.begin(new)
                    project_quotas.limit(new, size)
                rename_durably(new, path)
                self.usage.created(name, size if as_image else 0)
            elif as_image:
                grow_image(path / LOCAL_IMAGE, size)
                self.usage.forget(name)
            elif size > before:
                project_quotas.limit(path, size)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            write_atomically(reservation, b"%d" % before)
            raise NoSpace(f"not enough free storage in {self._root}: {error}") from error
        return self._place(name, as_image)

    def _reserve(self, name: str, size: int, as_btrfs: bool, as_image: bool, *, is_used: bool = False) -> int:
        """Reserve space for a volume and return its previous reservation. Raises NoSpace or OSError."""
        self._reservations.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._root.chmod(0o700)  # volumes are world-writable, so allow access only through mounts
        before = reserved_bytes(self._reservations / name)
        is_retained = as_btrfs and name in self.usage.retained()
        if is_retained and not before:
            if not self._pool.open():
                raise NoSpace("this node has no Btrfs volumes")
            write_atomically(self._reservations / f"{name}.btrfs", b"")
            write_atomically(self._reservations / name, b"%d" % size)
        elif size > before or is_used:
            if as_btrfs and not before and (obstacle := self._btrfs_obstacle()):
                raise NoSpace(obstacle)
            needed = size if is_retained else size - before
            available = self._available_for(needed, as_btrfs, as_image)
            if needed > available:
                text = f"{needed} more bytes are needed, {max(available, 0)} are available"
                raise NoSpace(f"not enough free storage in {self._root}: {text}")
            if as_btrfs:
                self._provide_btrfs(name, size)
                write_atomically(self._reservations / f"{name}.btrfs", b"")
            write_atomically(self._reservations / name, b"%d" % size)
            (self._reservations / f"{name}{RETAINED}").unlink(missing_ok=True)
        return before

    def _available_for(self, needed: int, as_btrfs: bool, as_image: bool) -> int:
        """
        Return the bytes for a volume, after the kept ones have given way if that lets it fit.

        A directory gets its blocks as it is written, so those that can be freed within seconds stay until then.
        """

        def part(capacity: DiskCapacity) -> int:
            for_directories = capacity.available_for_btrfs if as_btrfs else capacity.available
            return capacity.available_for_images if as_image else for_directories

        capacity = self._read_capacity()
        if needed <= part(capacity) or needed > (offered := part(self._with_kept(capacity))):
            return part(capacity)
        if as_btrfs and not capacity.btrfs:
            while needed > (available := part(self._read_capacity())) and self._give_way(1):
                pass
            return available
        in_points = self._points.on_disk()
        if as_image:
            if in_points:
                self._points.give_up_routine(for_seconds=2 * _SHRINKING_SECONDS)
                self.btrfs.space.shrink_soon()
            self._give_way(needed - part(capacity) - in_points)
            return part(self._read_capacity())
        on_disk = (size for name, size in self._kept.sizes().items() if capacity.btrfs or not self.usage.is_btrfs(name))
        self._give_way(needed - part(capacity) - in_points - sum(on_disk))
        return offered

    def _provide_btrfs(self, name: str, size: int) -> None:
        try:
            self.btrfs.space.provide(name, size)
        except VolumeError as error:
            self._btrfs_failure = (monotonic() + BTRFS_RETRY_SECONDS, str(error))
            raise NoSpace(str(error)) from error

    def _move_aside(self, name: str) -> None:
        was_here = (self._reservations / name).exists()
        self._deleted.mkdir(mode=0o700, parents=True, exist_ok=True)
        if self.usage.is_btrfs(name) or name in self._store.volumes():
            self._store.delete(name)
        for path in (self._root / name, self._reservations / f"{name}.new"):  # the latter is incomplete
            if path.is_dir():
                path.rename(self._deleted / f"{name}.{time.time_ns()}")
        for left in (name, f"{name}.lock", f"{name}.btrfs", f"{name}{RETAINED}", f"{name}{KEPT}"):
            (self._reservations / left).unlink(missing_ok=True)
        self.usage.forget(name)
        if was_here:
            self._record_removal(name)

    def _record_removal(self, name: str) -> None:
        """A restore of etcd can bring its claim back. The record then shows that the files are on no other disk."""
        file = self._root / LOCAL_REMOVED
        try:
            names = file.read_bytes().split() if file.exists() else []
            write_atomically(file, b"\n".join([*names[-_REMOVED_NAMES:], name.encode()]))
        except OSError as error:  # the disk is full
            log.warning("cannot record the deletion of volume %s: %s", name, error)

    def _read_capacity(self, age: float = FRESH_SECONDS) -> DiskCapacity:
        self._reservations.mkdir(mode=0o700, parents=True, exist_ok=True)
        disk = self.usage.disk()
        capacity, free = disk.capacity, disk.free
        reserved = {
            entry.name: reserved_bytes(entry) for entry in self._reservations.iterdir() if NAME.fullmatch(entry.name)
        }
        # Used space is already excluded from `free`, so subtract only the unused part of each reservation.
        is_native = self._pool.is_native
        apart = {*(self.usage.retained() if is_native else self.usage.reserved_in_btrfs()), *self._kept.sizes()}
        unused = sum(max(0, size - self._used(name, age)) for name, size in reserved.items() if name not in apart)
        kept_free = max(capacity * RESERVED_SHARE // 100, disk.threshold)
        available = free - unused - kept_free
        for_btrfs = available if is_native else self.btrfs.space.reservable(available)
        for_images = min(available, free - unused - disk.threshold - disk.margin)
        return DiskCapacity(capacity, available, reserved, is_native, for_btrfs, for_images)

    def _used(self, name: str, age: float) -> int:
        if (used := self.usage.recent(name, age).bytes) or not self._has_subvolume(name):
            return used
        return self.btrfs.space.in_copies(name)

    def _remove_deleted(self) -> bool:
        """Remove the deleted volumes. Return False if any must be retried."""
        done = True
        for entry in sorted(self._deleted.iterdir()) if self._deleted.is_dir() else ():
            try:
                if self._is_used(entry):
                    done = False
                    continue
                project_quotas.limit(entry, 0)
                remove_tree(entry)
            except OSError as error:
                log.warning("cannot remove %s, will retry: %s", entry, error)
                done = False
        return done


def _was_never_written(image: Path) -> bool:
    if image.is_symlink() or not image.is_file():
        return False
    with image.open("rb") as opened:
        try:
            os.lseek(opened.fileno(), 0, os.SEEK_DATA)
        except OSError as error:
            return error.errno == errno.ENXIO
    return False
