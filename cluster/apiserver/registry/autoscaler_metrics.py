"""
Converts HorizontalPodAutoscaler metrics between autoscaling/v2 and the annotations of autoscaling/v1.

Pure functions. Source: k8s.io/kubernetes, pkg/apis/autoscaling/v1/conversion.go.
"""

from collections.abc import Mapping
from typing import Any

from cluster.machinery.objects import Object

_SOURCES = ("object", "pods", "resource", "containerResource", "external")
_NAMED = ("resource", "containerResource")
_NEEDED = {
    ("object", "target"): "targetValue",
    ("pods", "target"): "targetAverageValue",
    ("object", "current"): "currentValue",
    ("pods", "current"): "currentAverageValue",
    ("resource", "current"): "currentAverageValue",
    ("containerResource", "current"): "currentAverageValue",
    ("external", "current"): "currentValue",
}
"""The fields that v1 sets to "0" if they have no value."""


def old_metric(metric: Object, side: str) -> Object:
    """Convert a v2 metric to v1. `side` is `target` for the spec and `current` for the status."""
    converted: Object = {"type": metric.get("type", "")}
    for source in _SOURCES:
        if isinstance(source_fields := metric.get(source), dict):
            converted[source] = _old_source(source, source_fields, side)
    return converted


def new_metric(metric: Object, side: str) -> Object:
    """Convert a metric from a v1 annotation to v2."""
    converted: Object = {"type": metric.get("type", "")}
    for source in _SOURCES:
        if isinstance(source_fields := metric.get(source), dict):
            converted[source] = _new_source(source, source_fields, side)
    return converted


def _value_names(source: str, side: str) -> Mapping[str, str]:
    """Map the v2 name of each value of a metric source to its v1 name."""
    average = "averageValue" if source == "object" else f"{side}AverageValue"
    if source in _NAMED:
        return {"averageUtilization": f"{side}AverageUtilization", "averageValue": average}
    return {"averageValue": average} if source == "pods" else {"value": f"{side}Value", "averageValue": average}


def _old_source(source: str, source_fields: Object, side: str) -> Object:
    names = _value_names(source, side)
    values = source_fields.get(side) or {}
    written = {old: values[new] for new, old in names.items() if values.get(new) is not None}
    if needed := _NEEDED.get((source, side)):
        written.setdefault(needed, "0")
    if source in _NAMED:
        written |= {"name": source_fields.get("name", ""), "container": source_fields.get("container")}
    else:
        metric = source_fields.get("metric") or {}
        selector = "metricSelector" if source == "external" else "selector"
        written |= {"metricName": metric.get("name", ""), selector: metric.get("selector")}
    if source == "object":
        described = source_fields.get("describedObject") or {}
        written["target"] = {name: described[name] for name in ("kind", "name", "apiVersion") if name in described}
    return _in_field_order(written)


def _new_source(source: str, source_fields: Object, side: str) -> Object:
    values = {
        new: source_fields[old] for new, old in _value_names(source, side).items() if source_fields.get(old) is not None
    }
    if side == "target":
        if source == "object" and "averageValue" in values and values.get("value") == "0":
            del values["value"]
        values = {"type": _target_type(source, values), **values}
    if source in _NAMED:
        converted: Object = {key: source_fields[key] for key in ("name", "container") if key in source_fields}
        return converted | {side: values}
    selector = source_fields.get("metricSelector" if source == "external" else "selector")
    metric = {"name": source_fields.get("metricName", ""), **({"selector": selector} if selector is not None else {})}
    described = {"describedObject": source_fields.get("target") or {}} if source == "object" else {}
    return {**described, "metric": metric, side: values}


def _target_type(source: str, values: Object) -> str:
    if source in _NAMED:
        return "Utilization" if "averageUtilization" in values else "AverageValue"
    if source == "object":
        return "AverageValue" if "averageValue" in values else "Value"
    return "Value" if "value" in values else "AverageValue"


_ORDER = (
    "target", "metricName", "metricSelector", "name", "targetValue", "targetAverageUtilization", "targetAverageValue",
    "currentValue", "currentAverageUtilization", "currentAverageValue", "selector", "averageValue", "container",
)  # fmt: skip


def _in_field_order(written: Mapping[str, Any]) -> Object:
    return {name: written[name] for name in _ORDER if written.get(name) is not None}
