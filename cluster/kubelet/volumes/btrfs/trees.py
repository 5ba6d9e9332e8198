"""Read the trees of a Btrfs file system. All functions block and raise OSError. Source: linux/btrfs_tree.h."""

import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from cluster.kubelet.volumes.btrfs.ioctls import ioctl
from cluster.process.file_trees import opened_directory

_SEARCH, _KEY, _HEADER = 0xC0709411, struct.Struct("=7Q3I36xQ"), struct.Struct("=8xQQII")
_FOUND = struct.Struct("=64xI")
_BUFFER_BYTES = 2**16
"""No item is larger."""
_LAST = 2**64 - 1
_FILE_EXTENT, _EXTENT = 108, struct.Struct("<20xBQQ")
_INLINE, _ITEM_BYTES = 0, 25

Key = tuple[int, int, int]
"""The object, the kind and the offset, by which a tree is sorted."""


class Item(NamedTuple):
    object: int
    kind: int
    offset: int
    data: bytes


def items(path: Path, tree: int = 0, first: Key = (0, 0, 0), last: Key = (_LAST, 255, _LAST)) -> Iterator[Item]:
    """Yield a range of a tree. The tree 0 is the subvolume at `path`."""
    with opened_directory(path) as files:
        while first <= last and (found := _search(files, tree, first, last)):
            yield from found
            number, kind, offset, _ = found[-1]
            first = (number, kind, offset + 1) if offset < _LAST else (number, kind + 1, 0)


def changed_objects(subvolume: Path, since: int) -> Iterator[Item]:
    """
    Yield at least the first item of each object, if that was written in the transaction `since` or later.

    The kernel skips the older blocks of the tree, and this skips most extents of a large file.
    """
    with opened_directory(subvolume) as files:
        number = 0
        while number <= _LAST and (found := _search(files, 0, (number, 0, 0), (_LAST, 255, _LAST), since)):
            yield from found
            number = found[-1].object + 1


def _search(files: int, tree: int, first: Key, last: Key, since: int = 0) -> list[Item]:
    key = _KEY.pack(
        tree, first[0], last[0], first[2], last[2], since, _LAST, first[1], last[1], _BUFFER_BYTES, _BUFFER_BYTES
    )
    ioctl(files, _SEARCH, result := bytearray(key + bytes(_BUFFER_BYTES)))
    found, end = [], _KEY.size
    for _ in range(_FOUND.unpack_from(result)[0]):
        number, offset, kind, length = _HEADER.unpack_from(result, end)
        end += _HEADER.size + length
        found.append(Item(number, kind, offset, bytes(result[end - length : end])))
    return found


def held_bytes(subvolumes: Iterable[Path]) -> int:
    """
    Return the space that these subvolumes hold together: their data, and the metadata of the largest one.

    Unlike `du`, this counts shared data once, and counts the whole of an extent of which a file still uses a part.
    """
    return max(running_totals(subvolumes), default=0)


def running_totals(subvolumes: Iterable[Path]) -> Iterator[int]:
    """Yield `held_bytes` of the first subvolume, of the first two, and so on."""
    extents: dict[int, int] = {}
    metadata = 0
    for subvolume in subvolumes:
        metadata = max(metadata, _add_extents(subvolume, extents))
        yield sum(extents.values()) + metadata


def data_bytes(subvolumes: Iterable[Path], without: Path) -> int:
    """Return the data that these subvolumes hold together, and that `without` does not share."""
    extents: dict[int, int] = {}
    _add_extents(without, extents)
    shared = sum(extents.values())
    for subvolume in subvolumes:
        _add_extents(subvolume, extents)
    return sum(extents.values()) - shared


def _add_extents(subvolume: Path, extents: dict[int, int]) -> int:
    """Add the length of each extent by its address. Return the size of the subvolume's metadata."""
    metadata = 0
    for item in items(subvolume):
        metadata += _ITEM_BYTES + len(item.data)
        if item.kind == _FILE_EXTENT and len(item.data) >= _EXTENT.size:
            kind, start, length = _EXTENT.unpack_from(item.data)
            if kind != _INLINE:
                extents[start] = length
    return metadata
