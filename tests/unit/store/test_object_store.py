"""Updates are written only if they change the object."""

from pathlib import Path
from typing import Any

import pytest

from cluster.store.embedded.address import Address
from cluster.store.embedded.store import EmbeddedStore
from cluster.store.encoding import Entry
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
