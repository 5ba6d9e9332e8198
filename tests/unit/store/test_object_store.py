"""Updates are written only if they change the object, and only once."""

from pathlib import Path
from typing import Any

import pytest

from cluster.store.backend import StoreError, put
from cluster.store.embedded.address import Address
from cluster.store.embedded.store import EmbeddedStore
from cluster.store.encoding import Entry, encode_stored
from cluster.store.object_store import ObjectStore

THING: dict[str, Any] = {
    "apiVersion": "v1",
    "kind": "Thing",
    "metadata": {"name": "a", "uid": "u"},
    "spec": {"one": 1, "two": 2},
}


@pytest.mark.parametrize(
    ("wanted", "is_written"),
    [
        (THING, False),
        ({**THING, "spec": {"two": 2, "one": 1}}, False),
        ({**THING, "metadata": {"resourceVersion": "9", "uid": "u", "name": "a"}}, False),
        ({**THING, "spec": {"one": 2, "two": 1}}, True),
        ({**THING, "spec": {"one": 1}}, True),
        ({**THING, "apiVersion": "v2"}, True),
    ],
)
async def test_unchanged_object_is_not_written(tmp_path: Path, wanted: dict[str, Any], *, is_written: bool) -> None:
    async def change(_: Entry) -> dict[str, Any]:
        return wanted

    backend = EmbeddedStore(Address(tmp_path / "store.db"))
    try:
        store = ObjectStore(backend)
        before = await store.create("things", "", "a", THING)
        after, written = await store.update("things", "", "a", change, known=before)
    finally:
        await backend.close()

    assert written is is_written
    assert (after.revision > before.revision) is is_written


class RetryingStore(EmbeddedStore):
    """Loses the response to each commit and repeats it, as the etcd client does when a member dies."""

    other_write = None
    """What another client stores between the two attempts of the next commit."""

    async def commit(self, compare, success, failure):
        await self.txn(compare, success, failure)
        if other := self.other_write:
            self.other_write = None
            await self.txn([], [put(compare[0].key, encode_stored(other))])
        return await self.txn(compare, success, failure), True


@pytest.fixture
async def retrying(tmp_path):
    backend = RetryingStore(Address(tmp_path / "store.db"))
    yield backend
    await backend.close()


async def test_write_that_finds_its_own_first_attempt_succeeds(retrying):
    store = ObjectStore(retrying)

    assert (await store.create("things", "", "a", THING)).revision == (await store.get("things", "", "a")).revision


@pytest.mark.parametrize("verb", ["create", "update"])
async def test_write_that_another_has_replaced_before_its_retry_is_neither_refused_nor_repeated(retrying, verb):
    async def change(_):
        return {**THING, "spec": {"mine": True}}

    store = ObjectStore(retrying)
    if verb == "update":
        await store.create("things", "", "a", THING)
    retrying.other_write = {**THING, "spec": {"theirs": True}}
    write = store.create("things", "", "a", THING) if verb == "create" else store.update("things", "", "a", change)

    with pytest.raises(StoreError) as raised:
        await write

    assert raised.value.ambiguous
    assert b"theirs" in (await store.get("things", "", "a")).value
