"""Benchmark placements per second over 10 and 100 clusters."""

import time

from federation.placement.members import Capacity, Member
from federation.placement.plan import Assignment, PlanInput, plan
from federation.placement.policies import AGGREGATED, CAPACITY, DEFAULT_POLICY, WEIGHTED, Division, PropagationPolicy
from tests.bench.figures import Figures

SECONDS = 1.0
BURST = 500


def measure(figures: Figures) -> None:
    for clusters in (10, 100):
        members = [
            Member(f"member-{at:03d}", region=f"region-{at % 5}", capacity=Capacity(1000, 64_000, 2**38))
            for at in range(clusters)
        ]
        for preference in (WEIGHTED, CAPACITY, AGGREGATED):
            policy = PropagationPolicy("p", "n", division=Division(preference=preference))
            rate = _rate(members, policy, PlanInput())
            figures.add(f"placements, {preference}, {clusters} clusters", rate, "1/s")
        held = PlanInput(held=tuple(Assignment(member.name, 5) for member in members))
        figures.add(f"placements, held already, {clusters} clusters", _rate(members, DEFAULT_POLICY, held), "1/s")
    _burst(figures)


def plans_by_capacity(clusters: int) -> float:
    """Return the number of capacity-based plans per second."""
    members = [Member(f"member-{at:03d}", capacity=Capacity(1000, 64_000, 2**38)) for at in range(clusters)]
    return _rate(members, PropagationPolicy("p", "n", division=Division(preference=CAPACITY)), PlanInput())


def template(number: int, replicas: int) -> dict[str, object]:
    container = {"name": "c", "image": "web:1", "resources": {"requests": {"cpu": "500m", "memory": "256Mi"}}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"namespace": "n", "name": f"web-{number}"},
        "spec": {"replicas": replicas, "template": {"spec": {"containers": [container]}}},
    }


def _rate(members: list[Member], policy: PropagationPolicy, situation: PlanInput) -> float:
    began, done = time.perf_counter(), 0
    while time.perf_counter() - began < SECONDS:
        plan(template(done, 5 * len(members)), members, policy, situation)
        done += 1
    return done / (time.perf_counter() - began)


def _burst(figures: Figures) -> None:
    """Place 500 workloads by capacity in a burst, each plan accounting for the earlier reservations."""
    limit = 40
    members = {f"member-{at}": Member(f"member-{at}", capacity=Capacity(limit, 10**9, 2**50)) for at in range(10)}
    policy = PropagationPolicy("p", "n", division=Division(preference=CAPACITY))
    replicas = dict.fromkeys(members, 0)
    began = time.perf_counter()
    for number in range(BURST):
        placement = plan(template(number, 2), members.values(), policy)
        for assignment in placement.assignments:
            replicas[assignment.cluster] += assignment.replicas or 0
            members[assignment.cluster] = members[assignment.cluster].less(assignment.replicas or 0, placement.demand)
    figures.add(f"{BURST} placements concurrently, 10 clusters with promises", time.perf_counter() - began, "s")
    figures.add("replicas promised beyond capacity", sum(max(0, count - limit) for count in replicas.values()), "")
