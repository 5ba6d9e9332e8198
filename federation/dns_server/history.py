"""
A bounded journal of zone changes between serials, for incremental transfers. Pure.

Serial numbers wrap at 2^32 and are compared according to RFC 1982.
"""

from collections import deque
from typing import NamedTuple

from cluster.dns.wire import Record

MAX_CHANGES = 2_000
MAX_RECORDS = 20_000
"""Together these limit the journal to about 4 MB. A secondary that is further behind gets a full transfer."""
_HALF = 1 << 31
MASK = (1 << 32) - 1


def is_newer(serial: int, than: int) -> bool:
    """Compare serials by RFC 1982 §3.2. Serials exactly 2^31 apart are neither newer nor older."""
    return 0 < (serial - than) & MASK < _HALF


class Change(NamedTuple):
    before: int
    """The serial before the change."""
    after: int
    deleted: tuple[Record, ...]
    added: tuple[Record, ...]


class History:
    def __init__(self) -> None:
        self._changes: deque[Change] = deque()
        self._records = 0

    def add(self, change: Change) -> None:
        """Append a change. Raises ValueError if it does not follow the previous one."""
        if self._changes and self._changes[-1].after != change.before:
            raise ValueError(f"a change from serial {change.before} does not follow {self._changes[-1].after}")
        self._changes.append(change)
        self._records += _size(change)
        while len(self._changes) > MAX_CHANGES or self._records > MAX_RECORDS:
            self._records -= _size(self._changes.popleft())

    def clear(self) -> None:
        self._changes.clear()
        self._records = 0

    def since(self, serial: int) -> list[Change] | None:
        """Return the changes since a serial, oldest first, or None if the serial is not in the journal."""
        changes = list(self._changes)
        for index, change in enumerate(changes):
            if change.before == serial:
                return changes[index:]
        return None


def _size(change: Change) -> int:
    return len(change.deleted) + len(change.added)
