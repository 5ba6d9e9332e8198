"""
Caches the encoded items of frequently requested lists until their contents change.

A list is cached on its second request, because most lists are requested only once. Each sweep evicts the lists that
have not been used since the previous sweep.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass

LIMIT = 24 << 20
"""The maximum total size of the cache in bytes."""
_SEEN_LIMIT = 1024


@dataclass(frozen=True, slots=True)
class Items:
    """The encoded items of a list (without the brackets) and its continuation."""

    data: bytes
    continue_from: tuple[str, str] | None = None
    """The namespace and name of the last item, if more items follow."""
    remaining: int = 0


@dataclass(slots=True)
class _CacheEntry:
    state: int
    items: Items
    used: bool = True


class ListBodies:
    def __init__(self) -> None:
        self._entries: dict[Hashable, _CacheEntry] = {}
        self._size = 0
        self._seen: dict[Hashable, int] = {}

    def get(self, key: Hashable, state: int, make: Callable[[], Items]) -> Items:
        """
        Return the items of the list `key` from the cache, or from `make` on a miss.

        Args:
            state: A number that changes whenever the list may have changed.
        """
        kept = self._entries.get(key)
        if kept is not None:
            if kept.state == state:
                kept.used = True
                return kept.items
            self._evict(key)
        items = make()
        if self._seen.get(key) == state:
            self._store(key, state, items)
        else:
            if len(self._seen) >= _SEEN_LIMIT:
                self._seen.clear()
            self._seen[key] = state
        return items

    def sweep(self) -> None:
        """Evict the lists that were not used since the last sweep."""
        for key, kept in tuple(self._entries.items()):
            if kept.used:
                kept.used = False
            else:
                self._evict(key)
        self._seen.clear()

    def _store(self, key: Hashable, state: int, items: Items) -> None:
        size = len(items.data)
        if size > LIMIT // 2:
            return
        while self._size + size > LIMIT:
            self._evict(next(iter(self._entries)))
        self._entries[key] = _CacheEntry(state, items)
        self._size += size

    def _evict(self, key: Hashable) -> None:
        self._size -= len(self._entries.pop(key).items.data)
