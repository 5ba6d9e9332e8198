"""
Measure this node's `local` volumes, report those that are filling up, and stop one that would fill the disk.

Where the kernel enforces no size, a volume may exceed its claim while there is room. If it still grows when others
are about to suffer, the containers of its Pods are stopped. An eviction would not help: the next Pod would continue.
"""

import asyncio
import contextlib
import logging
import os
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from cluster.api.storage.classes import LOCAL_IMAGE, LOCAL_SUBVOLUME
from cluster.api.storage.volume_problems import NEARLY_FULL, Reason, VolumeProblem
from cluster.clock import monotonic
from cluster.kubelet.volumes import project_quotas
from cluster.kubelet.volumes.btrfs.store import Missing
from cluster.kubelet.volumes.btrfs.volumes import BtrfsVolumes
from cluster.kubelet.volumes.kept_volumes import KeptVolumes
from cluster.kubelet.volumes.local_images import allocate_holes
from cluster.kubelet.volumes.local_usage import Disk, LocalUsage, in_units
from cluster.kubelet.volumes.loop_devices import device_of
from cluster.kubelet.volumes.mounts import read_mounts
from cluster.kubelet.volumes.volume import VolumeError

log = logging.getLogger(__name__)

CHECK_SECONDS, IDLE_SECONDS = 1.0, 10.0
_ACTIVE_SECONDS, QUIET_SECONDS = 2.0, 60.0
"""How often a volume is measured while its file system fills or empties, and otherwise."""
_LOOK_AHEAD_SECONDS, _WRITEBACK_SECONDS = 10.0, 40.0
_FULL_BYTES = 256 * 1024
_MIB = 2**20


class _Found(NamedTuple):
    size: int
    used: int
    at: float
    problem: VolumeProblem | None


class _Hold(NamedTuple):
    pods: frozenset[str]
    free: int
    """What the disk had free."""
    message: str


