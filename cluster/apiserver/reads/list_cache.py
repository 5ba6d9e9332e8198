"""
Caches the encoded items of frequently requested lists until their contents change.

A list is cached on its second request, because most lists are requested only once. Each sweep evicts the lists that
have not been used since the previous sweep.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, replace

from cluster.apiserver.encoding.compression import ReusedBytes
from cluster.machinery.memo import KIB, MIB, Memo, size_of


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
        self._entries: Memo[Hashable, _CacheEntry] = Memo("lists", 24 * MIB, entry_limit=15 * MIB)
        self._seen: Memo[Hashable, int] = Memo("lists_requested_once", 512 * KIB, entry_limit=16 * KIB)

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
            self._entries.pop(key)
        items = make()
        if self._seen.get(key) == state:
            data = ReusedBytes(items.data)
            items = replace(items, data=data)
            kept = _CacheEntry(state, items)
            self._entries.put(key, kept, size_of(key, kept, limit=self._entries.entry_limit) + data.reserve)
        else:
            self._seen.put(key, state)
        return items

    def sweep(self) -> None:
        """Evict the lists that were not used since the last sweep."""
        for key, kept in self._entries.entries():
            if kept.used:
                kept.used = False
            else:
                self._entries.pop(key)
        self._seen.clear()
