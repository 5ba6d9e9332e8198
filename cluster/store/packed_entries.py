"""
Compress the superseded versions of objects that only the watch history still refers to.

They are rarely read again, and neighbors in the history are so similar that they compress to a small fraction when they
are compressed together. The fields that selectors use stay uncompressed, so a watch that resumes only unpacks the
objects that it sends.
"""

import zlib
from collections.abc import Sequence

from cluster.machinery.memo import MIB, memoized
from cluster.store.encoding import Entry

_SIZES = range(512, 16 << 10)
"""A smaller object would save too little. A larger one hardly fits in zlib's window together with its neighbor."""


@memoized("unpacked_history", 2 * MIB, entry_limit=2 * MIB)
def _unpack(block: bytes) -> bytes:
    return zlib.decompress(block)


class PackedEntry(Entry):
    """An entry whose bytes are a part of a compressed block."""

    __slots__ = ("_block", "_end", "_share", "_start")

    def __init__(self, entry: Entry, block: bytes, start: int, share: int) -> None:
        for name in _COPIED:
            setattr(self, name, getattr(entry, name))
        for name in _RECOMPUTED:
            setattr(self, name, None)
        self._block, self._start, self._end = block, start, start + len(entry.item)
        self._share = share

    @property
    def size(self) -> int:
        return self._share + 150 * len(self.labels)

    @property
    def item(self) -> bytes:  # type: ignore[override]  # entries are immutable, so nothing sets it
        return _unpack(self._block)[self._start : self._end]


_RECOMPUTED = ("_decoded", "row")
_COPIED = tuple(name for name in Entry.__slots__ if name not in ("item", *_RECOMPUTED))


def pack(entries: Sequence[Entry]) -> dict[Entry, Entry]:
    """Return a packed equivalent for each of the entries that is worth packing."""
    suitable = [entry for entry in entries if len(entry.item) in _SIZES]
    if not suitable:
        return {}
    block = zlib.compress(b"".join([entry.item for entry in suitable]), 1)
    packed: dict[Entry, Entry] = {}
    start = 0
    for entry in suitable:
        packed[entry] = PackedEntry(entry, block, start, len(block) // len(suitable))
        start += len(entry.item)
    return packed
