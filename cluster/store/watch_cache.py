"""
The cache for one storage prefix (`pods`, `services/specs`): encoded objects, recent changes and watchers.

`cacher` fills it from the store's single watch in revision order. Nothing here blocks or does I/O.
"""

import bisect
import itertools
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple
from weakref import WeakSet

from cluster.clock import monotonic
from cluster.store.encoding import Entry
from cluster.store.encryption import UnreadableError
from cluster.store.packed_entries import pack

ADDED, MODIFIED, DELETED = "ADDED", "MODIFIED", "DELETED"

RING_MIN_SECONDS = 300
"""Changes younger than this are kept, so that a disconnected client can resume its watch."""
RING_MIN_EVENTS, RING_MIN_BYTES = 100, 1 << 20
"""Older changes are kept while the history of their kind is within both of these."""
RING_MAX_EVENTS = 50_000
UNPACKED_EVENTS = 100
"""The number of newest changes that are not compressed, because a watch that follows a list usually needs them."""
PACKED_TOGETHER = 32
HISTORY_BYTES = 256 << 20
"""The limit for the histories of all kinds together."""
_CHANGE_BYTES = 900
"""A change and its entry, without the object."""

_change_numbers = itertools.count(1)


class UnreadableValue(NamedTuple):
    """An unreadable stored value and the reason."""

    value: bytes
    revision: int
    fault: UnreadableError


class Change:
    """One change to one object. `frames` caches its encodings for all watchers."""

    __slots__ = ("entry", "frames", "old", "revision", "size", "time", "type")

    def __init__(self, kind: str, entry: Entry, old: Entry | None) -> None:
        self.type = kind
        self.entry = entry
        """The object after the change; for DELETED its last state under the revision of the delete."""
        self.old = old
        self.revision = entry.revision
        self.time = monotonic()
        self.frames: dict[Any, bytes] = {}
        self.size = self.measure()

    def measure(self) -> int:
        """Return the bytes that only the history needs. An object counts for the change that replaces it."""
        replaced = 0 if self.old is None else self.old.size
        return _CHANGE_BYTES + replaced + (self.entry.size if self.type == DELETED else 0)


class TooOldError(Exception):
    """The changes after the requested revision are no longer all available."""

    def __init__(self, requested: int, oldest: int) -> None:
        super().__init__(f"too old resource version: {requested} ({oldest})")


Deliver = Callable[[Change], None]


def cache_key(namespace: str, name: str) -> str:
    """Return a key that sorts like the etcd key."""
    return f"{namespace}/{name}" if namespace else name


