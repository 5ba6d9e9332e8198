"""When an application's data changes its cluster, what a restore chooses, and what the status says about it."""

import datetime as dt

import msgspec
import pytest
from msgspec.structs import replace

from cluster.data.applications.contents import Contents, Files, contents_of, contents_patch
from cluster.data.kinds import LOST
from cluster.data.safeguards import Proof, Safeguard
from cluster.machinery.objects import Key
from cluster.problems import Problem
from federation.api.records.operation import Operation, Result, Spec, Stage, Status, Type
from federation.api.records.orders import Order, Switch
from federation.api.records.requests import DATA_IN, RESTORE_IN
from federation.api.records.state import DataState, Line, LockOwner, Place, ReportedBackup, RestoreReport, Unmerged
from federation.applications.controller.decision import decide
from federation.applications.controller.prediction import predict
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.planning import local_secrets, next_following
from federation.applications.decisions.situation import Checks, Inspection, Kept, Known, Readiness, Situation
from federation.applications.decisions.stopping import as_stopped, is_stopped, without_stop
from federation.applications.decisions.transitions import next_state, recovered
from federation.applications.decisions.troubles import with_troubles
from federation.applications.inventory.source import Pods, Source, has_lost_data
from federation.applications.operations.attempts import after_failure, next_attempt
from federation.applications.operations.decider import Decider
from federation.applications.operations.losses import restored_from_backup
from federation.applications.operations.table import TABLE, Event
from federation.applications.status.summary import data_summary
from federation.applications.status.text import detailed_status
from federation.placement.kind_rules import NO_PATHS
from federation.placement.plans import Assignment
from federation.placement.record import PlacedTemplate, Record
from federation.placement.volumes.patterns import application_claims, declared_by, may_have_data, required_claims
from federation.recovery.content import comparable
from federation.upgrades.from_0_5 import pending_request
from tests.federations.templates import stateful_set
from tests.integration.federation.members import deployment

NOW, NOON = dt.datetime(2027, 1, 1, 12, 1, tzinfo=dt.UTC), "2027-01-01T12:00:00Z"
NAMES, DATABASE = ("east", "west", "north"), stateful_set("db", 1)
BACKUP = ReportedBackup("noon", NOON, ("data-db-0",), "east-1", 7)
IN_EAST = DataState("east", "east-1", 1, 1, claims=("data-db-*",), backup=BACKUP, backup_time=NOON, backup_seen=NOON)
CUSTOM = {"apiVersion": "db.example.com/v1", "kind": "Database", "metadata": {"name": "db"}, "spec": {}}


def schedule(annotations=None, **spec):
    spec = {"repository": {"url": "s3:bucket", "secretName": "repository"}, "consistency": "Hooks", **spec}
    return {"metadata": {"name": "db", "annotations": annotations or {}}, "spec": spec}


def situation(*lost, **changes):
    healthy = [name for name in NAMES if name not in lost]
    facts = {"key": Key("shop", "db"), "now": NOW, "schedule": schedule(), "selected": NAMES, "preferred": ["east"]}
    facts |= {"candidates": healthy, "healthy": healthy, "lost": lost, "silent": lost, "claims": ("data-db-*",)}
    facts |= {"declared": declared_by([DATABASE], []), "reachable": healthy}
    return Situation(**facts | {"checks": Checks(Source(origin="east-1"), standbys=dict.fromkeys(NAMES))} | changes)


def operation(kind=Type.FAILOVER, status=None, **spec):
    status = status or Status(Stage.RESTORING, start_time=NOON, last_contact="2027-01-01T12:00:20Z")
    return Operation(Key("shop", "op"), "uid", Spec(kind, "db", ("east-1",), **spec), status)


def decider(*lost, state=IN_EAST, op=None, **changes):
    return Decider(op or operation(), replace(state, operation=LockOwner("op", "uid")), situation(*lost, **changes))


