"""The extents of a file. Blocking. Raises OSError. Source: linux/fiemap.h."""

import struct
from collections.abc import Iterator
from typing import NamedTuple

from cluster.kubelet.volumes.btrfs.ioctls import ioctl

_MAP = 0xC020660B
_MAP_HEAD, _EXTENT = struct.Struct("=QQIIII"), struct.Struct("=QQQ32x")
_EXTENTS_PER_CALL = 4096


class Extent(NamedTuple):
    start: int
    address: int
    length: int

    @property
    def end(self) -> int:
        return self.start + self.length


def extents_of(file: int, start: int = 0, end: int = 2**63 - 1) -> Iterator[Extent]:
    """Yield those that overlap the range, also if they are only allocated."""
    buffer = bytearray(_MAP_HEAD.size + _EXTENTS_PER_CALL * _EXTENT.size)
    while start < end:
        _MAP_HEAD.pack_into(buffer, 0, start, end - start, 0, 0, _EXTENTS_PER_CALL, 0)
        ioctl(file, _MAP, buffer)
        count = _MAP_HEAD.unpack_from(buffer)[3]
        for fields in _EXTENT.iter_unpack(buffer[_MAP_HEAD.size : _MAP_HEAD.size + count * _EXTENT.size]):
            yield (extent := Extent(*fields))
            start = extent.end
        if count < _EXTENTS_PER_CALL:
            return
