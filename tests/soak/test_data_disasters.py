"""Generated applications survive what their status has promised, and each property fails without its safeguard."""

import datetime as dt
import os
from unittest import mock

import pytest
from msgspec.structs import replace

from cluster.backups import placing
from cluster.machinery.objects import name_of
from cluster.process.environment import collect_garbage_rarely
from federation.failover.choice.gate import Replacement
from federation.failover.fencing.application import fence_for
from federation.failover.fencing.lease_state import LeaseState
from federation.failover.fencing.member_link import MemberLink
from federation.failover.members.volumes import Rebound
from federation.failover.operations.losses import loss_of
from federation.failover.records.placed_data import PlacedData
from tests.federations.simulated.data_disasters import run_disaster
from tests.federations.simulated.data_shapes import Shape
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(600)

HISTORIES = int(os.environ.get("HANSE_DATA_HISTORIES", "30"))
DAILY = "@every 24h"
SAFEGUARDS = {
    "cluster.controller_manager.backups.schedule_run.ScheduleRun._have_claims_changed": (
        mock.AsyncMock(return_value=False),
        "without a fault, it is not Protected",
        Shape(schedule=DAILY),
        ["scale", "lose_site"],
    ),
    "federation.failover.choice.availability.has_lost_node": (
        lambda *_: False,
        "has not become ready",
        Shape(copy_seconds=30),
        ["wait 30", "lose_node data-db-0"],
    ),
    "federation.failover.standby.fitness.why_cannot_start": (
        mock.AsyncMock(return_value=""),
        "has not become ready",
        Shape(cache="apart", schedule=DAILY),
        ["cordon west-1 lasting", "lose_site"],
    ),
    "federation.failover.standby.admission.ask": (
        mock.AsyncMock(side_effect=lambda *_: []),
        "has not become ready",
        Shape(schedule=DAILY),
        ["take_name", "lose_site"],
    ),
    "federation.failover.choice.availability._outage": (
        lambda *_: None,
        "the application does not run",
        Shape(schedule=DAILY),
        ["drain data-db-0 lasting", "wait 140", "lose_site"],
    ),
    "federation.failover.operations.decider.fallback_wait": (
        lambda *_: (dt.timedelta(), None),
        "the status was Protected since",
        Shape(copy_seconds=10, schedule=DAILY),
        ["wait 60", "cordon copy 60", "lose_site"],
    ),
    "federation.failover.choice.situation.ReplicaReading.damage": (
        lambda *_: "",
        "data-db-0 lacks",
        Shape(is_replicated=True),
        ["wait 70", "replace_claim west", "lose_site"],
    ),
    "federation.failover.operations.losses.loss_of": (
        lambda *arguments, is_last: replace(loss_of(*arguments, is_last=is_last), lossless=is_last),
        "the status says that no write was lost",
        Shape(cache="anywhere", schedule=DAILY),
        ["wait 20", "replace_claim east data-cache-0 restore", "lose_site"],
    ),
    "federation.failover.fencing.member_link.fence_for": (
        lambda grant, schedule, followers, _: fence_for(grant, schedule, followers, PlacedData()),
        "despite fencing",
        Shape(has_operator=True, fencing=True),
        ["isolate_site bucket"],
    ),
    "federation.failover.choice.gate.replacement_by": (
        lambda operation, _: Replacement.AUTOMATIC if operation else Replacement.NONE,
        "a healthy application was stopped",
        Shape(fencing=True, has_probes=True, schedule=DAILY, max_age=60),
        ["wait 70", "isolate_site no"],
    ),
    "federation.failover.deletions.restoring.rebind": (
        mock.AsyncMock(return_value=Rebound(is_bound=True)),
        "data-db-0 has lost",
        Shape(schedule=DAILY),
        ["undo_deletion namespace 20", "lose_site"],
    ),
}
"""For each safeguard: what replaces it, the violation that follows, the application, and the events."""


@pytest.mark.parametrize("number", seeds(HISTORIES))
def test_a_history_holds_all_properties(number):
    collect_garbage_rarely()
    run_disaster(number)


@pytest.mark.parametrize(
    ("shape", "script"),
    [
        (Shape(schedule=DAILY, fencing=True), ["limit_history", "lose_bucket_and_site 0"]),
        (Shape(fencing=True), ["lose_bucket_and_site 70"]),
        (Shape(copy_seconds=10), ["wait 30", "limit_history", "lose_bucket_and_site 0"]),
    ],
    ids=["waits for the rewind", "uses the new repository", "uses the copy"],
)
def test_an_application_survives_an_emptied_bucket(shape, script):
    collect_garbage_rarely()
    run_disaster(0, script, shape)


