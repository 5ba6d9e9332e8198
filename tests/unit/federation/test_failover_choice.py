"""Where an application continues from, what a failover waits for, and what the status and the messages say."""

import ast
import datetime as dt
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.data.backups.history.continuity import Break
from cluster.data.standbys.record import StandbyCopy
from cluster.machinery.objects import Key
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem
from federation.api.records.operation import Operation, Result, Spec, Stage, Status, Type
from federation.api.records.orders import Order
from federation.api.records.reasons import Reason
from federation.api.records.state import (
    DataState,
    DeadNode,
    DrillReport,
    Kind,
    LockOwner,
    Place,
    Replica,
    ReportedBackup,
    Restored,
    RestoreReport,
    Standby,
    Unmerged,
)
from federation.applications.controller.decision import decide
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.gate import Replacement, replacement_by
from federation.applications.decisions.heartbeats import Heartbeats
from federation.applications.decisions.places import Findings, places
from federation.applications.decisions.situation import Checks, Known, Readiness, ReplicaReading, Situation
from federation.applications.decisions.transitions import next_state
from federation.applications.inventory.source import Pods, Source
from federation.applications.operations.decider import Decider
from federation.applications.operations.losses import restored_from_backup
from federation.applications.operations.table import DONE, Event
from federation.applications.status.losses import describe_restore, describe_unmerged
from federation.applications.status.summary import data_summary
from federation.applications.status.text import brief_status, detailed_status
from federation.placement.policies import Objectives, WarmStandby
from federation.placement.volumes.patterns import declared_by
from federation.problems.find import Observed, find_problems
from tests.federations.templates import stateful_set

NOW, DAY = dt.datetime(2027, 1, 2, 12, tzinfo=dt.UTC), 86400
CLAIMS = {"data-db-0": "first", "data-db-1": "second"}


def ago(seconds):
    return format_time(NOW - dt.timedelta(seconds=seconds))


BACKUP = ReportedBackup("nightly", ago(DAY), tuple(CLAIMS), "east-1", 7, contents=CLAIMS)
COLD = DataState("east", "east-1", 1, 1, claims=("data-db-*",), backup=BACKUP, backup_time=BACKUP.time)
WARM = replace(COLD, standby=Standby("east-1", "west", ago(90), contents=CLAIMS))
DEAD = DeadNode("east-2", ago(35), ("data-db-0",), ("StatefulSet db",))
STUCK = Pods("StatefulSet db", "StatefulSet db", 1, 0, "Pod db-0 is on node east-2, which is not ready", True)


def situation(state, *lost, source=None, standbys=None, **changes):
    healthy = [name for name in ("east", "west") if name not in lost]
    spec = {"repository": {"url": "s3:bucket", "secretName": "repository"}}
    checks = Checks(None if lost else source or Source(origin="east-1"), standbys=standbys or {"west": None})
    facts = {"key": Key("shop", "db"), "now": NOW, "schedule": {"metadata": {"name": "db"}, "spec": spec}}
    facts |= dict.fromkeys(("candidates", "healthy", "reachable", "with_nodes"), healthy)
    facts |= {"selected": ["east", "west"], "preferred": ["east"], "lost": lost, "silent": lost, "checks": checks}
    facts |= {"claims": state.claims, "declared": declared_by([stateful_set("db", 2)], [])}
    facts |= {"workloads": [Readiness("StatefulSet db", 2, 2, has_claims=True)]}
    facts |= {"warm_standby": state.standby and WarmStandby(5, None)}
    return Situation(**facts | changes)


def operation(kind=Type.FAILOVER, status=None, **spec):
    status = status or Status(Stage.RESTORING, start_time=ago(5), last_contact=ago(35), order=Order(("db",)))
    return Operation(Key("shop", "op"), "uid", Spec(kind, "db", ("east-1",), **spec), status)


