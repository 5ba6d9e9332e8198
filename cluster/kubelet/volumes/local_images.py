"""`local` volumes backed by a fully allocated disk image, so that a full volume cannot affect others. Blocking."""

import ctypes
import errno
import os
from pathlib import Path

from cluster.kubelet.volumes import disks
from cluster.kubelet.volumes.loop_devices import device_of, fit, forbid_discard
from cluster.kubelet.volumes.mounts import is_mounted_disk
from cluster.kubelet.volumes.volume import InUse, VolumeError
from cluster.process.atomic_file import sync_path

_KEEP_SIZE = 1
_libc = ctypes.CDLL(None, use_errno=True)


def make_image(file: Path, size: int) -> None:
    """Allocate an image of this size, either empty or extending a smaller copy. Raises OSError, including ENOSPC."""
    _allocate(file, file.stat().st_size if file.exists() else 0, size)


def grow_image(file: Path, size: int) -> None:
    """Grow an image and its file system, even while in use. Never shrinks. Raises InUse, VolumeError or OSError."""
    before = file.stat().st_size
    if size > before:
        _allocate(file, before, size)
    if (device := device_of(file)) is not None:
        fit(device)
        if is_mounted_disk(device):
            try:
                disks.grow(device, disks.kind_of(device))
            except VolumeError as error:
                if "Permission denied" not in str(error):
                    raise
                raise InUse("this host cannot resize a mounted file system") from error


def allocate_holes(file: Path, room: int) -> None:
    """Undo what `fstrim` has done to an attached image, if that takes at most `room` bytes. Raises OSError."""
    if (device := device_of(file)) is None:
        return
    forbid_discard(device)
    with file.open("r+b") as opened:
        status = os.fstat(opened.fileno())
        if not 0 < status.st_size - status.st_blocks * 512 <= room:
            return
        # Where the file system cannot allocate, posix_fallocate would write to the image while it is in use.
        failed = _libc.fallocate(opened.fileno(), _KEEP_SIZE, ctypes.c_int64(0), ctypes.c_int64(status.st_size))
        if failed and (number := ctypes.get_errno()) != errno.EOPNOTSUPP:
            raise OSError(number, os.strerror(number), str(file))


def _allocate(file: Path, before: int, size: int) -> None:
    with file.open("ab") as opened:
        try:
            os.posix_fallocate(opened.fileno(), 0, size)
        except OSError:
            opened.truncate(before)
            raise
    sync_path(file)
