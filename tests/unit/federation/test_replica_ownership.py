"""What happens to the replica count that an autoscaler set, after the autoscaler is deleted."""

from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs

from federation.controllers.placement.replica_ownership import (
    as_autoscaled,
    autoscaler_decisions,
    replicas_to_keep,
    with_running_replicas,
)
from federation.placement.members import Member
from federation.placement.plan import plan
from federation.placement.plans import Assignment, PlanInput
from federation.placement.policies import DEFAULT_POLICY, DUPLICATED, Division
from federation.placement.record import PlacedTemplate, Record
from federation.placement.reports import Report

BEFORE = Record(
    PlacedTemplate("apps/v1", "Deployment", "web", "shop", "u1", 3), clusters=(Assignment("east"), Assignment("west"))
)
REPORTS = {"east": Report("Applied", status={"replicas": 15}), "west": Report("Applied", status={"replicas": 5})}
EVERYWHERE = replace(DEFAULT_POLICY, division=Division(DUPLICATED))


def template(replicas: int = 3, generation: int = 3) -> dict[str, Any]:
    metadata = {"name": "web", "namespace": "shop", "uid": "u1", "generation": generation}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {"replicas": replicas}}


def test_kept_replicas_are_the_sum_when_divided_and_the_maximum_when_duplicated() -> None:
    assert replicas_to_keep(template(), BEFORE, REPORTS, DEFAULT_POLICY) == 20
    assert replicas_to_keep(template(), BEFORE, REPORTS, EVERYWHERE) == 15
    assert [one.replicas for one in with_running_replicas(BEFORE.clusters, REPORTS)] == [15, 5]


@pytest.mark.parametrize(
    ("obj", "before", "reports"),
    [
        (template(20), BEFORE, REPORTS),
        (template(generation=4), BEFORE, REPORTS),
        (template(), None, REPORTS),
        (template(), structs.replace(BEFORE, clusters=(Assignment("east", 2), Assignment("west", 1))), REPORTS),
        (template(), BEFORE, {"east": REPORTS["east"]}),
        (template(), BEFORE, {**REPORTS, "west": Report("Failed")}),
        (template(), BEFORE, dict.fromkeys(REPORTS, Report("Applied", status={}))),
    ],
    ids=["it has that", "its user spoke", "new", "not autoscaled", "one is silent", "one failed", "nothing runs"],
)
def test_replicas_are_not_written_in_these_cases(
    obj: dict[str, Any], before: Record | None, reports: dict[str, Report]
) -> None:
    assert replicas_to_keep(obj, before, reports, DEFAULT_POLICY) is None


def started(held: tuple[Assignment, ...], replicas: int = 6, **policy: Any) -> dict[str, tuple[int | None, int | None]]:
    members = [Member("east"), Member("north"), Member("west")]
    found = plan(template(replicas), members, replace(DEFAULT_POLICY, **policy), PlanInput(held=held, autoscaled=True))
    assert all(one.replicas is None for one in found.assignments)
    return {one.cluster: (one.initial, one.scaled) for one in found.assignments}


def test_autoscaled_workload_starts_with_all_its_replicas_and_at_least_one_per_cluster() -> None:
    assert started(()) == dict.fromkeys(("east", "north", "west"), (2, None))
    assert started((), 1) == dict.fromkeys(("east", "north", "west"), (1, None))
    assert started((), 0) == dict.fromkeys(("east", "north", "west"), (0, None))
    assert started((), division=Division(DUPLICATED)) == dict.fromkeys(("east", "north", "west"), (6, None))


def test_autoscaler_starts_from_the_running_replicas_and_its_decisions_are_recorded() -> None:
    held = as_autoscaled((Assignment("east", 4), Assignment("west", 2)), {}, {})
    assert started(held) == {"east": (4, None), "north": (1, None), "west": (2, None)}
    assert started(as_autoscaled(held, {}, {"east": 9})) == {"east": (4, 9), "north": (1, None), "west": (2, None)}
    # In Duplicated mode, the user's latest count reaches the clusters whose autoscaler has not decided.
    each = started(as_autoscaled(held, {}, {"west": 3}), division=Division(DUPLICATED))
    assert each == {"east": (6, None), "north": (6, None), "west": (2, 3)}
    # Placements from an earlier release do not have these counts yet.
    old = as_autoscaled(BEFORE.clusters, REPORTS, {})
    assert [one.initial for one in old] == [15, 5]


def test_the_template_stays_as_it_is_until_an_autoscaler_has_decided() -> None:
    # Both clusters have created only some of their Pods, and no autoscaler has changed a count.
    starting = {"east": Report("Applied", status={"replicas": 1}), "west": Report("Applied", status={"replicas": 1})}
    begun = (Assignment("east", initial=2), Assignment("west", initial=1))
    assert replicas_to_keep(template(), structs.replace(BEFORE, clusters=begun), starting, DEFAULT_POLICY) is None
    assert [one.replicas for one in with_running_replicas(begun, starting)] == [2, 1]
    decided = (structs.replace(begun[0], scaled=7), begun[1])
    assert replicas_to_keep(template(), structs.replace(BEFORE, clusters=decided), starting, DEFAULT_POLICY) == 8
    assert [(one.replicas, one.initial, one.scaled) for one in with_running_replicas(decided, starting)] == [
        (7, None, None),
        (1, None, None),
    ]


def test_only_an_autoscaler_that_changed_a_number_has_decided() -> None:
    reports = {
        "east": Report("Applied", status={"desiredReplicas": 7, "lastScaleTime": "2026-01-02T03:04:05Z"}),
        "west": Report("Applied", status={"desiredReplicas": 2, "currentReplicas": 2}),
        "north": Report("Applied", status={"desiredReplicas": 0}),
        "south": Report("Pending"),
    }
    assert autoscaler_decisions(reports) == {"east": 7}
