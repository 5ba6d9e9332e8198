"""Each StatefulSet Pod runs at most once during any move, and volumes left behind are reported."""

import datetime as dt
import random
from dataclasses import replace
from typing import Any

from msgspec import structs

from federation.api.refs import Ref
from federation.controllers.placement.decide import TransitionInput, decide
from federation.controllers.placement.paced_moves import planned_clusters
from federation.controllers.status.events import event_entries
from federation.placement.members import Member
from federation.placement.plan import plan
from federation.placement.plans import Assignment, Plan, PlanInput
from federation.placement.policies import DEFAULT_POLICY, PropagationPolicy, propagation_policy_of
from federation.placement.record import LeftVolumes, PlacedTemplate, Record, record_of, spec_of
from federation.placement.reports import Report

DB = Ref("apps", "StatefulSet", "shop", "db")
NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
THEN = "2026-01-02T03:04:05Z"
NAMES = ("east", "north", "west")
INPUT = TransitionInput(now=NOW, members=NAMES)


def template(replicas: int = 4, **spec: Any) -> dict[str, Any]:
    metadata = {"name": "db", "namespace": "shop", "uid": "u1", "generation": 1}
    content = {"replicas": replicas, "template": {"spec": {"containers": []}}, "volumeClaimTemplates": [{}], **spec}
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": content}


def part(cluster: str, start: int, replicas: int) -> Assignment:
    return Assignment(cluster, replicas, ordinal_start=start)


def runs(replicas: int) -> Report:
    return Report("Applied", "u1", status={"replicas": replicas, "readyReplicas": replicas})


def test_pods_start_in_one_cluster_after_they_stop_in_the_other() -> None:
    before = Record(PlacedTemplate.of(DB, "apps/v1", "u1", 1), clusters=(part("east", 0, 2), part("west", 2, 2)))
    wanted = Plan((part("east", 0, 4),))
    record = before

    def step(**reports: Report) -> tuple[Assignment, ...]:
        nonlocal record
        decision = decide(DB, template(), record, wanted, DEFAULT_POLICY, replace(INPUT, reports=reports))
        record = decision.record
        assert decision.again or record.move is None
        return tuple(structs.replace(assignment, why="") for assignment in record.clusters)

    assert (
        step(east=runs(2), west=runs(2)) == step(east=runs(2), west=runs(2)) == (part("east", 0, 2), part("west", 3, 1))
    )
    assert record_of({"spec": spec_of(record)}) == record
    assert (
        step(east=runs(2), west=runs(1)) == step(east=runs(2), west=runs(1)) == (part("east", 0, 3), part("west", 3, 1))
    )
    assert step(east=runs(3), west=runs(1)) == (part("east", 0, 3),)
    assert [one.cluster for one in record.tombstones] == ["west"]
    assert step(east=runs(3), west=Report("Gone", "u1")) == wanted.assignments
    assert (step(east=runs(4)), record.move) == (wanted.assignments, None)


def test_unreachable_cluster_is_not_waited_for() -> None:
    before = Record(PlacedTemplate.of(DB, "apps/v1", "u1", 1), clusters=(part("east", 0, 2), part("west", 2, 2)))
    wanted, around = Plan((part("east", 0, 4),)), replace(INPUT, reports={"east": runs(2)}, unreachable={"west"})
    found = decide(DB, template(), before, wanted, DEFAULT_POLICY, around).record
    assert found.clusters == wanted.assignments
    assert [one.cluster for one in found.evicting] == ["west"]


def test_volumes_left_behind_are_reported_until_they_are_used_again() -> None:
    before = Record(PlacedTemplate.of(DB, "apps/v1", "u1", 1), clusters=(part("east", 0, 2), part("west", 2, 2)))
    moved = decide(DB, template(), before, Plan((part("east", 0, 4),)), DEFAULT_POLICY, INPUT).record
    assert moved.left_volumes == (LeftVolumes("west", 2, 2, THEN),)
    placement = {"metadata": {"creationTimestamp": THEN}, "spec": spec_of(moved)}
    assert record_of(placement) == moved
    reported = {one.reason: one.message for one in event_entries(placement)}
    assert reported["VolumesLeft"] == (
        "west: volumes of db-2 to db-3 stay there; in other clusters these Pods start with empty ones"
    )
    home = Plan((part("east", 0, 2), part("west", 2, 2)))
    assert not decide(DB, template(), moved, home, DEFAULT_POLICY, INPUT).record.left_volumes
    fewer = decide(DB, template(2), before, Plan((part("east", 0, 2),)), DEFAULT_POLICY, INPUT).record
    assert not fewer.left_volumes  # these ordinals do not run in another cluster

    retention = {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}
    gone = decide(DB, template(**retention), before, Plan((part("east", 0, 4),)), DEFAULT_POLICY, INPUT).record
    assert gone.left_volumes == (LeftVolumes("west", 2, 2, THEN),)  # a move is not a deletion


def test_no_history_of_policies_runs_a_pod_twice() -> None:
    """
    Members apply their assignments at random times, one Pod at a time, and the policy does not change meanwhile.

    Clusters report how many Pods they run, not which ones. So the controller cannot detect a range that is cut while it
    is still growing downwards.
    """
    for seed in range(20):
        _history(random.Random(seed), seed)


def _history(chance: random.Random, seed: int) -> None:
    members = tuple(Member(name) for name in NAMES)
    total, policy = chance.randint(1, 7), DEFAULT_POLICY
    pods: dict[str, set[int]] = {name: set() for name in NAMES}
    record: Record | None = None
    reported: dict[str, Report] = {}
    for step in range(90):
        settled = sorted(one for each in pods.values() for one in each) == list(range(total))
        if step < 70 and settled:
            policy, total = _policy(chance), chance.randint(1, 7)
        held = planned_clusters(record) if record is not None else ()
        found = plan(template(total), members, policy, PlanInput(held=held))
        record = decide(DB, template(total), record, found, policy, replace(INPUT, reports=reported)).record
        for name in chance.sample(NAMES, chance.randint(1, 3)) if step < 70 else NAMES:
            _work(name, record, pods[name])
            twice = [one for one in pods[name] if any(one in pods[other] for other in NAMES if other != name)]
            assert not twice, f"history {seed}, step {step}: {pods}, told {record.clusters}"
            gone = any(one.cluster == name for one in record.tombstones) and not pods[name]
            reported[name] = Report("Gone", "u1") if gone else runs(len(pods[name]))
    assert sorted(one for each in pods.values() for one in each) == list(range(total)), f"history {seed}: {record}"


def _work(name: str, record: Record, pods: set[int]) -> None:
    """Stop or start one Pod."""
    given = next((one for one in record.clusters if one.cluster == name), None)
    if given is None and any(one.cluster == name for one in record.evicting):
        return
    start = (given.ordinal_start or 0) if given is not None else 0
    wanted = set(range(start, start + (given.replicas or 0))) if given is not None else set()
    if spare := pods - wanted:
        pods.remove(max(spare))
    elif lacking := wanted - pods:
        pods.add(min(lacking))


def _policy(chance: random.Random) -> PropagationPolicy:
    names = chance.sample(NAMES, chance.randint(1, 3))
    weights = [{"clusters": {"clusterNames": [name]}, "weight": chance.randint(1, 3)} for name in names]
    scheduling = {"weights": weights, "rebalance": chance.random() < 0.5}
    placement = {"clusterAffinity": {"clusterNames": names}, "replicaScheduling": scheduling}
    return propagation_policy_of({"metadata": {"name": "p", "namespace": "shop"}, "spec": {"placement": placement}})
