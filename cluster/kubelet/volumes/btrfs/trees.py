"""Read the trees of a Btrfs file system. All functions block and raise OSError. Source: linux/btrfs_tree.h."""

import itertools
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from cluster.kubelet.volumes.btrfs.ioctls import ioctl
from cluster.kubelet.volumes.btrfs.subvolumes import origin_of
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


def items(
    path: Path, tree: int = 0, first: Key = (0, 0, 0), last: Key = (_LAST, 255, _LAST), since: int = 0
) -> Iterator[Item]:
    """Yield a range of a tree, without its blocks from before the transaction `since`. The tree 0 is `path`."""
    with opened_directory(path) as files:
        while first <= last and (found := _search(files, tree, first, last, since)):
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
    """
    Return the data that these subvolumes hold together, and that `without` does not share.

    Of a later snapshot of the same subvolume as the previous one, only the blocks that have changed are read.
    """
    extents: dict[int, int] = {}
    _add_extents(without, extents)
    shared, previous = sum(extents.values()), (b"", 0)
    for subvolume in subvolumes:
        source, taken = origin_of(subvolume)
        _add_extents(subvolume, extents, previous[1] if source == previous[0] and previous[1] <= taken else 0)
        previous = source if any(source) else b"", taken
    return sum(extents.values()) - shared


def shared_again(earlier: Path, later: Path, limit: int) -> int:
    """
    Count the extents that a later snapshot has from the earlier one, but in blocks of its own. It reads `limit` items.

    The first write to a block of the tree after a snapshot gives each of its extents another reference. That is the
    main cost of a snapshot, and quotas multiply it by the number of snapshots that have the extent.
    """
    (source, taken), (later_source, _) = origin_of(earlier), origin_of(later)
    changed = itertools.islice(items(later, since=taken + 1), limit) if source == later_source else ()
    extents = (item.data for item in changed if item.kind == _FILE_EXTENT and len(item.data) >= _EXTENT.size)
    return sum(
        _EXTENT.unpack_from(data)[0] != _INLINE and int.from_bytes(data[:8], "little") <= taken for data in extents
    )


def _add_extents(subvolume: Path, extents: dict[int, int], since: int = 0) -> int:
    """Add the length of each extent by its address. Return the size of the subvolume's metadata."""
    metadata = 0
    for item in items(subvolume, since=since):
        metadata += _ITEM_BYTES + len(item.data)
        if item.kind == _FILE_EXTENT and len(item.data) >= _EXTENT.size:
            kind, start, length = _EXTENT.unpack_from(item.data)
            if kind != _INLINE:
                extents[start] = length
    return metadata