class HistoryBudget:
    """Limits the histories of several caches. The largest is shortened first, so a kind cannot displace the others."""

    def __init__(self, limit: int = HISTORY_BYTES) -> None:
        self.limit = limit
        self.used = 0
        self.caches: WeakSet[WatchCache] = WeakSet()

    def make_room(self) -> None:
        while self.used > self.limit:
            largest = max(self.caches, key=lambda cache: cache.history_bytes)
            largest.shorten_history(largest.history_bytes - self.limit // 64)


class WatchCache:
    """All objects under one storage prefix. Iteration is in key order, as in etcd."""

    def __init__(self, location: str, budget: HistoryBudget | None = None) -> None:
        self._budget = budget or HistoryBudget()
        self._budget.caches.add(self)
        self.history_bytes = 0
        self.place = location
        self.version = 0
        """The revision of the last change to any object in this cache."""
        self.changes = 0
        """A number that rises with each change. Unlike `version`, it never repeats, even after a restore."""
        self.unreadable: dict[str, UnreadableValue] = {}
        """The objects that exist but cannot be read. Usually empty."""
        self._entries: dict[str, Entry] = {}
        self._keys: list[str] = []
        self._ring: deque[Change] = deque()
        self._unpacked: deque[Change] = deque()
        """The newest changes of the ring, whose old objects have not been compressed yet."""
        self._origins: dict[Entry, Change] = {}
        """The other changes of the ring by their entry, until a later change supersedes it."""
        self._complete_since = 0
        self._watchers: dict[int, Deliver] = {}
        self._resets: dict[int, Callable[[], None]] = {}
        self._ids = itertools.count()

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, namespace: str, name: str) -> Entry | None:
        return self._entries.get(cache_key(namespace, name))

    def check_readable(self, namespace: str = "", name: str = "") -> None:
        """Raise UnreadableError if the requested scope includes an unreadable object."""
        wanted = cache_key(namespace, name) if name else f"{namespace}/" if namespace else ""
        for key, hidden in self.unreadable.items():
            if key == wanted or (not name and key.startswith(wanted)):
                raise hidden.fault

    def count(self, namespace: str = "", after: str = "") -> int:
        """Return the number of objects that `entries` would yield."""
        first, last = self._bounds(namespace)
        if after:
            first = max(first, bisect.bisect_right(self._keys, after))
        return max(last - first, 0)

    def entries(self, namespace: str = "", after: str = "") -> Iterator[Entry]:
        """Yield the objects of one namespace or of all, starting after the key `after`."""
        first, last = self._bounds(namespace)
        if after:
            first = max(first, bisect.bisect_right(self._keys, after))
        return map(self._entries.__getitem__, self._keys[first:last])

    def _bounds(self, namespace: str) -> tuple[int, int]:
        if not namespace:
            return 0, len(self._keys)
        # "0" is the character after "/".
        return bisect.bisect_left(self._keys, namespace + "/"), bisect.bisect_left(self._keys, namespace + "0")

    def changes_since(self, revision: int) -> list[Change]:
        """Return all changes after `revision`, oldest first. Raises TooOldError if some were discarded."""
        if revision < self._complete_since:
            raise TooOldError(revision, self._complete_since)
        changes = []
        for change in reversed(self._ring):
            if change.revision <= revision:
                break
            changes.append(change)
        changes.reverse()
        return changes

    def subscribe(self, deliver: Deliver, on_reset: Callable[[], None]) -> Callable[[], None]:
        """Call `deliver` synchronously for every later change, in order. Returns a function that unsubscribes."""
        watcher = next(self._ids)
        self._watchers[watcher] = deliver
        self._resets[watcher] = on_reset

        def stop() -> None:
            self._watchers.pop(watcher, None)
            self._resets.pop(watcher, None)

        return stop

    def end_watches(self) -> None:
        """Make all watchers restart, because the objects are now served differently or not at all."""
        for reset in list(self._resets.values()):
            reset()

    def forget_fields(self) -> None:
        """Drop the values for field selectors, also in the history, because the selectable fields have changed."""
        past = (entry for change in self._ring for entry in (change.entry, change.old) if entry is not None)
        for entry in itertools.chain(self._entries.values(), past):
            entry.fields = None

    # Updates from the store's watch.

    def put(self, key: str, entry: Entry) -> None:
        if self.unreadable:
            self.unreadable.pop(key, None)
        old = self._entries.get(key)
        self._entries[key] = entry
        if old is None:
            bisect.insort(self._keys, key)
        self._announce(Change(ADDED if old is None else MODIFIED, entry, old))

    def remove(self, key: str, revision: int) -> None:
        old = self._entries.pop(key, None)
        if self.unreadable and self.unreadable.pop(key, None) is not None:
            self.version = revision
        if old is None:
            return
        del self._keys[bisect.bisect_left(self._keys, key)]
        self._announce(Change(DELETED, old.at_revision(revision), old))

    def hide(self, key: str, hidden: UnreadableValue) -> None:
        """Mark an object as unreadable. Watchers must list again, and that list returns the error."""
        self.unreadable[key] = hidden
        if self._entries.pop(key, None) is not None:
            del self._keys[bisect.bisect_left(self._keys, key)]
        self._reset(hidden.revision)

    def reveal(self, entries: dict[str, Entry], revision: int) -> None:
        """Add previously unreadable objects that are now readable."""
        still = {key: hidden for key, hidden in self.unreadable.items() if key not in entries}
        self.load({**self._entries, **entries}, revision, still)

    def load(
        self, entries: dict[str, Entry], revision: int, unreadable: dict[str, UnreadableValue] | None = None
    ) -> None:
        """Replace all objects. Watchers must restart, because the intermediate changes are unknown."""
        self.unreadable = unreadable or {}
        self._entries = entries
        self._keys = sorted(entries)
        self._reset(revision)

    def _reset(self, revision: int) -> None:
        self._charge(-self.history_bytes)
        self._ring.clear()
        self._unpacked.clear()
        self._origins.clear()
        self.changes = next(_change_numbers)
        self._complete_since = revision
        self.version = revision
        self.end_watches()

    def _announce(self, change: Change) -> None:
        self.version = change.revision
        self.changes = next(_change_numbers)
        self._ring.append(change)
        self._charge(change.size)
        self._unpacked.append(change)
        if len(self._unpacked) >= UNPACKED_EVENTS + PACKED_TOGETHER:
            self._pack([self._unpacked.popleft() for _ in range(PACKED_TOGETHER)])
        self.expire_history(change.time)
        if self._budget.used > self._budget.limit:
            self._budget.make_room()
        for deliver in tuple(self._watchers.values()):
            deliver(change)
        if change.old is not None:
            change.old.drop_derived()

    def expire_history(self, now: float) -> None:
        """Discard the changes that are too many or too old. `now` is a `monotonic` value."""
        ring = self._ring
        while (len(ring) > RING_MIN_EVENTS or self.history_bytes > RING_MIN_BYTES) and (
            len(ring) > RING_MAX_EVENTS or now - ring[0].time > RING_MIN_SECONDS
        ):
            self._drop_oldest()

    def shorten_history(self, size: int) -> None:
        """Discard the oldest changes until the rest take at most `size` bytes."""
        while self._ring and self.history_bytes > size:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        dropped = self._ring.popleft()
        dropped.frames.clear()
        self._charge(-dropped.size)
        self._origins.pop(dropped.entry, None)
        if self._unpacked[0] is dropped:
            self._unpacked.popleft()
        self._complete_since = dropped.revision

    def _charge(self, size: int) -> None:
        self.history_bytes += size
        self._budget.used += size

    def _pack(self, changes: list[Change]) -> None:
        """Compress the objects that these changes replaced or deleted, wherever the ring refers to them."""
        superseded = []
        for change in changes:
            if change.old is not None:
                superseded.append(change.old)
            if change.type == DELETED:
                superseded.append(change.entry)
        packed = pack(superseded)
        for change in changes:
            if change.type == DELETED:
                change.entry = packed.get(change.entry, change.entry)
            else:
                self._origins[change.entry] = change
            if change.old is not None:
                origin = self._origins.pop(change.old, None)
                change.old = packed.get(change.old, change.old)
                if origin is not None:
                    origin.entry = change.old
            before, change.size = change.size, change.measure()
            self._charge(change.size - before)