class LocalWatch:
    def __init__(
        self,
        usage: LocalUsage,
        btrfs: BtrfsVolumes,
        pods_with: Callable[[Path], list[str]],
        stop: Callable[[set[str]], Awaitable[None]],
    ) -> None:
        """`pods_with` blocks, and returns the UIDs of the Pods that use a directory. `stop` ends their containers."""
        self._usage, self._btrfs, self._pods_with, self._stop = usage, btrfs, pods_with, stop
        self._problems: list[VolumeProblem] = []
        self._found: dict[str, _Found] = {}
        self._holds: dict[str, _Hold] = {}
        self._free = (0.0, 0)
        """When the disk was last measured, and what it had free or had given to images."""
        self._pool_free, self._active_until, self._quiet_until = 0, 0.0, 0.0

    def problems(self) -> list[VolumeProblem]:
        return self._problems

    def refusal(self, uid: str) -> str:
        """Return why no container of this Pod may start, or an empty string."""
        held = (f"volume {name}: {hold.message}" for name, hold in self._holds.items() if uid in hold.pods)
        return next(held, "")

    async def run(self) -> None:
        while True:
            with contextlib.suppress(Missing, FileNotFoundError):  # a volume or the image was deleted meanwhile
                await asyncio.to_thread(self._check_if_due)
            if pods := {uid for hold in self._holds.values() for uid in hold.pods}:
                await self._stop(pods)
            await asyncio.sleep(CHECK_SECONDS if self._found else IDLE_SECONDS)

    def _check_if_due(self) -> None:
        """Volumes in the image cannot fill the disk, so they are rarely looked at while none is written."""
        if monotonic() >= self._quiet_until or (self._btrfs.store.pool.open() and self._is_pool_active()):
            self._quiet_until = 0.0
            self.check()

    def check(self) -> None:
        """Blocking. Raises VolumeError or OSError."""
        usage, space = self._usage, self._btrfs.space
        kept = KeptVolumes(usage).sizes()
        reserved = {name: size for name, size in usage.reserved().items() if name.startswith("pvc-")}
        reserved = {name: size for name, size in reserved.items() if name not in kept}
        reserved = {name: size for name, size in reserved.items() if size and (usage.root / name).is_dir()}
        self._found = {name: found for name, found in self._found.items() if name in reserved}
        space.limits.forget_except(set(reserved))
        if not reserved:
            self._problems, self._holds = [], {}
            return
        disk, has_pool = usage.disk(), self._btrfs.store.pool.open()
        gives_way = sum(kept.values())
        disk_in_danger, is_active = self._will_be_short(disk, reserved, gives_way), has_pool and self._is_pool_active()
        is_overdrawn = has_pool and space.is_overdrawn()
        holds, in_btrfs = {}, usage.reserved_in_btrfs().keys()
        in_image = in_btrfs if has_pool and not self._btrfs.store.pool.is_native else set[str]()
        for name, size in reserved.items():
            in_danger, before = is_overdrawn if name in in_image else disk_in_danger, self._found.get(name)
            is_written = is_active and name in in_btrfs and not space.limits.is_steady(name, _WRITEBACK_SECONDS)
            try:
                if before is None or self._is_due(name, before, size, in_danger, is_written):
                    problem = self._measure(name, size, disk)
                    self._found[name] = _Found(size, usage.last(name), monotonic(), problem)
            except (VolumeError, OSError) as error:
                log.debug("cannot measure volume %s: %s", name, error)  # the comparison with the API reports why
                continue
            if before is not None and (hold := self._hold(name, before, disk, in_danger)) and hold.pods:
                holds[name] = hold
        self._holds = holds
        problems = [*self._volume_problems(), *self._disk_problems(disk._replace(free=disk.free + gives_way), reserved)]
        if has_pool:
            problems += [*space.problems(is_overdrawn=is_overdrawn), *self._btrfs.scrubbing.problems()]
        self._problems = problems = [problem for problem in problems if problem.volume not in kept]
        if not problems and reserved.keys() <= in_image:
            self._quiet_until = monotonic() + IDLE_SECONDS

    def _will_be_short(self, disk: Disk, reserved: dict[str, int], gives_way: int) -> bool:
        """An image gets its space in one step, which says nothing about how fast the disk is filling."""
        images = (size for name, size in reserved.items() if (self._usage.root / name / LOCAL_IMAGE).is_file())
        unwritten = disk.free + self._btrfs.store.pool.size + sum(images)
        (then, before), self._free = self._free, (monotonic(), unwritten)
        rate = max(before - unwritten, 0) / max(monotonic() - then, CHECK_SECONDS)
        return disk._replace(free=disk.free + gives_way - int(rate * _LOOK_AHEAD_SECONDS)).is_short

    def _is_pool_active(self) -> bool:
        if (free := self._btrfs.store.pool.free_bytes()) != self._pool_free:
            self._pool_free, self._active_until = free, monotonic() + _WRITEBACK_SECONDS
        return monotonic() < self._active_until

    def _is_due(self, name: str, last: _Found, size: int, in_danger: bool, is_active: bool) -> bool:
        if size != last.size:
            return True
        if in_danger or self._usage.last(name) != last.used:  # its files were replaced
            return self._usage.is_due(name, 0, share=2 if last.used > size // 2 else 10)
        seconds = _ACTIVE_SECONDS if is_active else IDLE_SECONDS if last.problem else QUIET_SECONDS
        return monotonic() >= last.at + seconds and self._usage.is_due(name, 0)

    def _measure(self, name: str, size: int, disk: Disk) -> VolumeProblem | None:
        directory = self._usage.root / name
        if self._usage.is_btrfs(name):
            limits = self._btrfs.space.limits
            used = limits.measure(name, size).bytes
            return _problem(name, used, size, is_enforced=limits.is_enforced(name), is_full=limits.is_reached(name))
        used = self._usage.measure(name).bytes
        if not _is_over(used, size) and (mounted := _mounted_image(directory / LOCAL_IMAGE)) is not None:
            allocate_holes(directory / LOCAL_IMAGE, disk.free - disk.threshold)
            inner = os.statvfs(mounted)
            used = (inner.f_blocks - inner.f_bfree) * inner.f_frsize
            size = used + inner.f_bavail * inner.f_frsize
            return _problem(name, used, size, is_enforced=True, is_full=_is_full(used, size))
        if (directory / LOCAL_IMAGE).is_file() and not _is_over(used, size):
            return None  # only the application knows what it uses
        is_enforced = project_quotas.limit_of(directory) > 0
        is_full = is_enforced and _is_full(used, size) and bool(self._pods_with(directory))
        return _problem(name, used, size, is_enforced=is_enforced, is_full=is_full)

    def _hold(self, name: str, before: _Found, disk: Disk, in_danger: bool) -> _Hold | None:
        """A Pod that starts later can delete files, and is stopped only if the volume grows again."""
        now, hold = self._found[name], self._holds.get(name)
        files = self._usage.root / name / (LOCAL_SUBVOLUME if self._usage.is_btrfs(name) else "")
        if not _is_over(now.used, now.size):
            return None
        if in_danger and now.used > before.used:
            text = (
                f"it uses {in_units(now.used)} of its {in_units(now.size)} and was about to fill the disk, so the "
                "containers of its Pods are stopped until it fits its claim or the disk has more room"
            )
            if (pods := frozenset(self._pods_with(files))) and hold is None:
                log.warning("volume %s: %s", name, text)
            return _Hold(pods, disk.free, text)
        if hold and (in_danger or disk.free < hold.free + disk.margin // 2):
            return hold._replace(pods=hold.pods.intersection(self._pods_with(files)))
        return None

    def _volume_problems(self) -> Iterator[VolumeProblem]:
        for name, found in self._found.items():
            if hold := self._holds.get(name):
                yield VolumeProblem(Reason.OVER_SIZE, hold.message, name, is_critical=True, used=found.used)
            elif found.problem is not None:
                yield found.problem

    def _disk_problems(self, disk: Disk, reserved: dict[str, int]) -> Iterator[VolumeProblem]:
        unused = {name: size - self._usage.last(name) for name, size in reserved.items()}
        promised = sum(max(size, 0) for name, size in unused.items() if not self._usage.is_btrfs(name))
        needed = disk.threshold + disk.margin
        if disk.is_low or disk.free - promised < disk.threshold - disk.margin // 2:
            text = (
                f"the disk of the local volumes has {in_units(disk.free)} of {in_units(disk.capacity)} free, its "
                f"claims may still write {in_units(promised)}, and the node needs {in_units(needed)}"
            )
            yield VolumeProblem(Reason.DISK_FILLING_UP, text, is_critical=disk.free < disk.threshold + _MIB)


def _is_full(used: int, size: int) -> bool:
    """The kernel reserves space for up to 2 MiB of pages in one step, so a write fails before all is used."""
    return size - used < max(_FULL_BYTES, min(2 * _MIB, size // 20))


def _is_over(used: int, size: int) -> bool:
    return used > size + max(size // 100, _MIB)


def _problem(name: str, used: int, size: int, *, is_enforced: bool, is_full: bool) -> VolumeProblem | None:
    text = f"it uses {in_units(used)} of its {in_units(size)}"
    is_over = _is_over(used, size)
    # Btrfs lets a writer exceed its quota a little, and the volume is then only full.
    reason = Reason.OVER_SIZE if is_over and not is_full else Reason.VOLUME_FILLING_UP
    if is_full:
        cause = "" if used >= size * NEARLY_FULL else ", and metadata and overwritten data take the rest"
        return VolumeProblem(reason, f"{text}{cause}, so writes to it fail", name, is_critical=True, used=used)
    if is_over and not is_enforced:
        return VolumeProblem(reason, f"{text}, and can grow only while no other claim needs the space", name, used=used)
    return VolumeProblem(reason, text, name, used=used) if used >= size * NEARLY_FULL else None


def _mounted_image(image: Path) -> str | None:
    with contextlib.suppress(FileNotFoundError):
        if not image.is_symlink() and (device := device_of(image)) is not None:
            number = device.stat().st_rdev
            wanted = f"{os.major(number)}:{os.minor(number)}"
            return next((mount.point for mount in read_mounts() if mount.device == wanted), None)
    return None
