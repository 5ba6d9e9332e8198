"""Validation of workload status updates: replica counts must be consistent."""

from collections.abc import Mapping, Sequence

from cluster.api.validation.rules import Errors, mapping, not_negative
from cluster.machinery import field_errors
from cluster.machinery.objects import Object

_ORDER: Mapping[str, Sequence[str]] = {
    "Deployment": (
        "observedGeneration",
        "replicas",
        "updatedReplicas",
        "readyReplicas",
        "availableReplicas",
        "unavailableReplicas",
        "terminatingReplicas",
        "collisionCount",
    ),
    "ReplicaSet": (
        "replicas",
        "fullyLabeledReplicas",
        "readyReplicas",
        "availableReplicas",
        "observedGeneration",
        "terminatingReplicas",
    ),
    "ReplicationController": (
        "replicas",
        "fullyLabeledReplicas",
        "readyReplicas",
        "availableReplicas",
        "observedGeneration",
    ),
    "StatefulSet": (
        "replicas",
        "readyReplicas",
        "currentReplicas",
        "updatedReplicas",
        "availableReplicas",
        "observedGeneration",
        "collisionCount",
    ),
    "DaemonSet": (
        "currentNumberScheduled",
        "numberMisscheduled",
        "desiredNumberScheduled",
        "numberReady",
        "observedGeneration",
        "updatedNumberScheduled",
        "numberAvailable",
        "numberUnavailable",
        "collisionCount",
    ),
    "HorizontalPodAutoscaler": ("currentReplicas", "desiredReplicas"),
}
_PARTS: Mapping[str, Sequence[str]] = {
    "Deployment": ("updatedReplicas", "readyReplicas", "availableReplicas"),
    "ReplicaSet": ("fullyLabeledReplicas", "readyReplicas", "availableReplicas"),
    "ReplicationController": ("fullyLabeledReplicas", "readyReplicas", "availableReplicas"),
    "StatefulSet": ("readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"),
}
"""The counts that must not exceed `replicas`."""


def validate_workload_status(new: Object, old: Object) -> Errors:
    kind, status = new.get("kind") or "", mapping(new, "status")
    errors: Errors = []
    for key in _ORDER[kind]:
        if (status.get(key) or 0) < 0:
            errors += not_negative(f"status.{key}", status[key])
    total, ready = status.get("replicas") or 0, status.get("readyReplicas") or 0
    for key in _PARTS.get(kind, ()):
        count = status.get(key) or 0
        if count > total:
            errors.append(field_errors.invalid(f"status.{key}", count, "cannot be greater than status.replicas"))
    available = status.get("availableReplicas") or 0
    if kind in _PARTS and available > ready:
        than = "status.readyReplicas" if kind == "StatefulSet" else "readyReplicas"
        errors.append(field_errors.invalid("status.availableReplicas", available, f"cannot be greater than {than}"))
    collisions, before = status.get("collisionCount"), mapping(old, "status").get("collisionCount")
    if before is not None and (collisions is None or collisions < before):
        errors.append(field_errors.invalid("status.collisionCount", collisions or 0, "cannot be decremented"))
    return errors
