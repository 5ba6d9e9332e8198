"""The repositories that `federate protect` creates, in a real bucket and with the real restic."""

import json
import os

import pytest

from tests.real_schedules import counted_store
from tests.s3_server import BUCKET

pytestmark = pytest.mark.timeout(600)


def test_restic_uses_a_new_repository_and_no_other_one_is_touched(tmp_path):
    def objects():
        return store.mc("ls", "--recursive", "--json", f"store/{BUCKET}")

    def changes_nothing(password, *, is_generated=True):
        before = objects()
        store.create_repository(password, is_generated=is_generated)
        return objects() == before

    with counted_store(tmp_path) as store:
        first = json.loads(store.restic("cat", "config"))
        assert changes_nothing("secret")

        store.delete("config")  # as after an interruption
        assert changes_nothing("another")
        store.create_repository("secret", is_generated=False)
        assert json.loads(store.restic("cat", "config"))["chunker_polynomial"] != first["chunker_polynomial"]
        (file := tmp_path / "file").write_bytes(content := os.urandom(2**22))
        store.restic("backup", str(file))
        store.restic("check", "--read-data")
        assert store.restic("dump", "latest", str(file)) == content

        for lost in ("config", "keys/"):  # its owner can still rewind the bucket
            store.delete(lost)
            assert changes_nothing("secret")

        store.delete("")
        assert changes_nothing("a person's choice", is_generated=False)
