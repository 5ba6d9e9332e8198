"""Rollout planning: the scenarios in tests/scenarios/rollout, and invariants."""

import pathlib
from typing import Any

import pytest
from hypothesis import given, settings, strategies as st

from cluster.controller_manager.workloads.deployment_rollout import (
    Limits,
    ReplicaSetScale,
    limits_of,
    plan_history,
    plan_proportional,
    plan_recreate,
    plan_rolling,
)
from tests.scenario_files import read_yaml

SCENARIOS = read_yaml(pathlib.Path(__file__).parents[3] / "scenarios" / "rollout" / "rolling.yaml")


def shares(case: dict[str, Any]) -> tuple[ReplicaSetScale, list[ReplicaSetScale]]:
    scales = [
        (
            ReplicaSetScale(s["name"], s["replicas"], s.get("available", 0), s["replicas"], s.get("created", "")),
            s.get("new"),
        )
        for s in case["sets"]
    ]
    return next(s for s, new in scales if new), [s for s, new in scales if not new]


@pytest.mark.parametrize("case", SCENARIOS, ids=lambda case: case["name"].replace(" ", "_"))
def test_scenario(case: dict[str, Any]) -> None:
    new, old = shares(case)
    limits = Limits(case.get("surge", 1), case.get("unavailable", 0))

    assert plan_rolling(case["desired"], new, old, limits) == case["expect"]


@given(
    st.integers(1, 30),
    st.integers(0, 10),
    st.integers(0, 10),
    st.lists(st.integers(0, 15), max_size=3),
    st.data(),
)
@settings(max_examples=150, deadline=None)
def test_rollout_completes_and_never_exceeds_its_limits(
    desired: int, surge: int, unavailable: int, start: list[int], data: st.DataObject
) -> None:
    limits = Limits(surge, min(max(unavailable, 0 if surge else 1), desired))
    replicas = {f"old{i}": count for i, count in enumerate(start)} | {"new": 0}
    available = dict(replicas)
    ceiling = max(sum(replicas.values()), desired + limits.surge)
    for _ in range(400):
        old = [ReplicaSetScale(n, r, available[n], r, n) for n, r in replicas.items() if n != "new"]
        plan = plan_rolling(desired, ReplicaSetScale("new", replicas["new"], available["new"]), old, limits)
        before = sum(available.values())
        for name, count in plan.items():
            lost = max(available[name] - count, 0)
            available[name] -= lost
            replicas[name] = count
        assert sum(replicas.values()) <= ceiling
        assert sum(available.values()) >= min(before, desired - limits.unavailable)
        rising = [n for n in replicas if available[n] < replicas[n]]
        if rising and (not plan or data.draw(st.booleans())):
            available[rising[0]] += 1
        elif not plan and not rising:
            break

    assert replicas == {**dict.fromkeys(replicas, 0), "new": desired}


def test_percentages_round_surge_up_and_unavailability_down() -> None:
    spec = {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}}}

    assert limits_of(spec, 10) == Limits(3, 2)
    assert limits_of(spec, 1) == Limits(1, 0)


def test_zero_surge_and_zero_unavailable_becomes_one_unavailable() -> None:
    spec = {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "1%"}}}

    assert limits_of(spec, 3) == Limits(0, 1)


def test_scaling_during_a_rollout_is_proportional() -> None:
    old, new = ReplicaSetScale("old", 8, 8, max_replicas=13), ReplicaSetScale("new", 5, 0, max_replicas=13)

    plan = plan_proportional(20, new, [old], Limits(5, 2), rolling=True)

    assert sum(plan.values()) == 25
    assert plan["old"] > 8
    assert plan["new"] > 5


def test_recreate_waits_for_the_last_old_pod() -> None:
    new = ReplicaSetScale("new", 0)

    assert plan_recreate(3, new, [ReplicaSetScale("old", 3, 3, 3)]) == {"old": 0}
    assert plan_recreate(3, new, [ReplicaSetScale("old", 0, 0, 1)]) == {}
    assert plan_recreate(3, new, [ReplicaSetScale("old", 0, 0, 0)]) == {"new": 3}


def test_history_keeps_the_newest_and_those_with_pods() -> None:
    old = [
        ReplicaSetScale("r1", 0),
        ReplicaSetScale("r2", 2, pods=2),
        ReplicaSetScale("r3", 0),
        ReplicaSetScale("r4", 0),
    ]

    assert plan_history(old, 2, {"r1": 1, "r2": 2, "r3": 3, "r4": 4}) == ["r1"]


def test_pods_that_are_about_to_be_deleted_do_not_count_as_available() -> None:
    """The oldest ReplicaSet was just scaled down, and its status does not show it yet."""
    new = ReplicaSetScale("new", 0)
    old = [ReplicaSetScale("a", 1, available=3, created="1"), ReplicaSetScale("b", 4, available=4, created="2")]

    assert plan_rolling(4, new, old, Limits(surge=0, unavailable=0)) == {"a": 0}


def test_proportional_scaling_rounds_a_half_up() -> None:
    new, old = ReplicaSetScale("new", 1, max_replicas=4), ReplicaSetScale("old", 3, max_replicas=4)

    assert plan_proportional(5, new, [old], Limits(surge=1, unavailable=0), rolling=True) == {"old": 5}