def summary(state, now=NOW):
    return data_summary(Key("shop", "db"), state, now)


def decided(state, facts):
    [state], requests = decide([Known(state, facts)])
    return state, requests


def assessed(state, facts):
    return with_troubles(state, facts, *predict([Known(state, facts)]))


@pytest.mark.parametrize("kind", Type)
def test_every_stage_is_reached_and_leads_to_a_result(kind):
    rows = TABLE[kind]
    assert {Stage.PLANNING, *(to for row in rows.values() for to in row.values() if isinstance(to, Stage))} == set(rows)
    for stage in rows:
        seen, following = set(), stage
        while not isinstance(following, Result):
            assert following not in seen
            seen.add(following)
            following = rows[following][Event.DONE]


@pytest.mark.parametrize(
    ("found", "with_claims", "cluster"),
    [
        (None, (), ""),
        (Inspection(error="the bucket is down"), (), ""),
        (Inspection(backup=BACKUP), (), ""),
        (Inspection(backup=replace(BACKUP, origin="east-1-20270101000000"), is_present=True), (), "east"),
        (Inspection(backup=replace(BACKUP, origin="west-1-20270101000000"), is_present=True), (), ""),
        (Inspection(), (), "east"),
        (None, ["north"], "north"),
        (Inspection(), NAMES, ""),
    ],
)
def test_first_start_is_never_empty_while_backups_may_exist(found, with_claims, cluster):
    facts = situation(
        checks=Checks(first={"east": found} if found else {}),
        with_claims=with_claims,
        schedule=schedule({DATA_IN: "west"}),
    )
    state, requests = decided(DataState(), facts)
    assert (state.cluster, requests) == (cluster, [])
    assert cluster or found is None or "federate data" in summary(state)["message"]
    assert cluster or summary(state)["state"] == ("Blocked" if found else "Recovering"), "reading needs no person"


@pytest.mark.parametrize("key", [DATA_IN, RESTORE_IN])
def test_each_value_of_an_annotation_is_requested_once(key):
    state, requests = IN_EAST, []
    for value in ("west", "west", "north/1", "west", "", "north/1", "west/2"):
        state, asked = decided(state, situation(schedule=schedule({key: value})))
        requests += [request.cluster for request in asked]
    assert requests == ["west", "north", "west"]


def test_switch_takes_effect_once_and_not_after_a_restore_of_the_store():
    declaring = operation(
        Type.DECLARE, Status(order=Order(("db",), switch=Switch("west", Proof.STOPPED, number=1))), target="west"
    )
    facts = situation(operations=[declaring])
    state = next_state(IN_EAST, facts)
    assert (state.cluster, state.generation, state.replaces, state.unmerged[0].cluster) == ("west", 2, "east-1", "east")
    assert next_state(state, facts) == state
    outdated = replace(IN_EAST, operation=LockOwner("op", "uid", type="Declare"))
    assert next_state(recovered(outdated, {"east": 1}, NAMES, NOW), facts).cluster == "east"


@pytest.mark.parametrize(
    ("running", "held", "cluster"),
    [
        ({"east": 1}, NAMES, "east"),
        ({"west": None}, NAMES, "west"),
        ({"east": 1, "west": 2}, NAMES, "west"),
        ({"east": None, "west": 2}, ["west"], "west"),
        ({"east": None, "west": 0}, ["west"], "east"),
        ({"east": None, "west": 2}, NAMES, ""),
        ({"east": 2, "west": 2}, NAMES, ""),
    ],
)
def test_restored_store_follows_the_generations_and_does_not_guess(running, held, cluster):
    state = next_state(recovered(IN_EAST, running, held, NOW), situation(with_claims=["east"]))
    assert state.cluster == cluster
    assert not cluster or {kept.cluster for kept in state.unmerged} == {"east", *running} - {cluster}


