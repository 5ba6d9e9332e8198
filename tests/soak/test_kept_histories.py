"""Histories with explicit events. Most have once failed."""

from dataclasses import replace
from unittest import mock

import pytest

from cluster.data.applications.scheduling import placing
from cluster.machinery.objects import name_of
from federation.applications.fencing.lease_state import LeaseState
from federation.applications.fencing.member_link import MemberLink
from tests.federations.simulated.data_sites import CLAIM
from tests.federations.simulated.generator.histories import History
from tests.federations.simulated.generator.run import run_history
from tests.federations.simulated.generator.shapes import SMALL, Shape

pytestmark = pytest.mark.timeout(600)

DAILY = "@every 24h"
OPERATED = Shape(has_operator=True, has_kind_rule=True)
WARM_OPERATED = replace(OPERATED, replicas=2, copy_seconds=10, fencing=True, max_age=150, has_probes=True)
BESIDE_OPERATOR = replace(OPERATED, cache="anywhere", web="anywhere", files="1Gi", deployed="before", copy_seconds=5)
NOTEBOOK = Shape(deployed="in a member", accepted_loss=180, has_notebook=True)
TOO_LARGE = Shape(cache="apart", has_north=True)
"""For the pool of `north`, which has one node."""
REPLICATED = Shape(replicated_claims="all", deployed="in a member", accepted_loss=180, copy_seconds=5, nodes=3)
HISTORIES = {
    "a site is lost just after its application has gone back in place": History(
        ["wait 75", "go_back 3 all", "wait 2", "lose_site"], REPLICATED
    ),
    "a replicated claim goes back to a point from before its switch": History(
        ["wait 75", f"drain_claim {CLAIM} 15", "wait 30", "go_back 40 all", "wait 30", f"lose_node {CLAIM}"], REPLICATED
    ),
    "the files of a node that returns after its application has left the site are not deleted with all others": History(
        [f"kill_claim_node {CLAIM} lasting", "wait 40", "switch_over", "wait 30", "repair"], REPLICATED
    ),
    "the files of a node that returns after its application has gone back are not deleted with all others": History(
        ["wait 30", f"kill_claim_node {CLAIM} lasting", "wait 40", "go_back 50 all", "wait 30", "repair"], REPLICATED
    ),
    "a restore does not wait for a CronJob's Pod that needs the lost claim": History(
        ["wait 20", "replace_claim owner files nothing", "wait 120", "repair"],
        Shape(web="anywhere", files="1Gi", has_cron_job=True, schedule=DAILY),
    ),
    "a drain leaves a claim where it is if only the node of an anti-affine replica could take it": History(
        [f"drain_claim {CLAIM} 15", "wait 30", "repair"], Shape(replicas=2, is_spread=True, replicated_claims="all")
    ),
    "a failover loses no more if the newest backups are inconsistent": History(
        ["changing_files lasting", "wait 120", "lose_site"], Shape()
    ),
    "a replica serves again after a failover and back": History(
        ["switch_over", "wait 50", "switch_over", "wait 50", f"lose_node {CLAIM}"], REPLICATED
    ),
    "the pull secret of the account default fails over beside a dead API": History(
        ["switch_over", "wait 20", "lose_site"], Shape(deployed="in a member", has_pull_secret=True, has_dead_api=True)
    ),
    "the pull secret of the account default outlasts an undone deletion": History(
        ["undo_deletion namespace 3", "wait 5", "lose_site"],
        Shape(deployed="in a member", has_pull_secret=True, copy_seconds=5),
    ),
    "the status names the older claim of a copy whose node has just returned": History(
        ["stop_kubelet home 40", "calm"],
        Shape(cache="apart", is_cache_optional=True, deployed="in a member", copy_seconds=5, nodes=3),
        seed=1030017,
    ),
    "a move to a pool that is too small ends after its timeout": History(["move third 1000", "repair"], TOO_LARGE),
    "an undone deletion leaves a Service that an upgrade has just replaced": History(
        ["publish service", "undo_deletion policy 3", "repair"], Shape(deployed="before", accepted_loss=180)
    ),
    "a Service with handwritten Endpoints fails over": History(
        ["switch_over", "wait 20", "lose_site"], Shape(deployed="in a member", has_outside_service=True)
    ),
    "the status names the standby's copy of a lost claim after its replacement is accepted": History(
        [
            "go_back 3 all",
            "wait 2",
            "read_only_bucket 40",
            "wait 31",
            "replace_claim owner any use",
            "wait 20",
            "repair",
        ],
        Shape(web="anywhere", files="1Gi", shares_files=True, deployed="after", accepted_loss=180, copy_seconds=5),
        seed=1031024,
    ),
    "a copy replaces a program's claim that an operator's application has left behind": History(
        ["switch_over", "wait 60", "lose_site"],
        replace(
            OPERATED, cache="apart", has_notebook=True, deployed="after", accepted_loss=180, copy_seconds=5, nodes=3
        ),
    ),
    "an emptied bucket waits for the rewind": History(
        ["limit_history", "lose_bucket_and_site 0"], Shape(schedule=DAILY, fencing=True)
    ),
    "an emptied bucket has a new repository": History(["lose_bucket_and_site 70"], Shape(fencing=True)),
    "an emptied bucket leaves the copy": History(
        ["wait 30", "limit_history", "lose_bucket_and_site 0"], Shape(copy_seconds=10)
    ),
    "a replica takes over after its policy was deleted and restored": History(
        ["undo_deletion policy 20", "wait 70", "lose_site"], Shape(is_replicated=True)
    ),
    "a member that rejects the federation's token keeps its application": History(
        ["lockout 100", "wait 110", "calm"], Shape(deployed="in a member", copy_seconds=10)
    ),
    "a member is lost while it rejects the federation's token": History(
        ["lockout 100", "wait 30", "lose_site"], Shape(copy_seconds=10, fencing=True)
    ),
    "a policy that drops the cluster with the data leaves its ConfigMaps there": History(
        ["edit_derived clusters", "lose_site"], Shape(deployed="in a member", accepted_loss=180, copy_seconds=5)
    ),
    "larger volumes": History(["expand", "wait 20", "lose_site"], Shape(copy_seconds=10, fencing=True, replicas=2)),
    "a larger shared claim": History(
        ["expand", "wait 20", "lose_site"], Shape(web="anywhere", files="1Gi", shares_files=True)
    ),
    "the first backup after going back does not replace a later copy": History(
        ["wait 60", "go_back 30 all", "wait 10", "go_back 30 all", "lose_site"], WARM_OPERATED
    ),
    "a program's claim comes back after a deletion": History(
        ["undo_deletion namespace 20", "isolate_site bucket"], replace(NOTEBOOK, copy_seconds=5)
    ),
    "a program's claim goes back in time": History(["go_back 10 all", "lose_site"], NOTEBOOK),
    "a lost volume is restored as advised after a restore of the store": History(
        ["restore_store restore 30", "lose_volume", "wait 10", "repair"], SMALL
    ),
    "a lost site returns just after the store has gone back to before its failover": History(
        ["power_loss owner 40", "restore_store restore 38", "repair"],
        Shape(copy_seconds=10, fencing=True, is_quick=True, schedule="@every 15s", names_cluster=True, nodes=1),
        seed=1,
    ),
    "a claim beside an operator is not created empty during a restore": History(
        ["go_back 10 all", "wait 45", "undo_deletion workloads 20", "lose_site"], BESIDE_OPERATOR
    ),
    "a claim beside an operator begins empty after a reinstall": History(
        ["reinstall delete 10", "calm"], replace(BESIDE_OPERATOR, deployed="in a member", nodes=1)
    ),
    "the last backup has the claim of a StatefulSet next to an operator": History(
        ["wait 5", "switch_over", "repair"], replace(BESIDE_OPERATOR, web="", files="")
    ),
    "maintenance moves the application as soon as its deletion is undone": History(
        ["windows", "undo_deletion workloads 70", "wait 63", "repair"],
        replace(SMALL, has_probes=True, copy_seconds=10, fencing=True, is_quick=True),
        seed=1641806,
    ),
    "a small standby has room for only one replica of the front end": History(
        ["crowd_standby 3", "wait 39", "lose_site"],
        Shape(has_operator=True, web="anywhere", files="1Gi", shares_files=True, cpus=2, deployed="after"),
    ),
    "a restore places the volumes although not all replicas and Jobs fit": History(
        ["crowd_standby 5", "wait 40", "lose_site"],
        Shape(cache="apart", web="near", files="1Gi", shares_files=True, has_cron_job=True, cpus=2, nodes=3),
    ),
    "a failover brings the claim that a scale-down has left": History(
        ["scale keep", "wait 60", "lose_site"], Shape(replicas=2, schedule="@every 15s")
    ),
    "the override of a database with followers is deleted before the database": History(
        ["undo_deletion application 70", "wait 21", "go_back 70 data-db-0", "wait 36", "lose_node cache"],
        Shape(
            when_scaled="Delete",
            cache="apart",
            web="apart",
            has_cron_job=True,
            cpus=2,
            has_probes=True,
            max_age=150,
            is_replicated=True,
            schedule="@every 15s",
            retention=2,
            nodes=3,
        ),
        seed=19059719,
    ),
    "the prediction names a claim that was left on a dead node": History(
        [
            "flaky_bucket",
            "wait 6",
            "kill_claim_node replica lasting",
            "wait 15",
            "kill_claim_node replica 60",
            "wait 6",
            "lose_node web",
        ],
        Shape(
            has_log=True,
            cache="anywhere",
            web="apart",
            files="1Gi",
            shares_files=True,
            has_cloned_files=True,
            has_notebook=True,
            lacks_labels=True,
            replicated_claims="all",
            has_probes=True,
            deployed="before",
            accepted_loss=180,
            copy_seconds=5,
            nodes=3,
        ),
        seed=19059605,
    ),
    "one of two replicas is no majority": History(
        ["slow_bucket 100 4", "wait 3", "reboot data-db-1 70", "calm"],
        Shape(replicas=2, is_spread=True, deployed="in a member", copy_seconds=5),
    ),
    "retention forgets the origin from before an undone deletion": History(
        ["undo_deletion policy 3", "wait 2", "scale", "wait 55", "limit_history", "lose_site"],
        Shape(when_scaled="Delete", web="anywhere", files="1Gi", has_cron_job=True, fencing=True),
    ),
    "a front end that starts first leaves the node of the restored volume": History(
        ["cordon any lasting", "wait 36", "lose_bucket_and_site 70"],
        Shape(
            has_replaced_volume=True,
            when_scaled="Delete",
            is_spread=True,
            cache="apart",
            web="apart",
            lacks_labels=True,
            cpus=2,
            has_journal=True,
            is_replicated=True,
            schedule="@every 1h",
            names_cluster=True,
            nodes=3,
        ),
        seed=1020113,
    ),
    "a backup that is seconds newer does not send the application past its warm standby": History(
        ["lose_site"],
        Shape(
            when_scaled="Delete",
            is_spread=True,
            cache="apart",
            web="apart",
            files="1Gi",
            shares_files=True,
            has_cron_job=True,
            lacks_labels=True,
            copy_seconds=20,
            schedule="@every 15s",
            nodes=3,
            has_north=True,
        ),
        seed=1020414,
    ),
}


