"""The error of a VolumeSnapshot ends a backup only if it lasts."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cluster.clock import monotonic
from cluster.data.copies.instant.reading import _clone, _snapshot
from cluster.data.errors import BackupError

CLAIM = {
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}
FAILING = {"error": {"message": "the object has been modified"}}


def session(status_after):
    began = monotonic()
    client = SimpleNamespace(
        create=AsyncMock(return_value={"metadata": {"name": "clone"}}),
        get=AsyncMock(side_effect=lambda *_, **__: {"status": status_after(monotonic() - began)}),
    )
    return SimpleNamespace(client=client, namespace="shop", metadata=dict)


async def test_errors_that_the_controller_clears_do_not_fail_the_backup():
    def status_after(seconds):
        return {"readyToUse": True} if seconds > 1000 else {} if 400 < seconds < 500 else FAILING

    assert await _clone(session(status_after), CLAIM, "snapshots") == "clone"


async def test_a_snapshot_is_taken_before_it_is_uploaded():
    assert await _snapshot(session(lambda _: {"creationTime": "2027-01-01T00:00:00Z"}), CLAIM, "snapshots")


async def test_a_lasting_error_is_shown():
    with pytest.raises(BackupError, match="claim data has no snapshot: the object has been modified"):
        await _clone(session(lambda _: FAILING), CLAIM, "snapshots")