def decider(state, *lost, op=None, findings=None, **changes):
    findings = findings or Findings(standbys={"east": None, "west": None})
    held = replace(state, operation=LockOwner("op", "uid"))
    return Decider(op or operation(), held, situation(state, *lost, **changes), findings)


def decided(state, facts):
    return decide([Known(state, facts)]).states[0]


def requests_for(state, facts):
    return decide([Known(state, facts)]).requests


def status(state, *lost, **changes):
    return data_summary(Key("shop", "db"), decided(state, situation(state, *lost, **changes)), NOW)


def problems(state, **changes):
    found = find_problems(
        Observed([], [], [], [], (), {Key("shop", "db"): decided(state, situation(state, **changes))}), NOW
    )
    return {problem.reason: problem for problem in found}


def reported(kind, reason):
    return {"conditions": [{"type": kind, "status": "False", "reason": reason, "message": "why"}]}


def scheduled(**spec):
    return {
        "metadata": {"name": "db"},
        "spec": {"repository": {"url": "s3:bucket", "secretName": "repository"}, **spec},
    }


def checked(problem=None, **results):
    return Checks(Source(origin="east-1"), standbys={"west": problem}, **results)


@pytest.mark.parametrize(
    ("is_warm", "facts", "holds"),
    [
        (False, {"status": reported("Consistent", "FilesChanged")}, ["BackupInconsistent"]),
        (True, {"status": reported("Consistent", "FilesChanged")}, []),
        (False, {"status": reported("Consistent", "FilesChanged"), "schedule": scheduled(consistency="Live")}, []),
        (
            False,
            {"status": reported("Consistent", "HookFailed"), "schedule": scheduled(consistency="Live")},
            ["BackupInconsistent"],
        ),
        (False, {"status": {"consistency": "Live"}}, ["BackupInconsistent"]),
        (True, {"status": reported("Complete", "Incomplete")}, []),
        (
            True,
            {"status": reported("Complete", "Incomplete"), "schedule": scheduled(savedObjects=["Secret"])},
            ["ObjectsNotRead"],
        ),
        (True, {"checks": checked(images=Problem("ImageNotPulled", "why"))}, ["ImageNotPulled"]),
        (True, {"checks": checked(Problem("RepositoryNotChecked", "why"))}, ["StandbyNotChecked"]),
        (True, {"source": Source(origin="east-1", error="why")}, ["ClaimsNotChecked"]),
    ],
)
def test_a_doubt_about_the_chosen_place_ends_the_promise_and_holds_no_failover(is_warm, facts, holds):
    state = WARM if is_warm else replace(WARM, standby=None)
    shown = status(state, **facts)
    assert [hold["reason"] for hold in shown["holds"]] == holds
    assert shown["prediction"]["source"] == ("Copy" if is_warm else "Backup")


def test_a_failed_drill_counts_if_a_failover_would_choose_that_standby():
    def holds(failed):
        drills = {name: DrillReport(name, time=ago(9), error="why" * (name == failed)) for name in ("west", "north")}
        facts = {"selected": ["east", *drills], "schedule": scheduled(drill={"schedule": "@weekly"})}
        return [hold["reason"] for hold in status(WARM, checks=checked(drills=drills), **facts)["holds"]]

    assert (holds("west"), holds("north")) == (["DrillFailed"], [])


def test_protected_states_the_place_and_the_loss():
    shown = status(WARM)
    assert (shown["state"], [place["source"] for place in shown["places"]]) == ("Protected", ["Copy", "Backup"])
    assert list(brief_status(shown, NOW)) == [
        "if east or one of its nodes is lost, the application continues from the copy in west, "
        f"and loses the writes after {ago(90)}"
    ]
    unusable = replace(WARM, standby=replace(WARM.standby, obstacle="node west-1 takes no Pods"))
    assert status(unusable)["prediction"]["since"] == BACKUP.time


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"standbys": {"north": None}}, "StandbyNotChecked"),
        ({"standbys": {"west": Problem(Reason.CANNOT_SCHEDULE, "the Pods must not share a node")}}, "CannotSchedule"),
        ({"workloads": [Readiness("Deployment web", 2, 0)]}, "ApplicationDown"),
        ({"source": Source(origin="east-1", dead_nodes=(DEAD,), pods=(STUCK,))}, "NodeLost"),
        (
            {"source": Source(origin="east-1", restoring=("data-db-0",), lost=("data-db-0",), intact=("x",))},
            "ClaimsRestoring",
        ),
    ],
)
def test_protected_is_not_said_of_an_application_that_is_down_or_could_not_start(changes, reason):
    shown = status(WARM, **changes)
    assert (shown["state"], shown["holds"][0]["reason"]) == ("AtRisk", reason)
    assert len(list(brief_status(shown, NOW))) <= 3 < len(detailed_status(shown))


