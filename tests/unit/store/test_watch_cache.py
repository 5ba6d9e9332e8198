import itertools
import random
import time
import tracemalloc

import pytest

from cluster.store import watch_cache
from cluster.store.encoding import Entry, encode_stored
from cluster.store.packed_entries import PackedEntry
from cluster.store.watch_cache import Change, HistoryBudget, TooOldError, WatchCache

VALUE = b'{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"%s","namespace":"n","uid":"u"}}'


def filled() -> WatchCache:
    cache = WatchCache("configmaps")
    cache.load({}, 1)
    for revision, name in enumerate((b"b", b"a", b"c"), start=2):
        cache.put(f"n/{name.decode()}", Entry(VALUE % name, revision))
    return cache


def test_objects_are_listed_in_the_order_of_their_keys() -> None:
    cache = filled()
    assert [entry.name for entry in cache.entries("n")] == ["a", "b", "c"]
    assert [entry.name for entry in cache.entries("n", after="n/a")] == ["b", "c"]
    assert list(cache.entries("m")) == []
    assert [cache.count(*scope) for scope in [("",), ("n",), ("n", "n/a"), ("n", "n/c"), ("m",), ("m", "m/a")]] == [
        3, 3, 2, 0, 0, 0,
    ]  # fmt: skip


def test_changes_after_a_version_come_in_order_and_each_once() -> None:
    cache = filled()
    cache.remove("n/b", 5)
    assert [(c.type, c.revision) for c in cache.changes_since(3)] == [("ADDED", 4), ("DELETED", 5)]


def test_a_version_from_before_the_cache_was_loaded_is_too_old() -> None:
    with pytest.raises(TooOldError):
        filled().changes_since(0)


def test_watcher_receives_changes_until_it_stops() -> None:
    cache = filled()
    seen: list[Change] = []
    stop = cache.subscribe(seen.append, lambda: None)
    cache.put("n/a", Entry(VALUE % b"a", 5))
    stop()
    cache.put("n/a", Entry(VALUE % b"a", 6))
    assert [(c.type, c.revision) for c in seen] == [("MODIFIED", 5)]


def test_similar_objects_share_kind_and_labels() -> None:
    value = b'{"kind":"Pod","apiVersion":"v1","metadata":{"name":"%s","namespace":"n","labels":{"app":"web"}}}'
    first, other = Entry(value % b"a", 2), Entry(value % b"b", 3)
    assert first.labels is other.labels
    assert first.labels == {"app": "web"}
    assert first.kind is other.kind


def _snapshot(change: Change) -> object:
    entries = (entry for entry in (change.entry, change.old) if entry is not None)
    return change.type, [(entry.object_bytes, entry.revision, entry.name, entry.labels) for entry in entries]


@pytest.mark.parametrize("limit", [110, 300, 50_000])
def test_compressed_history_has_the_changes_that_watchers_received(limit: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_cache, "RING_MAX_EVENTS", limit)
    cache, chance = WatchCache("configmaps"), random.Random(1)
    cache.load({}, 1)
    received: list[object] = []
    cache.subscribe(lambda change: received.append(_snapshot(change)), lambda: None)
    for revision in range(2, 1000):
        name = f"object-{chance.randrange(60)}"
        if cache.get("n", name) is not None and chance.random() < 0.2:
            cache.remove(f"n/{name}", revision)
            continue
        metadata = {"name": name, "namespace": "n", "labels": {"at": str(revision)}}
        data = {"text": "x" * chance.choice([1, 2000, 2000, 20_000])}
        value = encode_stored({"kind": "ConfigMap", "apiVersion": "v1", "metadata": metadata, "data": data})
        cache.put(f"n/{name}", Entry(value, revision))

    kept = min(limit, len(received))
    assert [_snapshot(change) for change in cache.changes_since(999 - kept)] == received[-kept:]
    assert not any(isinstance(entry, PackedEntry) for entry in cache.entries())
    assert len(cache._origins) + len(cache._unpacked) <= kept


def test_history_releases_superseded_objects_and_keeps_their_selectable_fields() -> None:
    cache = filled()
    value = VALUE[:-1] % b"a" + b',"data":{"text":"%s"}}' % (b"x" * 2000)
    for revision in range(5, 305):
        entry = Entry(value, revision)
        entry.fields = {"revision": str(revision)}
        cache.put("n/a", entry)
    for change, following in itertools.pairwise(cache.changes_since(4)[:150]):
        assert isinstance(change.entry, PackedEntry)
        assert following.old is change.entry
        assert change.entry.fields == {"revision": str(change.revision)}


def _change_repeatedly(cache: WatchCache, size: int, revisions: range) -> None:
    for revision in revisions:
        cache.put("n/a", Entry(VALUE[:-1] % b"a" + b',"data":{"text":"%s"}}' % (b"x" * size), revision))


def test_histories_share_a_limit_in_bytes_and_the_largest_is_shortened() -> None:
    budget = HistoryBudget(1 << 20)
    small, large = WatchCache("leases", budget), WatchCache("configmaps", budget)
    _change_repeatedly(small, 1000, range(1, 201))
    tracemalloc.start()
    try:
        _change_repeatedly(large, 100_000, range(201, 401))
        assert tracemalloc.get_traced_memory()[0] < 1 << 20
    finally:
        tracemalloc.stop()
    assert len(small.changes_since(0)) == 200
    assert len(large.changes_since(395)) == 5
    with pytest.raises(TooOldError):
        large.changes_since(380)
    large.load({}, 401)
    small.shorten_history(0)
    assert budget.used == 0


@pytest.mark.parametrize(("size", "kept"), [(10, 100), (100_000, 10)])
def test_history_expires_without_further_changes(size: int, kept: int) -> None:
    cache = WatchCache("configmaps")
    _change_repeatedly(cache, size, range(1, 201))
    cache.expire_history(time.monotonic() + watch_cache.RING_MIN_SECONDS + 1)
    assert len(cache.changes_since(200 - kept)) == kept
    with pytest.raises(TooOldError):
        cache.changes_since(199 - kept)


def test_selectable_fields_are_forgotten_in_objects_and_in_the_history() -> None:
    cache = filled()
    cache.remove("n/b", 5)
    entries = [*cache.entries(), *(change.entry for change in cache.changes_since(1))]
    for entry in entries:
        entry.fields = {"spec.flag": "red"}
    cache.forget_fields()
    assert [entry.fields for entry in entries] == [None] * 6
