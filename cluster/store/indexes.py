"""
Indexes of a watch cache by object name and by a Pod's node.

Every kubelet lists and watches the Pods of its node, and single objects by name. Without an index, each list would scan
all objects and each change would be offered to the watchers of all nodes.
"""

import itertools
from collections.abc import Callable
from weakref import WeakKeyDictionary, proxy

import msgspec

from cluster.store.encoding import Entry
from cluster.store.watch_cache import DELETED, Change, Deliver, WatchCache, cache_key


class _Spec(msgspec.Struct, frozen=True, rename="camel"):
    node_name: str | None = None


class _Pod(msgspec.Struct, frozen=True):
    spec: _Spec | None = None


_decode_pod = msgspec.json.Decoder(_Pod).decode


def node_of(entry: Entry) -> str:
    """Return a Pod's `spec.nodeName` without decoding the rest of it."""
    spec = _decode_pod(entry.item).spec
    return "" if spec is None else spec.node_name or ""


def name_of(entry: Entry) -> str:
    return entry.name


class Index:
    """The objects and watchers of one cache, grouped by a value of each object."""

    def __init__(self, cache: WatchCache, value_of: Callable[[Entry], str]) -> None:
        self._cache: WatchCache = proxy(cache)
        self._value_of = value_of
        self._groups: dict[str, dict[str, Entry]] | None = None
        """The entries by value and cache key. None until the first lookup, and after the cache was reloaded."""
        self._watchers: dict[str, dict[int, tuple[Deliver, Callable[[], None]]]] = {}
        self._ids = itertools.count()
        cache.subscribe(self._on_change, self._on_reset)

    def entries(self, value: str, namespace: str = "", after: str = "") -> list[Entry]:
        """Return those of `WatchCache.entries(namespace, after)` that have the value."""
        if self._groups is None:
            groups: dict[str, dict[str, Entry]] = {}
            for entry in self._cache.entries():
                groups.setdefault(self._value_of(entry), {})[cache_key(entry.namespace, entry.name)] = entry
            self._groups = groups
        group = self._groups.get(value, {})
        return [group[key] for key in sorted(group) if key > after and namespace in ("", group[key].namespace)]

    def subscribe(self, value: str, deliver: Deliver, on_reset: Callable[[], None]) -> Callable[[], None]:
        """Like `WatchCache.subscribe`, for the changes of objects that have the value or had it before the change."""
        watcher = next(self._ids)
        watchers = self._watchers.setdefault(value, {})
        watchers[watcher] = deliver, on_reset

        def stop() -> None:
            if watchers.pop(watcher, None) is not None and not watchers:
                del self._watchers[value]

        return stop

    def _on_change(self, change: Change) -> None:
        if self._groups is None and not self._watchers:
            return
        entry = change.entry
        now = self._value_of(entry)
        before = now if change.old is None else self._value_of(change.old)
        if self._groups is not None:
            key = cache_key(entry.namespace, entry.name)
            if change.type == DELETED or before != now:
                group = self._groups.get(before, {})
                group.pop(key, None)
                if not group:
                    self._groups.pop(before, None)
            if change.type != DELETED:
                self._groups.setdefault(now, {})[key] = entry
        for value in (now,) if before == now else (before, now):
            if watchers := self._watchers.get(value):
                for deliver, _ in tuple(watchers.values()):
                    deliver(change)

    def _on_reset(self) -> None:
        self._groups = None
        for on_reset in [on_reset for watchers in self._watchers.values() for _, on_reset in watchers.values()]:
            on_reset()


_indexes: WeakKeyDictionary[WatchCache, dict[Callable[[Entry], str], Index]] = WeakKeyDictionary()


def index_of(cache: WatchCache, value_of: Callable[[Entry], str]) -> Index:
    """Return the cache's index by `node_of` or `name_of`, which is created on first use."""
    known = _indexes.setdefault(cache, {})
    if value_of not in known:
        known[value_of] = Index(cache, value_of)
    return known[value_of]