def test_outage_is_critical_and_lasts_through_an_operation():
    source, failing = Source(origin="east-1", dead_nodes=(DEAD,), pods=(STUCK,)), {"type": "Ready", "status": "False"}
    for operations in ([], [operation()]):
        found = problems(COLD, source=source, operations=operations, status={"conditions": [failing]})
        assert (found["ApplicationDown"].severity, "BackupFailed" in found) == ("critical", True)
        assert STUCK.why in found["ApplicationDown"].message
    assert problems(COLD, source=source)["FailoverWaits"].command == "federate data restore db -n shop"


def test_message_says_that_the_application_runs_only_when_it_does():
    state = replace(COLD, restored=Restored("nightly", BACKUP.time, 5, "north", ago(5)))
    assert "runs in east" in problems(state)["Failover"].message
    assert "runs in" not in problems(state, workloads=[Readiness("StatefulSet db", 1, 0)])["Failover"].message


@pytest.mark.parametrize(("seconds", "is_requested"), [(29, False), (30, True)])
def test_dead_node_is_tolerated_like_a_lost_site(seconds, is_requested):
    state = replace(WARM, dead_nodes=(replace(DEAD, since=ago(seconds)),))
    facts = situation(state, source=Source(origin="east-1", dead_nodes=(DEAD,)))
    assert bool(requests_for(state, facts)) == is_requested
    assert next_state(state, situation(state)).dead_nodes == ()


def test_without_a_fresh_copy_a_failover_waits_ten_minutes_for_the_node_but_a_person_need_not():
    cold, warm = (replace(state, dead_nodes=(DEAD,)) for state in (COLD, WARM))
    wait = decider(cold).before_restoring()
    assert (wait.reason, wait.until, wait.command) == ("NodeLost", ago(35 - 600), "federate data restore db -n shop")
    assert decider(cold, now=parse_time(wait.until)).before_restoring() == DONE
    assert decider(cold, op=operation(Type.RESTORE)).before_restoring() == DONE
    fresh = decider(warm, findings=Findings(standbys={"west": None}))
    assert fresh.targets() == ["west"]
    assert decider(warm, evidence=Evidence(maintenance="it reboots")).before_restoring().reason == "Maintenance"


def test_after_a_dead_node_the_place_with_the_newest_files_of_its_claims_comes_first():
    standby = replace(WARM.standby, time=ago(5), earlier={"data-db-0": ago(120)})
    state = replace(WARM, standby=standby, backup_time=ago(100), claim_nodes=dict.fromkeys(CLAIMS, "east-1"))
    for dead_nodes, source in (((), Kind.COPY), ((DEAD,), Kind.BACKUP)):
        assert places(replace(state, dead_nodes=dead_nodes), situation(state), ["west"])[0].source == source


def test_fallback_that_loses_more_waits_for_the_better_place_and_says_until_when():
    findings = Findings(standbys={"west": None})
    wait = decider(WARM, "east", findings=findings).choose()  # the copy cannot be read
    assert (wait.reason, wait.until) == ("LosesMore", ago(-600))
    assert wait.command == "federate data restore db -n shop --backup nightly"
    findings.waiting_since = NOW
    assert decider(WARM, "east", findings=findings, now=parse_time(wait.until)).choose().source == Kind.BACKUP
    assert decider(WARM, "east", op=operation(Type.RESTORE, force=True)).choose().source == Kind.BACKUP