def test_an_application_whose_object_was_deleted_survives_its_site():
    story = run_disaster(
        0, ["switch_over", "wait 40", "delete_application", "wait 5", "lose_site"], Shape(copy_seconds=10)
    )
    assert not [line for line in story if "protectedapplication` failed" in line]


def test_a_replica_can_take_over_after_its_policy_was_deleted_and_restored():
    collect_garbage_rarely()
    run_disaster(0, ["undo_deletion policy 20", "wait 70", "lose_site"], Shape(is_replicated=True))


def test_a_replica_that_first_copies_an_emptied_primary_is_not_promoted():
    shape = Shape(is_spread=True, has_cron_job=True, is_replicated=True, fencing=True, has_probes=True)
    story = run_disaster(0, ["replace_claim east data-db-0 nothing", "wait 40", "lose_site"], shape)
    assert any("restored backup" in line for line in story)


def test_the_last_backup_of_a_stopped_operator_still_places_its_pods():
    with mock.patch.object(placing, "find_layout", wraps=placing.find_layout) as find_layout:
        shape = Shape(has_operator=True, has_kind_rule=True, cache="apart", nodes=3)
        story = run_disaster(0, ["wait 20", "lose_node data-cache-0"], shape)
    assert any("is taking a last backup" in line for line in story)
    assert {name_of(pod) for pod in find_layout.call_args.args[2]} == {"cache-0", "db-0"}


def test_a_chart_with_the_new_key_is_upgraded_after_the_old_one_was_revoked():
    story = run_disaster(0, ["wait 20", "replace_key", "wait 90", "scale", "wait 30", "lose_site"], Shape(fencing=True))
    assert any("is revoked" in line for line in story)


@pytest.mark.parametrize("safeguard", SAFEGUARDS)
def test_a_property_fails_without_its_safeguard(safeguard):
    replacement, violation, shape, script = SAFEGUARDS[safeguard]
    collect_garbage_rarely()
    run_disaster(0, script, shape)
    with mock.patch(safeguard, replacement), pytest.raises(AssertionError, match=f"WRONG.*{violation}"):
        run_disaster(0, script, shape)


@pytest.mark.parametrize(
    "shape", [Shape(copy_seconds=10, fencing=True, replicas=2), Shape(web="anywhere", files="1Gi", shares_files=True)]
)
def test_larger_volumes_and_shared_claims_survive_the_loss_of_a_site(shape):
    run_disaster(0, ["expand", "wait 20", "lose_site"], shape)


@pytest.mark.parametrize("seed", [2, 8], ids=["backup", "copy"])
def test_an_application_goes_back_to_before_a_scale_up(seed):
    collect_garbage_rarely()
    story = run_disaster(seed, ["scale", "go_back 10", "go_back 30", "lose_site"])
    assert any("data-db-1-before-" in line for line in story)


def test_a_restore_of_one_claim_names_the_later_claim_of_its_operator_that_it_sets_aside():
    collect_garbage_rarely()
    shape = Shape(
        has_operator=True,
        has_kind_rule=True,
        cache="apart",
        web="anywhere",
        files="1Gi",
        has_job=True,
        schedule="@every 5m",
    )
    story = run_disaster(4, ["wait 20", "scale", "wait 10", "go_back 20 data-db-0", "lose_site"], shape)
    assert any("began empty: data-db-1" in line and "--claim data-db-0 --claim data-db-1" in line for line in story)


def test_the_first_backup_after_going_back_does_not_replace_a_later_copy():
    run_disaster(18, ["wait 60", "go_back 30", "wait 10", "go_back 30", "lose_site"])


@pytest.mark.parametrize("disaster", ["lose_site", "isolate_site no"])
def test_a_site_that_is_lost_just_after_a_canceled_failover_fails_over(disaster, monkeypatch):
    """The first failover has revoked the term, and the site has not reported the next one."""
    report = MemberLink._report_fences

    async def report_until_replaced(link):
        if link._name != "east" or not replace_term.called:
            await report(link)

    monkeypatch.setattr(MemberLink, "_report_fences", report_until_replaced)
    with mock.patch.object(
        LeaseState, "replace_term", autospec=True, side_effect=LeaseState.replace_term
    ) as replace_term:
        run_disaster(18, ["power_loss east 25", "wait 35", disaster])
    assert replace_term.called