@pytest.mark.parametrize("name", HISTORIES)
def test_a_history_holds_all_properties(name):
    run_history(HISTORIES[name])


def told(lines, shape):
    return "\n".join(run_history(History(lines, shape)))


def test_a_move_that_waits_for_a_node_does_not_delay_the_failover_of_its_source():
    assert "failed over from east" in told(["move third 1000", "wait 13", "lose_site"], TOO_LARGE)


def test_a_pool_that_is_too_small_protects_nothing_and_its_failover_names_the_pod_that_does_not_fit():
    story = told(["leave west no lasting", "wait 30", "lose_site"], TOO_LARGE)
    assert "$ federate status: AtRisk" in story
    assert "standby north has no room for the application, even with its pools at their maximum" in story
    assert "in standby north, Pod db-0 cannot be scheduled" in story


def test_an_application_whose_object_was_deleted_survives_its_site():
    story = told(["switch_over", "wait 40", "delete_application", "wait 5", "lose_site"], Shape(copy_seconds=10))
    assert "protectedapplication` failed" not in story


def test_a_replica_that_first_copies_an_emptied_primary_is_not_promoted():
    shape = Shape(is_spread=True, has_cron_job=True, is_replicated=True, fencing=True, has_probes=True)
    assert "restored backup" in told(["lose_volume", "wait 40", "lose_site"], shape)


