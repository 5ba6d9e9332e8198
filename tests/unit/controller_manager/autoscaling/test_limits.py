"""Autoscaler stabilization and rate limits. The expected numbers are upstream's."""

from typing import Any

import pytest

from cluster.api import defaults
from cluster.controller_manager.autoscaling.horizontal import AUTOSCALERS
from cluster.controller_manager.autoscaling.limits import ScalingHistory, limited
from cluster.machinery.objects import Object


def spec(least: int = 1, most: int = 1000, **behavior: Any) -> Object:
    """Return an autoscaler spec with the API server's defaults."""
    autoscaler = {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "spec": {"minReplicas": least, "maxReplicas": most, **({"behavior": behavior} if behavior else {})},
    }
    defaults.apply_defaults(AUTOSCALERS, autoscaler)
    autoscaler_spec: Object = autoscaler["spec"]
    return autoscaler_spec


def decided(past: ScalingHistory, wanted_spec: Object, current: int, proposed: int, now: float) -> tuple[int, str, str]:
    """Run one decision and record any scale event. Return the replicas and the two condition reasons."""
    decision = limited(past, wanted_spec, current, proposed, now)
    if decision.replicas != current:
        past.rescaled(wanted_spec.get("behavior"), current, decision.replicas, now)
    able, limit = decision.conditions
    assert (able.type, able.status, limit.type) == ("AbleToScale", "True", "ScalingLimited")
    assert (limit.status == "False") == (limit.reason == "DesiredWithinRange")
    return decision.replicas, able.reason, limit.reason


DOWN_NOW = {"stabilizationWindowSeconds": 0}


def policies(*rows: tuple[str, int, int], select: str = "Max") -> Object:
    listed = [{"type": kind, "value": value, "periodSeconds": period} for kind, value, period in rows]
    return {**DOWN_NOW, "selectPolicy": select, "policies": listed}


def test_without_behavior_replicas_double_at_most() -> None:
    assert decided(ScalingHistory(), spec(), 3, 20, 0) == (6, "ReadyForNewScale", "ScaleUpLimit")
    assert decided(ScalingHistory(), spec(), 1, 20, 0)[0] == 4
    assert decided(ScalingHistory(), spec(most=5), 3, 20, 0) == (5, "ReadyForNewScale", "TooManyReplicas")
    assert decided(ScalingHistory(), spec(least=2), 3, 1, 0) == (2, "ReadyForNewScale", "TooFewReplicas")
    assert decided(ScalingHistory(), spec(), 3, 2, 0) == (2, "ReadyForNewScale", "DesiredWithinRange")


def test_without_behavior_the_highest_recommendation_of_five_minutes_wins() -> None:
    past = ScalingHistory()
    past.begin(10, 0)
    assert decided(past, spec(), 10, 3, 15) == (10, "ScaleDownStabilized", "DesiredWithinRange")
    assert decided(past, spec(), 10, 7, 100)[0] == 10
    assert decided(past, spec(), 10, 3, 301)[0] == 7
    assert decided(past, spec(), 7, 3, 401)[0] == 3


def test_default_behavior_adds_four_or_doubles_in_fifteen_seconds() -> None:
    usual = spec(scaleUp={})
    past = ScalingHistory()
    assert decided(past, usual, 3, 20, 0) == (7, "ReadyForNewScale", "ScaleUpLimit")
    assert decided(past, usual, 7, 20, 10)[0] == 7
    assert decided(past, usual, 7, 20, 15)[0] == 14


@pytest.mark.parametrize(
    ("rules", "current", "wanted", "first"),
    [
        (policies(("Percent", 10, 60)), 80, 10, 72),
        (policies(("Pods", 4, 60), ("Percent", 10, 60)), 80, 10, 72),
        (policies(("Pods", 4, 60), ("Percent", 10, 60), select="Min"), 80, 10, 76),
        (policies(("Percent", 80, 60)), 10, 1, 1),  # in exact arithmetic it would be 2
        (policies(("Percent", 100, 60), select="Disabled"), 80, 10, 80),
    ],
)
def test_scale_down_policies(rules: Object, current: int, wanted: int, first: int) -> None:
    past, limits = ScalingHistory(), spec(scaleDown=rules)
    assert decided(past, limits, current, wanted, 0)[0] == first
    assert decided(past, limits, first, wanted, 30)[0] == first  # the period is not over
    if first not in (current, wanted):
        assert decided(past, limits, first, wanted, 60)[0] < first


def test_scale_up_policies() -> None:
    assert (
        decided(ScalingHistory(), spec(scaleUp=policies(("Percent", 10, 60))), 50, 90, 0)[0] == 56
    )  # not 55: floating point
    assert decided(ScalingHistory(), spec(scaleUp=policies(("Pods", 3, 60))), 1, 90, 0)[0] == 4
    assert decided(ScalingHistory(), spec(scaleUp=policies(select="Disabled")), 5, 90, 0)[0] == 5


def test_recently_removed_replicas_do_not_count_against_scale_up() -> None:
    past, limits = ScalingHistory(), spec(scaleUp=policies(("Pods", 1, 60)), scaleDown=DOWN_NOW)
    assert decided(past, limits, 10, 4, 0)[0] == 4
    assert decided(past, limits, 4, 20, 30)[0] == 11


def test_stabilization_clamps_between_recent_recommendations() -> None:
    past = ScalingHistory()
    calm = spec(scaleUp={"stabilizationWindowSeconds": 60}, scaleDown={"stabilizationWindowSeconds": 120})
    past.begin(5, 0)
    assert decided(past, calm, 5, 9, 15) == (5, "ScaleUpStabilized", "DesiredWithinRange")
    assert decided(past, calm, 5, 9, 61)[0] == 9
    assert decided(past, calm, 9, 2, 100) == (9, "ScaleDownStabilized", "DesiredWithinRange")
    assert decided(past, calm, 9, 2, 182)[0] == 2


def test_no_scale_down_immediately_after_a_restart() -> None:
    past = ScalingHistory()
    past.begin(10, 0)
    assert decided(past, spec(scaleDown={}), 10, 2, 299)[0] == 10
    assert decided(past, spec(scaleDown={}), 10, 2, 601)[0] == 2