def test_replica_whose_claim_was_replaced_is_not_promoted():
    replica = Replica("west", "east-1", "east", True, False, True, ago(40), contents={"data-db-0": "replica"})
    state = replace(COLD, replicated=COLD.claims, replicas=(replica,))
    choosing = decider(state, "east")
    assert choosing.choose().source == Kind.REPLICA
    reading = ReplicaReading(origin="east-1", contents={"data-db-0": "empty"})
    choosing.situation.checks.replicas["west"] = reading
    assert choosing.expected().source == Kind.BACKUP
    for seconds, lost, is_fresh in ((0, (), False), (60, ("east",), False), (60, (), True)):
        now = NOW + dt.timedelta(seconds=seconds)
        facts = situation(state, *lost, now=now, replicated=state.claims, lagging={"west": ""})
        facts.checks.replicas["west"] = reading
        facts.checks.source = Source(origin="east-1", fresh_replicas=frozenset({"west"}))
        state = next_state(state, facts)
        assert bool(state.replicas[0].fresh_time) == is_fresh


@pytest.mark.parametrize(
    ("was_fresh", "reading", "fresh_time"),
    [
        (False, {"fresh_replicas": {"west"}}, ago(0)),
        (False, {}, ago(10)),
        (False, {"lost": ("data-db-0",)}, ""),
        (False, {"fresh_replicas": {"west"}, "lost": ("data-db-0",), "intact": ("data-db-1",)}, ago(0)),
        (True, {"lost": ("data-db-0",)}, ago(10)),
    ],
    ids=["intact", "not read since", "emptied", "a peer is left", "its probe is late"],
)
def test_a_replica_that_catches_up_counts_only_if_its_primary_has_the_data(was_fresh, reading, fresh_time):
    replica = Replica("west", "east-1", "east", is_running=True, is_fresh=was_fresh, fresh_time=ago(10))
    state = replace(COLD, replicated=COLD.claims, replicas=(replica,))
    facts = situation(state, replicated=state.claims, lagging={"west": ""})
    facts.checks.source = Source(origin="east-1", **reading)
    assert next_state(state, facts).replicas[0].fresh_time == fresh_time


def test_lease_is_revoked_only_after_the_choice_is_ready():
    assert replacement_by(operation(), "east") is Replacement.CONSIDERED
    assert replacement_by(operation(Type.RESTORE), "east") is Replacement.NONE
    assert replacement_by(operation(status=Status(Stage.RESTORING, is_decided=True)), "east") is Replacement.AUTOMATIC
    assert not decider(COLD, "east", evidence=Evidence(cannot_fence="a node is outdated")).may_revoke


@pytest.mark.parametrize(
    ("ready", "wanted", "shows_group_down"),
    [(1, 2, True), (0, 2, False), (2, 0, False)],
    ids=["ready", "never started", "scaled to zero since the last reading"],
)
def test_a_lost_lease_speaks_for_a_group_only_if_pods_would_have_renewed_it(ready, wanted, shows_group_down):
    reading = Source(origin="east-1", pods=(Pods("StatefulSet db", "StatefulSet db", 2, ready, "", True),))
    state = next_state(COLD, situation(COLD, source=reading))
    decided = operation(status=Status(Stage.RESTORING, is_decided=True))
    part = decider(state, "east", op=decided, has_fencing=True, workloads=[Readiness("StatefulSet db", wanted, 0)])
    assert (part.has_lost_lease, part.shows_group_down) == (True, shows_group_down)


def test_wait_for_the_lease_says_when_it_ends_and_recommends_nothing():
    hold = decider(COLD, "east", evidence=Evidence(not_fenced="it runs", fenced_at=ago(-20))).gate(switching=True)
    shown = status(COLD, "east", operations=[operation(status=Status(holds=(hold,), order=Order(("db",))))])
    assert (shown["state"], next(brief_status(shown, NOW))) == ("Recovering", f"it runs; this wait ends at {ago(-20)}")


