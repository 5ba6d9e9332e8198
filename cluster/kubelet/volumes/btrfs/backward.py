"""
Prepare a copy for being sent as the difference from a later one. Blocking.

The kernel sends each extent of the copy that the base does not have in full. A later write of one page to a database
would therefore cost up to 128 MiB. So a snapshot of the copy is sent, whose extents are split where the base differs.
Its files only get their own blocks again, so a wrong comparison can make the stream longer, but never wrong.
"""

import contextlib
import fcntl
import logging
import os
import stat
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from cluster.kubelet.volumes.btrfs import subvolumes
from cluster.kubelet.volumes.btrfs.ioctls import ioctl
from cluster.kubelet.volumes.btrfs.receiver import CLONE_RANGE
from cluster.kubelet.volumes.btrfs.store import FILES, Store, writable_copy

log = logging.getLogger(__name__)

_LEAST_BYTES = 256 * 1024
"""Smaller files and extents are not split."""
_READ_AHEAD_BYTES = 512 * 2**20
"""The kernel reads the scattered parts one by one, so this much of them is requested from the disk beforehand."""
_MAP = 0xC020660B
_MAP_HEAD, _EXTENT, _CLONE = struct.Struct("=QQIIII"), struct.Struct("=QQQ32x"), struct.Struct("=qQQQ")
_EXTENTS_PER_CALL = 4096


class Extent(NamedTuple):
    start: int
    address: int
    length: int

    @property
    def end(self) -> int:
        return self.start + self.length


def replaced(own: Iterable[Extent], base: list[Extent]) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each part that the base lacks of an extent that it partly has. Pure."""
    index = 0
    for extent in own:
        while index < len(base) and base[index].end <= extent.start:
            index += 1
        position, following = extent.start, index
        while extent.length >= _LEAST_BYTES and following < len(base) and base[following].start < extent.end:
            other, following = base[following], following + 1
            if other.address - other.start == extent.address - extent.start:
                if other.start > position:
                    yield position, other.start
                position = other.end
        if extent.start < position < extent.end:
            yield position, extent.end


@contextlib.contextmanager
def aligned(store: Store, files: Path, base: Path) -> Iterator[Path]:
    """Yield a read-only subvolume that equals `files`."""
    with store.working() as work:
        try:
            writable_copy(files, work / FILES)
            later = {status.st_ino: (name, status) for name, status in _large_files(base)}
            unread = _READ_AHEAD_BYTES
            for name, status in _large_files(files):
                other, changed = later.get(status.st_ino, (name, status))
                if changed.st_ctime_ns != status.st_ctime_ns:
                    unread -= _split(files / name, base / other, work / FILES / name, status, unread)
            subvolumes.make_read_only(work / FILES)
            files = work / FILES
        except OSError as error:
            log.warning("sending whole extents of %s: %s", files, error)
        yield files


def _large_files(root: Path) -> Iterator[tuple[Path, os.stat_result]]:
    directories = [Path()]
    while directories:
        with os.scandir(root / (directory := directories.pop())) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    directories.append(directory / entry.name)
                elif entry.is_file(follow_symlinks=False) and (status := entry.stat()).st_size >= _LEAST_BYTES:
                    yield directory / entry.name, status


def _split(path: Path, base: Path, target: Path, status: os.stat_result, read_ahead: int) -> int:
    """Return the bytes that differ. A clone counts as a write, which removes privileges and sets the time."""
    if status.st_mode & (stat.S_ISUID | stat.S_ISGID) or "security.capability" in os.listxattr(path):
        return 0
    with path.open("rb") as source, base.open("rb") as later, target.open("r+b") as copy:
        ranges = replaced(_extents(source.fileno()), list(_extents(later.fileno())))
        parts = [(start, min(end, status.st_size) - start) for start, end in ranges if start < status.st_size]
        for start, length in parts:
            fcntl.ioctl(copy, CLONE_RANGE, _CLONE.pack(source.fileno(), start, length, start))
        os.utime(copy.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
        for start, length in parts:
            if (read_ahead := read_ahead - length) > 0:
                os.posix_fadvise(copy.fileno(), start, length, os.POSIX_FADV_WILLNEED)
    return sum(length for _, length in parts)


def _extents(file: int) -> Iterator[Extent]:
    """Source: linux/fiemap.h."""
    position, buffer = 0, bytearray(_MAP_HEAD.size + _EXTENTS_PER_CALL * _EXTENT.size)
    while True:
        _MAP_HEAD.pack_into(buffer, 0, position, 2**63 - 1 - position, 0, 0, _EXTENTS_PER_CALL, 0)
        ioctl(file, _MAP, buffer)
        count = _MAP_HEAD.unpack_from(buffer)[3]
        for fields in _EXTENT.iter_unpack(buffer[_MAP_HEAD.size : _MAP_HEAD.size + count * _EXTENT.size]):
            yield (extent := Extent(*fields))
            position = extent.end
        if count < _EXTENTS_PER_CALL:
            return
