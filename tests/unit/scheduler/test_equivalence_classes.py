"""
The equivalence cache is only an optimization.

Over random histories of Nodes and Pods, the scheduler's choices, messages and victims match those of an uncached
reference implementation.
"""

import random

import pytest

from cluster.scheduler import cluster_state, equivalence
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle, Unschedulable, fit_message
from cluster.scheduler.plugins.default_selector import DefaultSelectors
from cluster.scheduler.plugins.filters import Rejection
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.preemption import Preemption
from tests.unit.scheduler.plain_scheduler import Plain

ZONE, RACK, HOST = "topology.kubernetes.io/zone", "rack", "kubernetes.io/hostname"
APPS = ("a", "b", "c")


def node(rng: random.Random, number: int) -> dict:
    name = f"n{number}"
    labels = {HOST: name, ZONE: rng.choice(["z1", "z2", "z3"]), RACK: f"r{number % 7}", "disk": rng.choice("sh")}
    for key in (ZONE, RACK):
        if rng.random() < 0.1:
            del labels[key]
    effect = rng.choice([None, None, None, None, "NoSchedule", "PreferNoSchedule"])
    return {
        "metadata": {"name": name, "labels": labels},
        "spec": {"taints": [{"key": "k", "effect": effect}] if effect else [], "unschedulable": rng.random() < 0.05},
        "status": {"allocatable": {"cpu": str(rng.choice([1, 2, 4])), "memory": "8Gi", "pods": "10"}},
    }


def rules(rng: random.Random) -> dict:
    def selector():
        return {"matchLabels": {"app": rng.choice(APPS)}}

    def term():
        return {"topologyKey": rng.choice([ZONE, RACK, HOST]), "labelSelector": selector()}

    kind = rng.choice(["none", "none", "near", "apart", "rather near", "rather apart", "spread", "soft spread", "disk"])
    required, preferred = (f"{k}DuringSchedulingIgnoredDuringExecution" for k in ("required", "preferred"))
    weighted = [{"weight": rng.choice([1, 50]), "podAffinityTerm": term()}]
    constraint = {
        "maxSkew": rng.choice([1, 2]),
        "topologyKey": rng.choice([ZONE, RACK, HOST]),
        "labelSelector": selector(),
        "whenUnsatisfiable": "DoNotSchedule" if kind == "spread" else "ScheduleAnyway",
        "nodeTaintsPolicy": rng.choice(["Honor", "Ignore"]),
        "minDomains": rng.choice([1, 3]) if kind == "spread" else None,
    }
    return {
        "none": {},
        "near": {"affinity": {"podAffinity": {required: [term()]}}},
        "apart": {"affinity": {"podAntiAffinity": {required: [term()]}}},
        "rather near": {"affinity": {"podAffinity": {preferred: weighted}}},
        "rather apart": {"affinity": {"podAntiAffinity": {preferred: weighted}}},
        "spread": {"topologySpreadConstraints": [constraint], "nodeSelector": rng.choice([{}, {"disk": "s"}])},
        "soft spread": {"topologySpreadConstraints": [constraint, {**constraint, "topologyKey": HOST}]},
        "disk": {"nodeSelector": {"disk": "s"}},
    }[kind]


def pod(number: int, template: dict, app: str) -> PodInfo:
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": True}
    metadata = {"name": f"p{number}", "namespace": "d", "uid": str(number), "labels": {"app": app}}
    return PodInfo.of({"metadata": {**metadata, "ownerReferences": [owner]}, "spec": template})


def template(rng: random.Random) -> dict:
    container = {"name": "c", "resources": {"requests": {"cpu": rng.choice(["100m", "500m", "1"])}}}
    return {"containers": [container], "priority": rng.choice([0, 0, 5, 10]), **rules(rng)}


@pytest.mark.parametrize("seed", range(12))
def test_cached_scheduler_matches_the_reference(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_state, "SMALL_DOMAIN", seed % 4)
    sees_all = seed % 3 > 0
    monkeypatch.setattr(equivalence, "MIN_NODES_TO_FIND", 100 if sees_all else 2)
    rng = random.Random(seed)
    state, selectors = ClusterState(), DefaultSelectors()
    for app in APPS[:2]:
        owner = {"metadata": {"name": app, "namespace": "d"}, "spec": {"selector": {"matchLabels": {"app": app}}}}
        selectors.set_owner("ReplicaSet", owner)
    for number in range(16):
        state.set_node(node(rng, number))
    cycle, plain = Cycle(state, selectors=selectors, rng=rng), Plain(state, selectors)
    templates = [(template(rng), rng.choice(APPS)) for _ in range(10)]
    placed: list[PodInfo] = []
    outcomes = set()
    for step in range(160):
        candidate = pod(step, *rng.choice(templates))
        totals = plain.totals(candidate)
        chosen, message = _choose(cycle, candidate)
        if message:
            assert not totals
            assert message == _message(plain, state, candidate)
            outcomes.add(_check_preemption(plain, state, cycle, candidate))
        else:
            assert chosen in totals
            assert totals[chosen] == max(totals.values()) or not sees_all, (step, candidate.pod["spec"], chosen, totals)
            state.assume(candidate, chosen)
            placed.append(candidate)
            outcomes.add("placed")
        _apply_random_change(rng, state, placed, step)
    assert "placed" in outcomes


def _choose(cycle: Cycle, candidate: PodInfo) -> tuple[str, str]:
    try:
        return cycle.choose(candidate), ""
    except Unschedulable as why:
        return "", str(why)


def _message(plain: Plain, state: ClusterState, candidate: PodInfo) -> str:
    refusals = {Rejection(name, plain.reasons(candidate, info), False): 1 for name, info in state.ready.items()}
    return fit_message(len(refusals), refusals)


def _check_preemption(plain: Plain, state: ClusterState, cycle: Cycle, candidate: PodInfo) -> str:
    """Check that the Pod fits once the victims are removed, and that no victim could have been spared."""
    plan = cycle.preempt(candidate, ())
    if not isinstance(plan, Preemption):
        for info in state.ready.values():
            lesser = frozenset(uid for uid, other in info.pods.items() if other.priority < candidate.priority)
            fits = bool(lesser) and not plain.reasons(candidate, info, lesser)
            rejected = cycle._class_of(candidate).refusal_of(info.name)
            assert not fits or rejected is None or rejected.final, (info.name, plan)
        return "no victims"
    info, victims = state.ready[plan.node_name], frozenset(victim.uid for victim in plan.victims)
    assert all(victim.priority < candidate.priority for victim in plan.victims)
    assert plain.reasons(candidate, info, victims) == ()
    assert all(plain.reasons(candidate, info, victims - {uid}) for uid in victims)
    return "evicted"


def _apply_random_change(rng: random.Random, state: ClusterState, placed: list[PodInfo], step: int) -> None:
    if placed and rng.random() < 0.5:
        state.remove_pod(placed.pop(rng.randrange(len(placed))).uid)
    if placed and rng.random() < 0.1:
        leaving = placed[rng.randrange(len(placed))]
        metadata = {**leaving.pod["metadata"], "deletionTimestamp": "2026-01-01T00:00:00Z"}
        spec = {**leaving.pod["spec"], "nodeName": state._node_of_pod[leaving.uid]}
        state.set_pod(PodInfo.of({"metadata": metadata, "spec": spec}))
    if step % 9 == 0:
        state.set_node(node(rng, rng.randrange(18)))
    if step % 30 == 29:
        state.remove_node(f"n{rng.randrange(18)}")
