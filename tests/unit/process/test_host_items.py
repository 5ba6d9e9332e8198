"""How often a failing repair is repeated."""

import asyncio
import contextlib
import itertools

import pytest

from cluster.clock import monotonic
from cluster.process.host_items import HostItem
from tests.fakes import virtual_time


@pytest.mark.parametrize(("changes", "pauses"), [(False, [1, 2, 4, 8, 16, 16]), (True, [1, 2, 3, 3, 3, 3, 1, 1])])
def test_a_failing_repair_backs_off_but_a_change_is_repaired_soon(changes, pauses):
    attempts = []

    async def reconcile():
        attempts.append(monotonic())
        if len(attempts) < 7:
            raise OSError("busy")
        return False

    async def keep():
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(HostItem("a route", reconcile).keep(lambda: changes), 100)

    virtual_time.run(keep())

    assert [round(later - earlier) for earlier, later in itertools.pairwise(attempts[:9])] == pauses