def test_nothing_is_stopped_for_a_cluster_that_could_not_start_the_application():
    findings = Findings(standbys={"west": Problem(Reason.CANNOT_SCHEDULE, "it has one node")})
    request = operation(Type.RESTORE, target="west")
    assert decider(COLD, op=request, findings=findings).before_restoring().event == Event.FAILED
    assert decider(COLD, op=request).before_restoring() == Place(Kind.SOURCE, "west")


def test_lost_claim_comes_from_a_copy_that_is_only_seconds_newer_in_the_wanted_cluster():
    state, source = (
        replace(WARM, backup_time=ago(95)),
        Source(origin="east-1", lost=("data-db-1",), intact=("data-db-0",)),
    )
    for target, uses_copy in (("west", True), ("east", False)):
        assert (
            decider(state, op=operation(Type.RESTORE, target=target), source=source).before_restoring().uses_copy
            == uses_copy
        )


def test_lost_claim_comes_from_the_copy_if_that_is_newer_and_its_loss_is_stated():
    source = Source(origin="east-1", lost=("data-db-1",), intact=("data-db-0",))
    place = decider(WARM, op=operation(Type.RESTORE), source=source).before_restoring()
    assert place == Place(Kind.SOURCE, "west", earlier={"data-db-1": ago(90)}, uses_copy=True)
    assert (
        decider(WARM, op=operation(Type.RESTORE, target="east"), source=source).before_restoring().event == Event.FAILED
    )

    place = decider(COLD, op=operation(Type.RESTORE), source=source).before_restoring()
    stopped = Status(start_time=ago(9), choice=place, target="east", is_source_stopped=True, final_backup="last")
    last = replace(BACKUP, name="last", time=ago(1), earlier={"data-db-1": BACKUP.time})
    text = describe_restore(
        restored_from_backup(decider(COLD, op=operation(Type.RESTORE, stopped)), RestoreReport(""), last)
    )
    assert text.startswith("restored backup last")
    assert f"writes to data-db-1 after {BACKUP.time} may be missing" in text


@pytest.mark.parametrize(("first", "event"), [("first", Event.FAILED), ("emptied", Event.DONE)])
def test_unrelated_last_backup_is_no_consent_to_set_an_intact_claim_back(first, event):
    unrelated = replace(BACKUP, contents={"data-db-0": first, "data-db-1": "emptied"})
    assert decider(COLD, op=operation(Type.RESTORE)).after_unrelated(unrelated).event == event


@pytest.mark.parametrize(
    ("broken", "event"), [(tuple(CLAIMS), Event.DONE), (("data-db-1",), Event.FAILED), ((), Event.FAILED)]
)
def test_a_member_reports_its_broken_claims_in_a_field(broken, event):
    deciding = decider(replace(COLD, backup=None), op=operation(Type.RESTORE))
    assert deciding.after_unrelated(replace(BACKUP, broken=broken)).event == event


def test_a_copy_is_usable_again_when_its_cluster_returns_whatever_the_stored_obstacle_says():
    away = next_state(WARM, situation(WARM, "east", "west"))
    assert away.standby.obstacle

    reworded = replace(away, standby=replace(away.standby, obstacle="in other words"))
    assert next_state(reworded, situation(reworded, "east")).standby == WARM.standby


def test_warnings_name_a_workload_in_the_standby_and_guess_no_consistency():
    warnings = status(COLD, strays={"CronJob mail": ["west"]})["warnings"]
    assert [warning["reason"] for warning in warnings] == ["RunsInStandby"]


def test_claims_that_different_failovers_left_behind_have_their_own_times():
    kept = Unmerged("east", ago(900), ago(5), ("a", "a-before-1"), times={"a": ago(60), "a-before-1": ago(900)})
    assert [ago(900) in line and "a-before-1" in line for line in describe_unmerged(kept)] == [True, False]