@pytest.mark.parametrize(("writer", "generation"), [("east", 4), ("west", 1)])
def test_origin_takes_over_only_from_a_later_one_of_its_own_cluster(writer, generation):
    status = {"currentLine": {"origin": f"{writer}-5-20270101000000", "generation": 3}}
    assert next_state(IN_EAST, situation(status=status)).generation == generation


def test_restored_store_does_not_restore_an_origin_that_the_repository_has_left_behind():
    report = RestoreReport("", current_line=Line("west-2", 2, "later"))
    assert (
        restored_from_backup(decider("east"), report, BACKUP).command
        == "federate data restore db -n shop --backup later"
    )


@pytest.mark.parametrize(("intact", "is_restored"), [((), True), (("data-db-1",), False)])
def test_lost_claim_is_restored_unless_that_would_discard_an_intact_one(intact, is_restored):
    facts = situation(checks=Checks(Source(origin="east-1", lost=("data-db-0",), intact=intact)))
    state, requests = decided(IN_EAST, facts)
    assert (bool(requests), state.holds[0].reason) == (is_restored, "ClaimsChanged")


@pytest.mark.parametrize("evidence", [Evidence(answers="it answers"), Evidence(maintenance="it reboots")])
def test_only_a_person_gives_up_the_writes_of_a_site_that_may_be_alive(evidence):
    hold = decider("east", evidence=evidence).before_restoring()
    assert (hold.message, hold.command) == (evidence.answers or evidence.maintenance, ""), "a restore would lose writes"
    assert decider("east", evidence=evidence, op=operation(Type.RESTORE)).before_restoring().event == Event.DONE


@pytest.mark.parametrize("waived", [(), *((each,) for each in Safeguard), tuple(Safeguard)])
def test_a_waiver_removes_its_own_safeguard_and_no_other(waived):
    def holds(**changes):
        restoring = decider("east", op=operation(Type.RESTORE, waive=waived), **changes)
        restoring.findings.standbys.update(changes.get("checks", situation().checks).standbys)
        place = restoring.choose()
        return restoring.gate(switching=True) or (place.obstacle if isinstance(place, Place) else place)

    refused = Checks(Source(origin="east-1"), standbys=dict.fromkeys(NAMES, Problem("StandbyCannotStart", "no room")))
    found = {
        Safeguard.FENCING: holds(evidence=Evidence(not_fenced="the lease runs")),
        Safeguard.LOSS_LIMIT: holds(max_age_seconds=5),
        Safeguard.ALL_CLAIMS: holds(
            declared=declared_by([stateful_set("other", 1)], []), state=replace(IN_EAST, claims=())
        ),
        Safeguard.STANDBY_CHECKS: holds(checks=refused),
    }
    assert {safeguard for safeguard, hold in found.items() if hold is None} == found.keys() & set(waived)


def test_force_waives_everything_and_the_advice_only_what_holds():
    assert operation(Type.RESTORE, force=True).spec.waived == set(Safeguard)
    evidence = Evidence(not_fenced="the lease runs", cannot_revoke="the bucket is down")
    restoring = operation(Type.RESTORE, waive=(Safeguard.LOSS_LIMIT,))
    hold = decider("east", evidence=evidence, has_fencing=True, op=restoring).proof()
    assert hold.command == "federate data restore db -n shop --waive fencing --waive loss-limit"


@pytest.mark.parametrize(
    ("status", "changes", "proof"),
    [
        (Status(is_source_stopped=True), {}, Proof.STOPPED),
        (Status(), {"evidence": Evidence(has_lease_ended=True), "has_fencing": True}, Proof.LEASE_ENDED),
        (Status(), {"evidence": Evidence(not_fenced="the lease runs"), "has_fencing": True}, None),
        (Status(), {"evidence": Evidence(has_lease_ended=True, cannot_fence="old node"), "has_fencing": True}, None),
        (Status(), {}, Proof.WAIVED),
    ],
)
def test_a_switch_waits_for_its_proof_and_only_a_stop_leaves_no_mark(status, changes, proof):
    found = decider("east", op=operation(status=status), **changes).proof()
    assert found == proof or (proof is None and found.reason == "NotFenced")
    if proof:
        order = Order(("db",), switch=Switch("west", proof, number=1))
        state = next_state(IN_EAST, situation(operations=[operation(Type.MOVE, Status(order=order))]))
        assert (state.cluster, state.proof, bool(state.unmerged)) == ("west", proof, proof != Proof.STOPPED)


