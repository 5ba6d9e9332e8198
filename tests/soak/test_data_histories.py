"""Random histories of an application with data hold their properties, and each property fails without its safeguard."""

import os
from unittest import mock

import pytest

from cluster.process.environment import collect_garbage_rarely
from federation.failover.choice.situation import Inspection
from tests.federations.simulated.data_generator import run_data_history
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(600)

HISTORIES = int(os.environ.get("HANSE_DATA_HISTORIES", "40"))
PARTITION = ["partition east 70 no", "wait 70"]
SAFEGUARDS = {
    "cluster.backups.catalog.kept": (
        lambda _backups, current, _retention: {current.name},
        "no copy has the writes",
        ["federation_outage 40", "lose_volume", "wait 35"],
    ),
    "federation.host.retained._with_unmerged": (lambda objects, *_: objects, "names no protected copy", PARTITION),
    "federation.failover.choice.transitions._with_unmerged": (lambda state, *_: state, "does not cover", PARTITION),
    "cluster.fencing.lease.Lease.is_valid": (lambda *_: True, "despite fencing", PARTITION),
    "federation.failover.operations.decider.Decider.gate": (
        lambda *_, **__: None,
        "while the application answered",
        ["api_outage east 40", "wait 40"],
    ),
    "federation.failover.fencing.lease_state.why_data_stays": (
        lambda *_: "",
        "during announced maintenance",
        ["reboot 50", "wait 50"],
    ),
    "federation.membership.leave.why_data_stays": (
        lambda *_, **__: "",
        "without an outage, east and west both accept writes",
        ["leave east force 60", "wait 40"],
    ),
    "federation.failover.upkeep.source.inspect_repository": (
        mock.AsyncMock(return_value=Inspection()),
        "the application is empty",
        ["lose_federation site", "wait 20"],
    ),
}
"""For each safeguard: what replaces it, the violation that follows, and the events that lead to it."""


@pytest.mark.parametrize("number", seeds(HISTORIES))
def test_a_history_holds_all_properties(number):
    collect_garbage_rarely()
    run_data_history(number)


@pytest.mark.parametrize("safeguard", SAFEGUARDS)
def test_a_property_fails_without_its_safeguard(safeguard):
    replacement, violation, script = SAFEGUARDS[safeguard]
    settings = {"fencing": "fencing" in violation, "has_probes": "outage" not in violation, "pulls": False}
    settings["warm"] = False
    collect_garbage_rarely()
    run_data_history(0, script, **settings)
    with mock.patch(safeguard, replacement), pytest.raises(AssertionError, match=f"WRONG.*{violation}"):
        run_data_history(0, script, **settings)


def test_the_advised_restore_of_a_lost_volume_works_after_a_restore_of_the_store():
    collect_garbage_rarely()
    run_data_history(8938161)
