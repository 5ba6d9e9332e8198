"""
Find where a send would fill a large hole with zeros. Blocking. Functions raise OSError.

The kernel sends all of a hole as zeros if the base has data in any part of it. An allocated block on each side of
that part divides the hole, so that only the part is sent. The receiver makes a hole of all these zeros again.
"""

import errno
import os
import stat
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

from cluster.kubelet.volumes.btrfs import subvolumes, trees
from cluster.kubelet.volumes.btrfs.extents import Extent, extents_of

LEAST_BYTES = 4 * 2**20
"""A smaller hole is sent as zeros."""
_INODE, _INODE_FIELDS = 1, struct.Struct("<8xQQQ20xI")
"""The last transaction that changed a file, its size, its allocated bytes, and its mode."""


def dividers(files: Path, base: Path, *, is_later: bool) -> Iterator[tuple[Path, list[int]]]:
    """Yield each file that needs such blocks, with an offset in each. It is cheaper if `files` `is_later`."""
    for inode in _sparse_files(files, subvolumes.created_in(base) if is_later else 0):
        try:
            name, earlier = subvolumes.path_of(files, inode), base / subvolumes.path_of(base, inode)
        except FileNotFoundError:  # the kernel skips the holes of a new file
            continue
        if stat.S_ISREG(earlier.lstat().st_mode):
            with (files / name).open("rb") as own, earlier.open("rb") as other:
                parts = ((hole, extents_of(other.fileno(), hole.start, hole.stop)) for hole in _holes(own.fileno()))
                if offsets := [offset for hole, data in parts for offset in _edges(hole, data)]:
                    yield name, offsets


def _edges(hole: range, data: Iterable[Extent]) -> Iterator[int]:
    """Yield the bytes of `data` in the hole that are next to a large part without any."""
    for gap in _gaps(hole, data):
        yield from (offset for offset in (gap.start - 1, gap.stop) if offset in hole)


def _gaps(within: range, extents: Iterable[Extent]) -> Iterator[range]:
    position = within.start
    for extent in (*extents, Extent(within.stop, 0, 0)):
        if extent.start - position >= LEAST_BYTES:
            yield range(position, extent.start)
        position = extent.end


def _holes(file: int) -> Iterator[range]:
    """Seeking passes over the data faster than listing its extents, but takes allocated blocks for holes."""
    end, size = 0, os.fstat(file).st_size
    while end < size and (start := os.lseek(file, end, os.SEEK_HOLE)) < size:
        try:
            end = os.lseek(file, start, os.SEEK_DATA)
        except OSError as error:
            if error.errno != errno.ENXIO:  # the rest is a hole
                raise
            end = size
        if end - start >= LEAST_BYTES:
            yield from _gaps(range(start, end), extents_of(file, start, end))


def _sparse_files(subvolume: Path, since: int) -> Iterator[int]:
    """Yield the inodes of those that have changed in the transaction `since` or later."""
    for item in trees.changed_objects(subvolume, since):
        if item.kind == _INODE:
            changed, size, allocated, mode = _INODE_FIELDS.unpack_from(item.data)
            if stat.S_ISREG(mode) and changed >= since and size - allocated >= LEAST_BYTES:
                yield item.object