@pytest.mark.parametrize(
    ("lost", "not_fenced", "option", "is_warned"),
    [
        (["east"], "the lease runs", "--waive fencing", True),
        (["east"], "the lease runs", "--waive loss-limit", False),
        (["east"], "", "--waive fencing", False),
        ([], "the lease runs", "--waive fencing", False),
    ],
)
def test_advice_to_waive_fencing_says_when_it_could_leave_two_writers(lost, not_fenced, option, is_warned):
    hold = Problem("ClaimsNotBackedUp", "a claim is missing", situation().command("restore", option))
    blocked = operation(status=Status(Stage.RESTORING, holds=(hold,)))
    facts = situation(*lost, evidence=Evidence(not_fenced=not_fenced), operations=[blocked])
    [shown] = assessed(replace(IN_EAST, operation=LockOwner("op", "uid")), facts).holds
    assert ("before you waive fencing" in shown.message, shown.command) == (is_warned, hold.command)


def test_age_is_measured_at_the_last_contact():
    late = NOW + dt.timedelta(hours=1)
    restored = restored_from_backup(decider("east", now=late, max_age_seconds=20), RestoreReport(""), BACKUP)
    assert (restored.age_seconds, restored.lost_since, restored.time) == (20, NOON, "2027-01-01T13:01:00Z")
    assert restored_from_backup(decider("east", max_age_seconds=19), RestoreReport(""), BACKUP).reason == "BackupTooOld"


def test_clock_that_is_ahead_hides_no_loss():
    ahead = ReportedBackup("later", "2099-01-01T00:00:00Z", BACKUP.claims, "east-1", 8)
    facts = situation(status={"lastBackup": ahead.as_json()})
    state = assessed(next_state(IN_EAST, facts), facts)
    assert (summary(state)["backupAgeSeconds"], state.warnings[0].reason) == (60, "ClockAhead")
    assert next_attempt(decider("east", state=state), "west", state.backup).min_sequence == 8
    assert restored_from_backup(decider("east", state=state), RestoreReport(""), ahead).lost_since == NOON


def test_backup_without_a_claim_starts_nothing_and_missing_replicas_are_named():
    assert (
        restored_from_backup(decider("east"), RestoreReport(""), replace(BACKUP, claims=("logs",))).reason
        == "ClaimsNotBackedUp"
    )
    three = declared_by([stateful_set("db", 3)], [])
    assert restored_from_backup(decider("east", declared=three), RestoreReport(""), BACKUP).empty_claims == (
        "data-db-1",
        "data-db-2",
    )
    assert "data-db-1, data-db-2" in assessed(IN_EAST, situation(declared=three)).holds[0].message


LACKS = Problem("StandbyLacksStorageClass", "it lacks one")


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"schedule": schedule(suspend=True)}, "ScheduleSuspended"),
        ({"schedule": schedule(repository={"url": "claim:backups"})}, "LocalRepository"),
        ({"max_age_seconds": 59}, "BackupTooOld"),
        ({"checks": Checks()}, "ClaimsNotRead"),
        ({"candidates": ["east"]}, "NoStandby"),
        ({"checks": Checks(Source(origin="east-1"), standbys={"west": LACKS, "north": LACKS})}, LACKS.reason),
        ({"status": {"conditions": [{"type": "RepositoryIntact", "status": "False"}]}}, "RepositoryDamaged"),
        ({"silent": ["east"], "is_isolated": True}, "FederationIsolated"),
        ({"suspended": ["east"]}, "FailoverSuspended"),
        ({"evidence": Evidence(cannot_fence="a node is outdated")}, "CannotFence"),
    ],
)
def test_status_names_what_would_prevent_a_failover(changes, reason):
    assert summary(assessed(IN_EAST, situation()))["state"] == "Protected"
    facts = situation(**changes)
    shown = summary(assessed(next_state(IN_EAST, facts), facts))
    assert (shown["state"], shown["holds"][0]["reason"]) == ("AtRisk", reason)
    assert shown["holds"][0]["message"] in detailed_status(shown)[0]


