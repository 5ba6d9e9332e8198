"""One entry for a write and its event, whichever comes first."""

from typing import Any

from hypothesis import given, strategies as st

from cluster.store.encoding import Entry, encode_stored
from cluster.store.own_writes import OwnWrites

KEY = b"/registry/things/a"
_TEXT = st.text(max_size=10)
_METADATA = st.fixed_dictionaries(
    {"uid": _TEXT},
    optional={
        "name": _TEXT,
        "namespace": _TEXT,
        "labels": st.dictionaries(_TEXT, _TEXT, max_size=3),
        "annotations": st.dictionaries(_TEXT, _TEXT, max_size=3),
        "resourceVersion": st.just("3"),
        "selfLink": st.just("/x"),
    },
)


def thing(**metadata: Any) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "Thing", "metadata": {"name": "a", "uid": "u", **metadata}}


@given(_METADATA, st.dictionaries(st.sampled_from(["spec", "data", "status"]), st.lists(_TEXT, max_size=2)))
def test_entry_built_from_object_equals_entry_parsed_from_bytes(metadata: dict[str, Any], rest: dict[str, Any]) -> None:
    obj = {"apiVersion": "v1", "kind": "Thing", "metadata": metadata, **rest}
    value = encode_stored(obj)
    written, read = Entry.of(obj, value, 7), Entry(value, 7)

    for name in ("kind", "api_version", "name", "namespace", "uid", "labels", "revision", "item", "object_bytes"):
        assert getattr(written, name) == getattr(read, name), name
    assert written.decode() == read.decode()
    assert read.value == value


def test_event_reuses_entry_from_response() -> None:
    writes, obj = OwnWrites(), thing()
    value = encode_stored(obj)
    write = writes.begin(KEY, obj, value, value)
    entry = write.at(7)
    writes.answered(KEY, write)

    assert writes.seen(KEY, value, 7) is entry
    assert len(writes) == 0


def test_response_reuses_entry_from_event() -> None:
    writes, obj = OwnWrites(), thing()
    value = encode_stored(obj)
    write = writes.begin(KEY, obj, value, b"sealed")

    entry = writes.seen(KEY, b"sealed", 7)
    assert write.at(7) is entry
    writes.answered(KEY, write)
    assert len(writes) == 0


def test_other_writers_event_does_not_match() -> None:
    writes, obj = OwnWrites(), thing()
    value = encode_stored(obj)
    write = writes.begin(KEY, obj, value, value)

    assert writes.seen(KEY, encode_stored(thing(uid="other")), 7) is None
    assert writes.seen(b"/registry/things/b", value, 7) is None
    # The same bytes at another revision are a different write, so the entry has that revision.
    write.at(8)
    entry = writes.seen(KEY, value, 7)
    assert entry is not None
    assert entry.revision == 7


def test_writes_without_events_do_not_accumulate() -> None:
    writes, value = OwnWrites(), bytes(10_000)
    for number in range(5000):
        obj = thing(name=str(number))
        write = writes.begin(b"/%d" % number, obj, value, value)
        writes.answered(b"/%d" % number, write)

    assert 0 < len(writes) <= 1000
    last = writes.begin(KEY, thing(), b"", b"")
    writes.forget(KEY, last)
    writes.clear()
    assert len(writes) == 0
