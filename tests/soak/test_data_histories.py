"""Histories of failovers and moves with data hold their properties, and each property fails without its safeguard."""

import os
from unittest import mock

import pytest

from cluster.process.environment import collect_garbage_rarely
from tests.federations.simulated.data_history import run_data_history

pytestmark = pytest.mark.timeout(600)

HISTORIES = int(os.environ.get("HANSE_DATA_HISTORIES", "60"))
SAFEGUARDS = {
    "placement.members._with_pools": (lambda capacity, _: capacity, "no standby", ["fail_over"]),
    "placement.data.transitions._new_origin": (
        lambda *_: "shared",
        "abandoned writes",
        ["break_backups", "fail_over", "fail_over"],
    ),
    "controllers.placement.recovery.starting_point.recovered": (
        lambda state, *_: state,
        "stale data",
        ["restore_store"],
    ),
    "migration.cutover.run.copy": (mock.AsyncMock(), "stale copy", ["move"]),
}
"""For each safeguard: what replaces it, the violation that follows, and the events that lead to it."""


@pytest.mark.parametrize("number", range(HISTORIES))
def test_a_history_holds_all_properties(number):
    collect_garbage_rarely()
    run_data_history(number)


@pytest.mark.parametrize("safeguard", SAFEGUARDS)
def test_a_property_fails_without_its_safeguard(safeguard):
    replacement, violation, script = SAFEGUARDS[safeguard]
    with mock.patch(f"federation.{safeguard}", replacement), pytest.raises(AssertionError, match=f"WRONG.*{violation}"):
        run_data_history(0, script)
