"""
Prepare a copy for being sent as a difference, so that the stream is only as long as the change. Blocking.

The kernel sends each extent of the copy that the base does not have in full. If the base is the later one, a write of
one page to a database would therefore cost up to 128 MiB. So a snapshot of the copy is sent, whose extents are split
where the base differs. Large holes are divided too, see holes.py. Its files only get their own blocks again, or
allocated blocks in their holes, so a wrong comparison can make the stream longer, but never wrong.
"""

import contextlib
import fcntl
import logging
import os
import stat
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

from cluster.kubelet.volumes.btrfs import holes, subvolumes
from cluster.kubelet.volumes.btrfs.extents import Extent, extents_of
from cluster.kubelet.volumes.btrfs.receiver import CLONE_RANGE
from cluster.kubelet.volumes.btrfs.store import FILES, Store, writable_copy

log = logging.getLogger(__name__)

_LEAST_BYTES = 256 * 1024
"""Smaller files and extents are not split."""
_READ_AHEAD_BYTES = 512 * 2**20
"""The kernel reads the scattered parts one by one, so this much of them is requested from the disk beforehand."""
_CLONE = struct.Struct("=qQQQ")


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
def aligned(store: Store, files: Path, base: Path, *, is_later: bool) -> Iterator[Path]:
    """Yield a read-only subvolume that equals `files`."""
    with contextlib.ExitStack() as stack:
        try:
            if (dividers := dict(holes.dividers(files, base, is_later=is_later))) or not is_later:
                writable_copy(files, target := stack.enter_context(store.working()) / FILES)
                if not is_later:
                    _split_all(files, base, target)
                for name, offsets in dividers.items():
                    _allocate(target / name, offsets)
                subvolumes.make_read_only(target)
                files = target
        except OSError as error:
            log.warning("sending whole extents and holes of %s: %s", files, error)
        yield files


def _allocate(path: Path, offsets: list[int]) -> None:
    if _may_change(path, status := path.stat()):
        with path.open("r+b") as file:
            for offset in offsets:
                os.posix_fallocate(file.fileno(), offset, 1)
            os.utime(file.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))


def _may_change(path: Path, status: os.stat_result) -> bool:
    """A clone or an allocation counts as a write, which removes privileges and sets the time."""
    return not (status.st_mode & (stat.S_ISUID | stat.S_ISGID) or "security.capability" in os.listxattr(path))


def _split_all(files: Path, base: Path, target: Path) -> None:
    later = {status.st_ino: (name, status) for name, status in _large_files(base)}
    unread = _READ_AHEAD_BYTES
    for name, status in _large_files(files):
        other, changed = later.get(status.st_ino, (name, status))
        if changed.st_ctime_ns != status.st_ctime_ns:
            unread -= _split(files / name, base / other, target / name, status, unread)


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
    """Return the bytes that differ."""
    if not _may_change(path, status):
        return 0
    with path.open("rb") as source, base.open("rb") as later, target.open("r+b") as copy:
        ranges = replaced(extents_of(source.fileno()), list(extents_of(later.fileno())))
        parts = [(start, min(end, status.st_size) - start) for start, end in ranges if start < status.st_size]
        for start, length in parts:
            fcntl.ioctl(copy, CLONE_RANGE, _CLONE.pack(source.fileno(), start, length, start))
        os.utime(copy.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))
        for start, length in parts:
            if (read_ahead := read_ahead - length) > 0:
                os.posix_fadvise(copy.fileno(), start, length, os.POSIX_FADV_WILLNEED)
    return sum(length for _, length in parts)
