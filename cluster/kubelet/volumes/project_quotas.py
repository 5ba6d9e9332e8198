"""
Limit the size of directories with ext4 and xfs project quotas, on disks mounted with `prjquota`.

A directory's project ID is inherited by everything created in it, and the kernel accounts usage by that ID. `df` in the
directory shows the limit as its size. All functions block. Source: linux/fs.h, linux/quota.h.
"""

import ctypes
import errno
import fcntl
import logging
import os
import struct
import zlib
from pathlib import Path

from cluster.kubelet.volumes.mounts import read_mounts
from cluster.process.file_trees import opened_directory

log = logging.getLogger(__name__)

_GET_ATTRIBUTES, _SET_ATTRIBUTES = 0x801C581F, 0x401C5820
_ATTRIBUTES = struct.Struct("5I8x")
"""struct fsxattr: flags, extent size, extent count, project ID and copy-on-write extent size."""
_INHERIT = 0x200
_QUOTACTL_FD = 443
"""The quotactl_fd system call number. It exists since Linux 5.14 and has no glibc wrapper."""
_GET_QUOTA, _SET_QUOTA = 0x80000702, 0x80000802
_QUOTA = struct.Struct("8QI4x")
"""struct if_dqblk: the hard limit in KiB, seven further limits and counters, and the mask of valid fields."""
_BLOCK_LIMITS_VALID = 1
_FIRST_PROJECT_ID = 1 << 30
"""The first project ID that Hanse uses. Administrators and other kubelets use much lower IDs."""

_libc = ctypes.CDLL(None, use_errno=True)


def begin(directory: Path) -> bool:
    """Assign a new project ID to an empty directory. Return False if the disk has no project quotas."""
    if not _has_project_quotas(directory):
        return False
    try:
        with opened_directory(directory) as opened:
            flags, *sizes, project, last = _attributes(opened)
            if not project:
                project = _free_project(opened, directory.name)
                fcntl.ioctl(opened, _SET_ATTRIBUTES, _ATTRIBUTES.pack(flags | _INHERIT, *sizes, project, last))
    except OSError as error:
        log.warning("cannot set a size limit on %s: %s", directory, error)
        return False
    return True


def limit(directory: Path, size: int) -> None:
    """Limit a directory to `size` bytes, or unlimited if 0. Does nothing without a project ID. Raises OSError."""
    with opened_directory(directory) as opened:
        if _has_project_quotas(directory) and (project := _attributes(opened)[3]):
            blocks = -(-size // 1024)
            _quota(opened, _SET_QUOTA, project, _QUOTA.pack(blocks, *(0,) * 7, _BLOCK_LIMITS_VALID))


def limit_of(directory: Path) -> int:
    """Return the directory's limit in bytes, or 0 if it has none. Raises OSError."""
    with opened_directory(directory) as opened:
        if not _has_project_quotas(directory) or not (project := _attributes(opened)[3]):
            return 0
        return int(_quota(opened, _GET_QUOTA, project)[0]) * 1024


def _has_project_quotas(directory: Path) -> bool:
    """Return whether the directory's file system is mounted with `prjquota`."""
    device = directory.stat().st_dev
    wanted = f"{os.major(device)}:{os.minor(device)}"
    return any("prjquota" in mount.options for mount in read_mounts() if mount.device == wanted)


def _attributes(opened: int) -> tuple[int, int, int, int, int]:
    try:
        flags, extent, extents, project, copied = _ATTRIBUTES.unpack(
            fcntl.ioctl(opened, _GET_ATTRIBUTES, bytes(_ATTRIBUTES.size))
        )
    except OSError as error:
        if error.errno in (errno.ENOTTY, errno.EOPNOTSUPP):
            return 0, 0, 0, 0, 0
        raise
    return flags, extent, extents, project, copied


def _free_project(opened: int, name: str) -> int:
    """Return a project ID that has no limit and no files."""
    project = _FIRST_PROJECT_ID + zlib.crc32(name.encode()) % _FIRST_PROJECT_ID
    while any(_quota(opened, _GET_QUOTA, project)[:6]):
        project += 1
    return project


def _quota(opened: int, command: int, project: int, value: bytes = b"") -> tuple[int, ...]:
    buffer = ctypes.create_string_buffer(value, _QUOTA.size)
    if _libc.syscall(_QUOTACTL_FD, opened, command, project, buffer):
        number = ctypes.get_errno()
        if number == errno.ENOENT and command == _GET_QUOTA:  # xfs has no record of the project
            return (0,) * 9
        raise OSError(number, f"cannot access the quota of project {project}: {os.strerror(number)}")
    return _QUOTA.unpack(buffer.raw)