def test_the_last_backup_of_a_stopped_operator_still_places_its_pods():
    with mock.patch.object(placing, "find_layout", wraps=placing.find_layout) as find_layout:
        story = told(["wait 20", "lose_node cache"], replace(OPERATED, cache="apart", nodes=3))
    assert "is taking a last backup" in story
    assert {name_of(pod) for pod in find_layout.call_args.args[2]} == {"cache-0", "db-0"}


def test_a_chart_with_the_new_key_is_upgraded_after_the_old_one_was_revoked():
    lines = ["wait 20", "replace_key", "wait 90", "scale", "wait 30", "lose_site"]
    assert "is revoked" in told(lines, Shape(fencing=True))


@pytest.mark.parametrize(
    "shape",
    [Shape(when_scaled="Delete", schedule=DAILY, copy_seconds=30), replace(OPERATED, schedule=DAILY, copy_seconds=20)],
    ids=["StatefulSet", "operator"],
)
def test_an_application_goes_back_to_before_a_scale_up(shape):
    assert "data-db-1-before-" in told(["scale", "go_back 10 all", "go_back 30 all", "lose_site"], shape)


def test_a_restore_of_one_claim_names_the_later_claim_of_its_operator_that_it_sets_aside():
    shape = replace(OPERATED, web="anywhere", files="1Gi", schedule="@every 5m")
    story = told(["wait 20", "scale", "wait 10", "go_back 20 data-db-0", "lose_site"], shape)
    assert "began empty: data-db-1" in story
    assert "--claim data-db-0 --claim data-db-1" in story


