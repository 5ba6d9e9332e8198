"""When an application's data changes its cluster, and when it does not."""

import datetime as dt

import pytest
from msgspec.structs import replace

from federation.placement.data.claims import required_claims
from federation.placement.data.planning import next_following
from federation.placement.data.state import DataState, ReportedBackup, RestoreReport
from federation.placement.data.transitions import DataInput, next_state, recovered
from federation.placement.plans import Assignment
from federation.placement.record import PlacedTemplate, Record
from tests.federations.templates import stateful_set
from tests.integration.federation.members import deployment

NOW = dt.datetime(2027, 1, 1, 12, 1, tzinfo=dt.UTC)
NAMES = ("east", "west", "north")
IN_EAST = DataState("east", "east-1", 1)
BACKUP = ReportedBackup("noon", "2027-01-01T12:00:00Z", ("data-db-0",))


def step(state, *lost, **changes):
    healthy = [name for name in NAMES if name not in lost]
    inputs = {"candidates": healthy, "healthy": healthy, "selected": NAMES, "with_claims": (), "reports": {}}
    inputs |= {"required": required_claims([stateful_set("db", 2)], []), "max_age_seconds": None}
    return next_state(state, DataInput(now=NOW, lost=lost, **{"data_in": "", "restore_in": "", **inputs, **changes}))


def completed(state, backup=BACKUP):
    return {state.restore.cluster: RestoreReport(state.restore.origin, "Completed", backup=backup)}


RESTORING = step(IN_EAST, "east")
IN_WEST = step(RESTORING, "east", reports=completed(RESTORING))


def test_data_moves_with_a_complete_restore_and_stays_when_its_cluster_returns():
    assert (RESTORING.cluster, IN_WEST.cluster, IN_WEST.restored.age_seconds) == ("east", "west", 60)
    assert IN_WEST.origin != IN_EAST.origin
    assert step(IN_WEST) == IN_WEST


def test_return_cancels_the_restore_and_its_report_does_not_complete_the_next():
    canceled = step(RESTORING, reports=completed(RESTORING))
    assert (canceled.origin, canceled.restore) == (IN_EAST.origin, None)
    assert step(step(canceled, "east"), "east", reports=completed(RESTORING)).cluster == "east"


def test_another_standby_replaces_a_lost_one():
    assert step(RESTORING, "east", "west").restore.cluster == "north"
    assert "no other cluster" in step(RESTORING, *NAMES).message


def test_cluster_that_is_lost_before_its_first_backup_passes_on_the_one_it_began_with():
    state = step(IN_WEST, "west")
    reports = {"east": RestoreReport(state.restore.origin, "Failed", "NoBackup")}
    assert step(state, "west", reports=reports).restore.backup == BACKUP.name


@pytest.mark.parametrize(
    ("backup", "limit", "why"), [(BACKUP, 59, "60 seconds old"), (replace(BACKUP, claims=("logs",)), 60, "data-db-*")]
)
def test_old_or_incomplete_backup_starts_nothing(backup, limit, why):
    state = step(RESTORING, "east", reports=completed(RESTORING, backup), max_age_seconds=limit)
    assert (state.cluster, why in state.message) == ("east", True)


@pytest.mark.parametrize(("with_claims", "cluster"), [((), "east"), (["north"], "north"), (NAMES, "")])
def test_data_begins_where_the_claims_are(with_claims, cluster):
    assert step(None, with_claims=with_claims, data_in="west").cluster == cluster


def test_no_restore_begins_during_a_move():
    paused = step(IN_EAST, "east", moving="1", restore_in="west")
    assert (paused.restore, "paused" in paused.message, "a move" in paused.rejected) == (None, True, True)
    assert step(paused, "east").restore.cluster == "west"
    assert step(RESTORING, "east", moving="1") == RESTORING


def test_request_acts_once_or_never():
    declared = step(IN_EAST, data_in="west/1")
    assert (declared.cluster, step(declared, data_in="west/1")) == ("west", declared)
    assert "no cluster 'south'" in step(IN_EAST, data_in="south").rejected
    assert step(step(IN_EAST, "west", restore_in="west"), restore_in="west").restore is None
    drill = step(IN_EAST, restore_in="north")
    assert step(drill, restore_in="north", reports=completed(drill)).cluster == "north"
    assert step(drill).restore is None


@pytest.mark.parametrize(("running", "cluster"), [(["east"], "east"), (["west"], "west"), (["east", "west"], "")])
def test_restored_store_does_not_guess(running, cluster):
    assert step(recovered(IN_EAST, running, NAMES, NOW), with_claims=["east"]).cluster == cluster


def test_workload_with_claims_elsewhere_does_not_join_the_application():
    before = Record(PlacedTemplate("apps/v1", "StatefulSet", "db"), clusters=(Assignment("west", 1),))
    assert "move it there with its data" in next_following(stateful_set("db", 1), before, "shop", IN_EAST)
    assert next_following(deployment("web"), before, "shop", IN_EAST).cluster == "east"
