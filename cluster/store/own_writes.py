"""
Track this process's writes until their watch events arrive, so that each entry is built only once.

The response to a write and its event arrive on different connections, in either order. The first builds the entry from
the in-memory object without parsing, and the second reuses it. An event matches a write only if the bytes are
identical.
"""

from cluster.machinery.memo import KIB, MIB, Memo
from cluster.machinery.objects import Object
from cluster.store.encoding import Entry

_BYTES_PER_STORED_BYTE = 12
"""An estimate for the decoded object, its entry and the stored value together."""


class OwnWrite:
    __slots__ = ("_entry", "_obj", "_value", "answered", "seen", "stored")

    def __init__(self, obj: Object, value: bytes, stored: bytes) -> None:
        self._obj = obj
        self._value = value
        self.stored = stored
        """The stored bytes: `value` or its ciphertext."""
        self._entry: Entry | None = None
        self.answered = self.seen = False

    def at(self, revision: int) -> Entry:
        if self._entry is None or self._entry.revision != revision:
            self._entry = Entry.of(self._obj, self._value, revision)
        return self._entry


class OwnWrites:
    """The pending writes shared by a process's object store and cache. A pending object must not be modified."""

    def __init__(self) -> None:
        self._writes: Memo[bytes, OwnWrite] = Memo("own_writes", 64 * MIB, entry_limit=32 * MIB)

    def __len__(self) -> int:
        return len(self._writes)

    def begin(self, key: bytes, obj: Object, value: bytes, stored: bytes) -> OwnWrite:
        return self._writes.put(key, OwnWrite(obj, value, stored), KIB + _BYTES_PER_STORED_BYTE * len(value))

    def answered(self, key: bytes, write: OwnWrite) -> None:
        write.answered = True
        if write.seen:
            self.forget(key, write)

    def seen(self, key: bytes, stored: bytes, revision: int) -> Entry | None:
        """Return the entry for an event if it matches a pending write."""
        write = self._writes.get(key)
        if write is None or write.stored != stored:
            return None
        write.seen = True
        if write.answered:
            self._writes.pop(key)
        return write.at(revision)

    def forget(self, key: bytes, write: OwnWrite) -> None:
        if self._writes.get(key) is write:
            self._writes.pop(key)

    def clear(self) -> None:
        """Drop all pending writes. Their events, if they arrive, are parsed like any other."""
        self._writes.clear()
