"""Rotate container logs, and remove old images when the disk is nearly full."""

import asyncio
import logging
import shutil
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from cluster.clock import unix_time
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.machine_info import existing
from cluster.kubelet.runtime.interface import Container, ContainerRuntime, ContainerRuntimeError, ContainerState, Image
from cluster.settings import RELEASE_IMAGES

log = logging.getLogger(__name__)


async def rotate_logs(runtime: ContainerRuntime, containers: Iterable[Container], settings: KubeletSettings) -> None:
    """
    Rename each log over the size limit to NAME.log.TIME and make the runtime open a new one.

    A log that was deleted is also opened again. The runtime would keep writing to it, unread and without a limit.
    """
    for run in containers:
        if run.state is not ContainerState.RUNNING or not run.log_path:
            continue
        path = Path(run.log_path)
        if not await asyncio.to_thread(path.exists):
            await _reopen_deleted(runtime, run)
        if not _is_over(path, settings.log_max_size):
            continue
        aside = path.with_name(f"{path.name}.{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}")
        await asyncio.to_thread(path.rename, aside)
        try:
            await runtime.reopen_log(run.id)
        except ContainerRuntimeError as error:
            await asyncio.to_thread(aside.rename, path)
            log.warning("cannot rotate the log of container %s: %s", run.id, error)
            continue
        for old in old_logs(path)[: -(settings.log_max_files - 1) or None]:
            old.unlink(missing_ok=True)


async def _reopen_deleted(runtime: ContainerRuntime, run: Container) -> None:
    try:
        await runtime.reopen_log(run.id)
    except ContainerRuntimeError as error:
        log.warning("cannot reopen the deleted log of container %s: %s", run.id, error)


def _is_over(path: Path, limit: int) -> bool:
    try:
        return path.stat().st_size > limit
    except OSError:
        return False


def old_logs(path: Path) -> list[Path]:
    """Return the rotated files of a log, oldest first. Blocking."""
    return sorted(path.parent.glob(f"{path.name}.*"))


def is_used(image: Image, used: set[str]) -> bool:
    """A container refers to a pulled image by its digest, and to an imported one by its ID."""
    return not used.isdisjoint({image.id, *image.tags, *image.digests})


def images_to_remove(
    images: Iterable[Image], used: set[str], last_used: dict[str, float], to_free: int, keep: str
) -> list[Image]:
    """Select the least recently used images that free `to_free` bytes. Skip used and pinned images and `keep`."""
    images = [i for i in images if not any(tag.startswith(RELEASE_IMAGES) for tag in i.tags)]
    candidates = [i for i in images if not is_used(i, used) and not i.pinned and keep not in i.tags]
    candidates.sort(key=lambda image: (last_used.get(image.id, 0.0), -image.size))
    chosen, freed = [], 0
    for image in candidates:
        if freed >= to_free:
            break
        chosen.append(image)
        freed += image.size
    return chosen


class ImageCollector:
    """Tracks image use, and removes images when disk usage passes the high threshold until it reaches the low one."""

    def __init__(self, runtime: ContainerRuntime, settings: KubeletSettings) -> None:
        self._runtime, self._settings = runtime, settings
        self._last_used: dict[str, float] = {}

    async def collect(self, used: set[str]) -> list[str]:
        """Run image garbage collection and return the removed IDs. Raises ContainerRuntimeError."""
        now = unix_time()
        images = await self._runtime.list_images()
        self._last_used = {i.id: now if is_used(i, used) else self._last_used.get(i.id, now) for i in images}
        filesystem = await self._runtime.image_filesystem()
        if filesystem is None:
            return []
        disk = shutil.disk_usage(existing(filesystem.mountpoint))
        if disk.used * 100 < self._settings.image_gc_high_percent * disk.total:
            return []
        return await self._remove(images, used, disk.used - disk.total * self._settings.image_gc_low_percent // 100)

    async def remove_unused(self, used: set[str]) -> list[str]:
        """Remove all unused images to avoid evicting pods, and return their IDs. Raises ContainerRuntimeError."""
        images = await self._runtime.list_images()
        return await self._remove(images, used, sum(image.size for image in images) + 1)

    async def _remove(self, images: Sequence[Image], used: set[str], to_free: int) -> list[str]:
        removed = []
        for image in images_to_remove(images, used, self._last_used, to_free, self._settings.infra_image):
            await self._runtime.remove_image(image.id)
            log.info("removed image %s, %d bytes, to free disk", image.tags or image.id, image.size)
            removed.append(image.id)
        return removed