@pytest.mark.parametrize(
    ("reading", "ready", "is_withdrawn", "reasons"),
    [
        ({}, 1, False, []),
        ({}, 0, False, ["NotChecked"]),
        ({"reported_ready": frozenset()}, 0, False, []),
        ({}, 1, True, ["NotChecked"]),
        ({"was_withdrawn": True}, 1, False, ["NotChecked"]),
    ],
    ids=["current", "later report", "earlier report", "lease is withdrawn", "lease was withdrawn"],
)
def test_ready_pods_count_only_if_they_were_read_after_what_may_have_stopped_them(
    reading, ready, is_withdrawn, reasons
):
    title = "StatefulSet db"
    pods = Pods(workload=title, owner=title, total=1, ready=1, why="", has_claims=True)
    source = Source(origin="east-1", pods=(pods,), **{"reported_ready": frozenset([title])} | reading)
    facts = situation(
        checks=Checks(source, standbys=dict.fromkeys(NAMES)),
        workloads=[Readiness(title, 1, ready)],
        evidence=Evidence(is_withdrawn=is_withdrawn),
    )
    assert [hold["reason"] for hold in summary(decided(IN_EAST, facts)[0])["holds"]] == reasons


def test_status_warns_of_live_backups_and_of_data_outside_the_first_group():
    state = assessed(IN_EAST, situation(schedule=schedule(consistency="Live"), preferred=["west"]))
    assert [warning["reason"] for warning in summary(state)["warnings"]] == ["LiveBackups", "NotPreferred"]


@pytest.mark.parametrize("is_complete", [False, True])
def test_former_cluster_is_forgotten_only_after_its_claims_were_looked_for(is_complete):
    kept = {"west": Kept(origin="east-1", claims=(), is_unused=True, is_complete=is_complete)}
    state = next_state(replace(IN_EAST, unmerged=(Unmerged("west"),)), situation(checks=Checks(kept=kept)))
    assert (state.unmerged == ()) == is_complete


def test_replaced_claim_is_lost_and_an_emptied_one_is_left_to_a_person():
    claim = {"metadata": {"name": "data-db-0", "uid": "1"}, "spec": {"volumeName": "disk"}}
    backup = replace(BACKUP, contents={"data-db-0": contents_of(claim).id})
    replaced = {**claim, "metadata": {"name": "data-db-0", "uid": "2"}}
    mark = contents_patch(claim, Contents("data-db-0", "other", files=Files()))
    emptied = {**claim, "metadata": claim["metadata"] | mark["metadata"]}
    del emptied["metadata"]["annotations"][LOST]
    reported = {"status": {"conditions": [{"reason": "ClaimEmptied"}]}}
    assert [has_lost_data(each, backup, reported) for each in (claim, emptied, replaced, None)] == [
        False,
        False,
        True,
        True,
    ]
    assert not has_lost_data(replaced, backup, {"spec": {"replaces": backup.name}})


def test_recovered_copy_that_lacks_the_last_backup_does_not_take_over():
    state, line = replace(IN_EAST, takes_over=True, backup=None), Line("west-2", 2, "later")
    status = {"currentLine": line.as_json(), "conditions": [{"type": "Continuous", "status": "False"}]}
    assert next_state(state, situation(status=status)).generation == 1
    requested = decider(state=state, op=operation(Type.RESTORE))
    report = RestoreReport("", "Failed", "NoBackup", current_line=line)
    assert after_failure(requested, next_attempt(requested, "east", None), report, None).backup == "later"


