"""The system calls of Btrfs. All functions block and raise OSError. Source: linux/btrfs.h."""

import contextlib
import ctypes
import errno
import fcntl
import os
import struct
from pathlib import Path

from cluster.kubelet.volumes.btrfs.ioctls import ioctl
from cluster.process.file_trees import opened_directory, walk

ROOT_INODE = 256
"""The inode of every subvolume's own directory."""
_MAGIC = 0x9123683E
_SYNC, _CREATE, _DESTROY, _LOOK_UP = 0x9408, 0x5000940E, 0x5000940F, 0xD0009412
_SNAPSHOT, _SET_FLAGS, _SEND, _CHILDREN = 0x50009417, 0x4008941A, 0x40489426, 0xD000943D
_START_COMMIT, _WAIT_FOR_COMMIT = 0x80089418, 0x40089416
_INFO, _INFO_FIELDS = 0x81F8943C, struct.Struct("=280xQ8x16s16s24xQ144x")
"""The last transaction that changed a subvolume, its UUID, that of its source, and the transaction that created it."""
_READ_ONLY = 2
_NAMED, _SNAPSHOT_ARGUMENTS = struct.Struct("=q4088s"), struct.Struct("=qQQ32x4040s")
_LOOK_UP_ARGUMENTS, _SEND_ARGUMENTS = struct.Struct("=QQ4080s"), struct.Struct("=qQQQQ32x")
_CHILD_COUNT = 4088
_CURRENT_DIRECTORY, _EXCHANGE = -100, 2

_libc = ctypes.CDLL(None, use_errno=True)


def is_btrfs(path: Path) -> bool:
    result = ctypes.create_string_buffer(256)
    _check(_libc.statfs(os.fsencode(path), result), path)
    return ctypes.c_ulong.from_buffer(result).value == _MAGIC


def create(path: Path) -> None:
    with opened_directory(path.parent) as parent:
        ioctl(parent, _CREATE, _named(path.name))


def snapshot(source: Path, target: Path, *, read_only: bool) -> None:
    """The kernel first writes the source's modified pages, including mapped ones, and then commits the snapshot."""
    with opened_directory(source) as files, opened_directory(target.parent) as parent:
        arguments = _SNAPSHOT_ARGUMENTS.pack(files, 0, _READ_ONLY if read_only else 0, os.fsencode(target.name))
        ioctl(parent, _SNAPSHOT, bytearray(arguments))


def make_read_only(path: Path) -> None:
    with opened_directory(path) as files:
        fcntl.ioctl(files, _SET_FLAGS, struct.pack("=Q", _READ_ONLY))


def has_children(path: Path) -> bool:
    """Return whether a subvolume contains others. A snapshot has empty directories in their place."""
    result = bytearray(4096)
    with opened_directory(path) as files:
        try:
            ioctl(files, _CHILDREN, result)
        except OSError as error:
            if error.errno != errno.EOVERFLOW:
                raise
            return True
    return result[_CHILD_COUNT] > 0


def destroy(path: Path) -> None:
    """Delete a subvolume, and those that a container has created in it. The space is freed in the background."""
    if has_children(path):
        with contextlib.closing(walk(path)) as entries:
            for parent, name, is_directory in entries:
                if is_directory and os.stat(name, dir_fd=parent, follow_symlinks=False).st_ino == ROOT_INODE:
                    ioctl(parent, _DESTROY, _named(name))
    with opened_directory(path.parent) as parent:
        ioctl(parent, _DESTROY, _named(path.name))


def send(path: Path, base: Path | None, output: int) -> None:
    """Write a read-only subvolume, or its difference from `base`, in version 1 of the kernel's stream format."""
    parent = ctypes.c_uint64(id_of(base) if base else 0)
    with opened_directory(path) as files:
        sources = (1, ctypes.addressof(parent)) if base else (0, 0)
        fcntl.ioctl(files, _SEND, bytearray(_SEND_ARGUMENTS.pack(output, *sources, parent.value, 0)))


def sync(path: Path) -> None:
    """Write everything in the file system to disk, and begin to free the space of deleted subvolumes."""
    with opened_directory(path) as files:
        fcntl.ioctl(files, _SYNC)


def equals(copy: Path, source: Path) -> bool:
    """Return whether one is a snapshot of the other, and no later transaction has changed `source`."""
    (_, _, origin, taken), (changed, identity, _, _) = _info(copy), _info(source)
    if origin == identity:
        return changed <= taken
    (_, identity, _, _), (changed, _, origin, taken) = _info(copy), _info(source)
    return origin == identity and changed <= taken


def created_in(path: Path) -> int:
    """Return the transaction that has created a subvolume."""
    return _info(path)[3]


def origin_of(path: Path) -> tuple[bytes, int]:
    """Return the UUID of a snapshot's source, which is zero for another subvolume, and `created_in`."""
    return _info(path)[2:]


def _info(path: Path) -> tuple[int, bytes, bytes, int]:
    with opened_directory(path) as files:
        fcntl.ioctl(files, _INFO, result := bytearray(_INFO_FIELDS.size))
    return _INFO_FIELDS.unpack(result)


def commit(path: Path) -> None:
    """End the running transaction, if there is one. Unlike `sync`, this does not wait for modified pages."""
    with opened_directory(path) as files:
        fcntl.ioctl(files, _START_COMMIT, transaction := bytearray(8))
        fcntl.ioctl(files, _WAIT_FOR_COMMIT, transaction)


def exchange(first: Path, second: Path) -> None:
    """Swap two directories atomically."""
    here = _CURRENT_DIRECTORY
    _check(_libc.renameat2(here, os.fsencode(first), here, os.fsencode(second), _EXCHANGE), second)


def id_of(path: Path) -> int:
    return _look_up(path, ROOT_INODE)[0]


def path_of(subvolume: Path, inode: int) -> Path:
    """Return one of the inode's paths, relative to the subvolume."""
    return Path(os.fsdecode(_look_up(subvolume, inode)[1].partition(b"\0")[0]))


def _look_up(path: Path, inode: int) -> tuple[int, bytes]:
    arguments = bytearray(_LOOK_UP_ARGUMENTS.pack(0, inode, b""))
    with opened_directory(path) as files:
        ioctl(files, _LOOK_UP, arguments)
    subvolume, _, name = _LOOK_UP_ARGUMENTS.unpack(arguments)
    return subvolume, name


def _named(name: str) -> bytearray:
    return bytearray(_NAMED.pack(0, os.fsencode(name)))


def _check(result: int, path: Path) -> None:
    if result:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(path))