def test_a_restore_of_one_claim_does_not_call_a_lost_claim_whole():
    lines = ["replace_claim east data-db-1 nothing", "wait 8", "go_back 3 data-db-0", "wait 20", "repair"]
    story = told(lines, Shape(replicas=2, schedule=DAILY, copy_seconds=30))
    assert any(
        "no other claim was set back" in line and "lost their data: data-db-1" in line for line in story.split("\n")
    )


@pytest.mark.parametrize("disaster", ["lose_site", "isolate_site no"])
def test_a_site_that_is_lost_just_after_a_canceled_failover_fails_over(disaster, monkeypatch):
    """The first failover has revoked the term, and the site has not reported the next one."""
    report = MemberLink._report_fences

    async def report_until_replaced(link):
        if link._name != "east" or not replaced.called:
            await report(link)

    monkeypatch.setattr(MemberLink, "_report_fences", report_until_replaced)
    with mock.patch.object(LeaseState, "replace_term", autospec=True, side_effect=LeaseState.replace_term) as replaced:
        told(["power_loss east 25", "wait 35", disaster], WARM_OPERATED)
    assert replaced.called


def test_a_deletion_is_undone_once_a_turn_has_moved_the_rest_of_the_application_back():
    shape = replace(SMALL, copy_seconds=10, fencing=True, is_quick=True)
    lines = ["windows east", "add_workload", "wait 6", "undo_deletion claim 70", "repair"]
    assert "move it back first" in "\n".join(run_history(History(lines, shape, seed=6661195)))


def test_a_restore_whose_backup_expires_while_the_application_stops_replaces_no_claim():
    shape = replace(SMALL, copy_seconds=10, fencing=True, is_quick=True)
    lines = ["windows", "add_workload", "wait 4", "limit_history", "wait 62", f"go_back 10 {CLAIM}", "wait 20"]
    story = "\n".join(run_history(History([*lines, "repair"], shape, seed=6974081)))
    assert "failed: the repository has no backup" in story
    assert "(Failover)" not in story