@pytest.mark.parametrize("kind", ["StatefulSet", "Job"])
def test_stop_of_a_copy_can_be_undone(kind):
    workload = {**DATABASE, "apiVersion": "batch/v1" if kind == "Job" else "apps/v1", "kind": kind}
    stopped = as_stopped(workload, NO_PATHS)
    assert (is_stopped(workload, NO_PATHS), is_stopped(stopped, NO_PATHS)) == (False, True)
    assert (without_stop(stopped)["spec"], without_stop(stopped)["metadata"]["annotations"]) == (workload["spec"], {})


def test_new_federation_states_the_loss_of_its_predecessors_restore():
    checks = Checks(Source(origin="east-1", restored_from=frozenset({"noon"})), {"west": Inspection(backup=BACKUP)})
    assert summary(next_state(IN_EAST, situation(checks=checks)))["lastRestore"]["lostSince"] == NOON


def test_recovery_adopts_no_order_of_an_operation():
    copy = {"apiVersion": "backup.hanse.io/v1alpha1", "kind": "BackupSchedule"}
    assert comparable(copy | schedule(generation=2, finalBackup="1", replaces="east-1"))["spec"] == schedule()["spec"]


def test_state_of_an_earlier_release_continues():
    restored = {"backup": "noon", "backupTime": NOON, "ageSeconds": 5, "previousCluster": "north", "time": NOON}
    drill = {"cluster": "west", "origin": "west-3", "since": NOON, "requested": True}
    stored = {"cluster": "east", "origin": "east-1", "serial": 3, "dataIn": "north", "restoreIn": "west"}
    stored |= {"restore": drill, "restored": {**restored, "previousData": "replaced-1"}}
    before = msgspec.convert(stored, DataState)
    assert (before.as_json(), "replaced-1" in summary(before)["message"]) == (stored, True)
    request = pending_request(Key("shop", "db"), stored)
    state, requests = decided(before, situation(schedule=schedule({DATA_IN: "north", RESTORE_IN: "west"})))
    assert (state.origin, state.backup.name, request.type, request.cluster) == ("east-1", "noon", "Restore", "west")
    assert requests == decided(state, situation(schedule=schedule({DATA_IN: "north"})))[1] == []


def test_every_kind_that_may_have_claims_stays_where_it_runs():
    pod = {"spec": {"containers": [{"envFrom": [{"secretRef": {"name": "password"}}]}]}}
    pod["spec"]["volumes"] = [{"persistentVolumeClaim": {"claimName": "files"}}]
    daemons = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "d"}, "spec": {"template": pod}}
    cron = {
        **daemons,
        "apiVersion": "batch/v1",
        "kind": "CronJob",
        "spec": {"jobTemplate": {"spec": {"template": pod}}},
    }
    before = Record(PlacedTemplate("apps/v1", "StatefulSet", "db"), clusters=(Assignment("west", 1),))
    for template in (DATABASE, CUSTOM, daemons, cron):
        assert may_have_data(template)
        assert "move it there with its data" in next_following(template, before, "shop", IN_EAST)
    assert next_following(deployment("web"), before, "shop", IN_EAST).cluster == "east"
    assert required_claims([daemons], []) == required_claims([cron], []) == {"files"}
    assert application_claims([DATABASE, CUSTOM], schedule(), []) == ()
    assert application_claims([DATABASE, CUSTOM], schedule(claims=["own"]), []) == ("data-db-*", "own")
    assert local_secrets([cron], schedule(), []) == ["password"]
    assert (
        local_secrets([cron], schedule(secrets=["password"]), [])
        == local_secrets([cron], schedule(), ["password"])
        == []
    )