def test_every_hold_has_a_reason_of_the_enum_and_every_reason_is_used():
    files = [
        path for path in Path(__file__).parents[3].glob("federation/applications/**/*.py") if path.stem != "reasons"
    ]
    nodes = [node for path in files for node in ast.walk(ast.parse(path.read_text()))]
    holds = [node for node in nodes if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "Problem"]
    assert holds
    assert [ast.unparse(hold) for hold in holds if isinstance(hold.args[0], ast.Constant)] == []
    used = {
        node.attr for node in nodes if isinstance(node, ast.Attribute) and getattr(node.value, "id", "") == "Reason"
    }
    assert set(Reason.__members__) <= used


@pytest.mark.parametrize(
    ("readings", "is_late", "is_dead"),
    [(range(11), False, False), (range(30), True, False), (range(31), True, True), ([*range(20), 60, 61], True, False)],
)
def test_a_node_is_dead_after_a_whole_lease_of_silence_that_the_federation_has_seen(readings, is_late, is_dead):
    heartbeats, began = Heartbeats(), parse_time("2027-01-15T08:00:00Z")
    for second in readings:
        renewals = {"silent": "0", "alive": str(second // 10)}
        leases = [{"metadata": {"name": name}, "spec": {"renewTime": time}} for name, time in renewals.items()]
        heartbeats.record(leases, second, began + dt.timedelta(seconds=second))

    silence = heartbeats.silence("origin", ["silent", "alive"])
    assert (silence.is_late, silence.dead) == (is_late, {"silent": "2027-01-15T08:00:10Z"} if is_dead else {})
    assert not heartbeats.silence("origin", ["alive"]).is_late


def standby_copy(**fields):
    taken = parse_time(ago(90))
    known = {"sequence": BACKUP.sequence, "backup_time": parse_time(BACKUP.time), "until": taken}
    empty = {"claims": {name: {} for name in CLAIMS}, "contents": {}, "volumes": {}}
    return StandbyCopy(
        **{"name": "c", "origin": "east-1", "time": taken, "source_time": taken} | known | empty | fields
    )


@pytest.mark.parametrize(
    ("backup_age", "confirmed", "request_", "source"),
    [(89, 90, "", Kind.COPY), (60, 90, "", Kind.BACKUP), (60, 63, "", Kind.COPY), (89, 90, "last", Kind.BACKUP)],
)
def test_a_backup_that_is_only_seconds_newer_than_the_copy_is_not_restored(backup_age, confirmed, request_, source):
    backup = replace(BACKUP, name="next", time=ago(backup_age), sequence=BACKUP.sequence + 1, request=request_)
    state = replace(WARM, backup=backup, backup_time=backup.time)
    findings = Findings(standbys={"west": None}, copies={"west": (standby_copy(time=parse_time(ago(confirmed))), "")})
    assert decider(state, "east", findings=findings).choose().source == source


@pytest.mark.parametrize(
    ("backup_age", "source"),
    [(92, Kind.COPY), (89, Kind.COPY), (60, Kind.BACKUP), (99, Kind.BACKUP)],
    ids=["older", "seconds-newer", "newer", "clock-set-back"],
)
def test_the_first_backup_after_going_back_is_compared_with_the_copy_by_its_time(backup_age, source):
    backup = replace(BACKUP, name="first", time=ago(backup_age), sequence=BACKUP.sequence + 40)
    state = replace(WARM, backup=backup, backup_time=backup.time)
    findings = Findings(standbys={"west": None}, copies={"west": (standby_copy(origin_time=parse_time(ago(95))), "")})
    assert decider(state, "east", findings=findings).choose().source == source


@pytest.mark.parametrize(("copy_age", "source"), [(90, Kind.BACKUP), (63, Kind.COPY)])
def test_a_confirmed_backup_is_newer_than_a_copy_that_is_no_longer_updated(copy_age, source):
    state = replace(WARM, backup=replace(BACKUP, time=ago(60)), backup_time=ago(60))
    copy = standby_copy(time=parse_time(ago(copy_age)), backup=BACKUP.name)
    findings = Findings(standbys={"west": None}, copies={"west": (copy, "")})
    assert decider(state, "east", findings=findings).choose().source == source


@pytest.mark.parametrize(("age", "until"), [(60, None), (70, ago(35 - 100)), (742, ago(35 - 600))])
def test_a_failover_waits_in_proportion_to_the_loss_beyond_the_accepted_one(age, until):
    facts = {"objectives": Objectives(60, None, 0), "members": ["east", "west"]}
    wait = decider(WARM, "east", **facts).before_exceeding_loss(age)
    assert (wait and wait.until) == until
    assert decider(WARM, "east", op=operation(Type.RESTORE), **facts).before_exceeding_loss(age) is None


@pytest.mark.parametrize("place", ["copy", "backup"])
def test_the_status_measures_the_loss_that_the_failover_would_wait_for(place):
    earlier = {"data-db-1": ago(107)}
    state = replace(WARM, standby=replace(WARM.standby, time=ago(4), earlier=earlier))
    if place == "backup":
        state = replace(COLD, backup=replace(BACKUP, time=ago(4), earlier=earlier), backup_time=ago(4))
    facts = {"objectives": Objectives(60, None, 0), "members": ["east", "west"]}
    shown = status(state, **facts)
    copy = standby_copy(time=parse_time(ago(4)), earlier={"data-db-1": parse_time(ago(107))}, backup=BACKUP.name)
    findings = Findings(standbys={"west": None}, copies={"west": (copy, "") if place == "copy" else None})
    begun = operation(status=Status(Stage.RESTORING, last_contact=ago(0)))
    failover = decider(state, "east", op=begun, findings=findings, **facts)
    assert shown["objectives"]["loss"]["measuredSeconds"] == failover.age_of(failover.choose()) == 107
    assert (shown["state"], shown["holds"][0]["reason"]) == ("AtRisk", "LossNotAccepted")


def test_a_dead_node_begins_no_failover_while_the_application_answers_and_its_later_writes_count():
    state = replace(WARM, dead_nodes=(replace(DEAD, since=ago(300)),))
    facts = {"source": Source(origin="east-1", dead_nodes=(DEAD,)), "evidence": Evidence(answers="it still answers")}
    following = next_state(state, situation(state, **facts))
    assert (requests_for(state, situation(state, **facts)), situation(following).contact(following)) == ([], ago(0))
    hold = status(state, **facts)["holds"][0]
    assert (hold["reason"], DEAD.name in hold["message"], hold["command"]) == ("ApplicationAnswers", True, "")


@pytest.mark.parametrize(("intact", "is_changed"), [(tuple(CLAIMS), False), ((), True)])
def test_a_first_backup_that_came_before_the_claims_is_no_reason_to_restore_them(intact, is_changed):
    condition = {"type": "Continuous", "status": "False", "reason": Break.MISSING, "message": "a claim is missing"}
    source = Source(origin="east-1", intact=intact)
    holds = status(replace(COLD, backup=None), source=source, status={"conditions": [condition]})["holds"]
    reasons = [hold["reason"] for hold in holds]
    assert "NoBackup" in reasons
    assert ("ClaimsChanged" in reasons) is is_changed


@pytest.mark.parametrize(("result", "is_advised"), [(Result.FAILED, True), (Result.SUCCEEDED, False)])
def test_an_application_that_has_not_started_after_a_switch_names_the_way_back(result, is_advised):
    ended = operation(Type.RESTORE, Status(result=result, source="west", target="east", switch_time=ago(900)))
    down = Source(origin="east-1", pods=(STUCK,))
    [hold] = status(WARM, source=down, ended=[ended])["holds"]
    assert hold["message"].endswith("`federate data restore db -n shop --cluster west`") == is_advised
