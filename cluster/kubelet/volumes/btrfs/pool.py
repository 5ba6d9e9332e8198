"""
The Btrfs file system that has this node's subvolumes. Blocking. Methods raise VolumeError or OSError.

It is the disk itself if that has Btrfs. Otherwise it is an image that all such volumes share, so that they can share
data too. The image is fully allocated, because Btrfs becomes read-only if a write to its device fails.
"""

import contextlib
import fcntl
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from cluster.kubelet.volumes import disks
from cluster.kubelet.volumes.btrfs import subvolumes
from cluster.kubelet.volumes.local_images import make_image
from cluster.kubelet.volumes.loop_devices import attached, device_of, fit
from cluster.kubelet.volumes.mounts import unmount
from cluster.kubelet.volumes.volume import VolumeError
from cluster.process.atomic_file import sync_path

DIRECTORY = ".btrfs"
_MIB = 2**20
_OVERHEAD, STEP = 512 * _MIB, 64 * _MIB
KEPT_FREE = 128 * _MIB
"""No stream may use this part of the image."""
MAX_GROWTH = 3
"""Copies may grow the image to this multiple of what its volumes have reserved."""
# Discarding would punch holes into the image.
_OPTIONS = ("noatime", "nodiscard")


def image_size(reserved: int, used: int = 0) -> int:
    """Return the size of an image with room for its volumes and their copies."""
    needed = max(reserved * 5 // 4, min(used * 5 // 4, MAX_GROWTH * reserved))
    return needed + -needed % STEP + _OVERHEAD if reserved else 0


def reservable(size: int) -> int:
    """Return how much the volumes in an image of this size can reserve."""
    return max(size - _OVERHEAD, 0) // STEP * STEP * 4 // 5


class Pool:
    def __init__(self, root: Path) -> None:
        """`root` is the directory of the local volumes."""
        self._root, self._image = root, root / f"{DIRECTORY}.img"
        self.path = root / DIRECTORY

    @property
    def is_native(self) -> bool:
        return not self._image.exists() and subvolumes.is_btrfs(self._root)

    @property
    def size(self) -> int:
        """The size of the image, or 0."""
        return self._image.stat().st_size if self._image.exists() else 0

    def open(self) -> bool:
        """Mount the image if it is not mounted, as after a reboot. Return whether the pool exists."""
        if not self._image.exists():
            return self.path.is_dir() and self.is_native
        if not self.path.is_mount():
            with self._locked():
                self._mount()
        return True

    def provide(self, size: int) -> None:
        """Create the pool, or grow its image to `size`."""
        with self._locked():
            self.path.mkdir(0o700, exist_ok=True)
            if self.is_native:
                return
            if not self._image.exists():
                self._format(size)
            self._mount()
            if size > self.size:
                make_image(self._image, size)
            self._fill_image()

    def remove(self) -> None:
        """Delete the image. The caller knows that it has no subvolumes."""
        with self._locked():
            if self.path.is_mount():
                unmount(self.path)
            self._image.unlink(missing_ok=True)

    def free_bytes(self) -> int:
        disk = os.statvfs(self.path)
        return disk.f_bavail * disk.f_frsize

    def used_bytes(self) -> int:
        """Free space that is set apart for data counts as used, because writes fail if metadata has no room."""
        return max(self.size - self.free_bytes(), subvolumes.allocated_bytes(self.path))

    def _format(self, size: int) -> None:
        new = self._image.with_suffix(".new")
        program = shutil.which("mkfs.btrfs") or "mkfs.btrfs"  # the release has one
        try:
            new.unlink(missing_ok=True)
            make_image(new, size)
            disks.run([program, "--quiet", "--nodiscard", "--metadata=single", str(new)])
            new.rename(self._image)
        finally:
            new.unlink(missing_ok=True)
        sync_path(self._root)
        try:
            self._mount()
        except VolumeError as error:
            self._image.unlink()
            raise VolumeError(f"this host cannot mount a Btrfs file system: {error}") from error

    def _mount(self) -> None:
        if self.path.is_mount():
            return
        self.path.mkdir(0o700, exist_ok=True)
        with attached(self._image, direct=True) as device:
            disks.run(["mount", "-t", "btrfs", "-o", ",".join(_OPTIONS), str(device), str(self.path)])

    def _fill_image(self) -> None:
        disk = os.statvfs(self.path)
        if disk.f_blocks * disk.f_frsize < self.size and (device := device_of(self._image)):
            fit(device)
            subvolumes.fill_device(self.path)

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        descriptor = os.open(self._root, os.O_RDONLY | os.O_CLOEXEC)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
        finally:
            os.close(descriptor)
