"""Tests that HorizontalPodAutoscalers round-trip through autoscaling/v1, in upstream's format."""

import copy
import json

import pytest

from cluster.api import resources
from cluster.apiserver.registry.conversion import converter_of
from cluster.machinery.objects import Object

METRICS = "autoscaling.alpha.kubernetes.io/metrics"
QUEUE = {"type": "External", "external": {"metricName": "queue", "targetAverageValue": "30"}}
NEW_QUEUE = {
    "type": "External",
    "external": {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "30"}},
}


def converted(obj: Object, version: str) -> Object:
    resource = resources.by_path("autoscaling", "v2", "horizontalpodautoscalers")
    assert resource is not None
    convert = converter_of(resource)
    assert convert is not None
    return convert(copy.deepcopy(obj), f"autoscaling/{version}")


def autoscaler(version: str, spec: Object, notes: Object | None = None) -> Object:
    metadata = {"name": "a", **({"annotations": notes} if notes else {})}
    return {
        "apiVersion": f"autoscaling/{version}",
        "kind": "HorizontalPodAutoscaler",
        "metadata": metadata,
        "spec": spec,
    }


@pytest.mark.parametrize(
    ("new", "old"),
    [
        (NEW_QUEUE, QUEUE),
        (
            {
                "type": "Object",
                "object": {
                    "describedObject": {"kind": "Ingress", "name": "i"},
                    "metric": {"name": "hits"},
                    "target": {"type": "AverageValue", "averageValue": "4"},
                },
            },
            {
                "type": "Object",
                "object": {
                    "target": {"kind": "Ingress", "name": "i"},
                    "metricName": "hits",
                    "targetValue": "0",
                    "averageValue": "4",
                },
            },
        ),
        (
            {
                "type": "ContainerResource",
                "containerResource": {
                    "name": "cpu",
                    "container": "c",
                    "target": {"type": "Utilization", "averageUtilization": 60},
                },
            },
            {
                "type": "ContainerResource",
                "containerResource": {"name": "cpu", "targetAverageUtilization": 60, "container": "c"},
            },
        ),
    ],
)
def test_metric_unknown_to_v1_round_trips_through_an_annotation(new: Object, old: Object) -> None:
    noted = converted(autoscaler("v2", {"metrics": [new]}), "v1")
    assert json.loads(noted["metadata"]["annotations"][METRICS]) == [old]
    assert converted(noted, "v2")["spec"]["metrics"] == [new]
    assert "annotations" not in converted(noted, "v2")["metadata"]


def test_behavior_round_trips_through_v1() -> None:
    behavior = {"scaleDown": {"policies": [{"type": "Pods", "value": 1, "periodSeconds": 5}]}}
    noted = converted(autoscaler("v2", {"behavior": behavior}), "v1")
    assert '"ScaleUp":null' in noted["metadata"]["annotations"]["autoscaling.alpha.kubernetes.io/behavior"]
    assert converted(noted, "v2")["spec"]["behavior"] == behavior


def test_malformed_annotation_is_dropped() -> None:
    original = autoscaler("v1", {"targetCPUUtilizationPercentage": 5}, {METRICS: "[{", "own": "x"})
    result = converted(original, "v2")
    assert result["metadata"]["annotations"] == {"own": "x"}
    assert [metric["type"] for metric in result["spec"]["metrics"]] == ["Resource"]
