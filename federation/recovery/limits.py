"""
The budgets and limits that the federation computes for each member, and the user's values behind them. Pure.

Unlike replicas they do not add up. A copy shows the user's value only in a form that no share has, like a percentage.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from cluster.machinery.objects import Object, copy_object
from federation.placement.kind_rules import Path, value_at
from federation.placement.record import assignment_of
from federation.placement.rendering.render import render
from federation.placement.status.conditions import number
from federation.placement.workloads import group_kind
from federation.recovery.originals import ABSENT, put

_ROLLING, _BEHAVIOR = ("spec", "updateStrategy", "rollingUpdate"), ("spec", "behavior")
_PATHS: Mapping[tuple[str, str], tuple[Path, ...]] = {
    ("apps", "Deployment"): (("spec", "strategy", "rollingUpdate"), ("spec", "paused")),
    ("apps", "StatefulSet"): ((*_ROLLING, "partition"), (*_ROLLING, "maxUnavailable")),
    ("apps", "DaemonSet"): (("spec", "updateStrategy"),),
    ("batch", "Job"): (("spec", "backoffLimit"), ("spec", "activeDeadlineSeconds")),
    ("policy", "PodDisruptionBudget"): (("spec", "minAvailable"), ("spec", "maxUnavailable")),
    ("autoscaling", "HorizontalPodAutoscaler"): (_BEHAVIOR,),
}
_DAEMON_SET_DEFAULT = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}


def limit_paths(obj: Object) -> tuple[Path, ...]:
    return _PATHS.get(group_kind(obj), ())


def with_users_limits(
    template: Object, copies: Mapping[str, Object], running: Mapping[str, Object], *, is_stored: bool, failures: int
) -> tuple[Object, list[Path]]:
    """
    Return the template with the limits that the user set, and the paths of those that are uncertain.

    An uncertain limit keeps the value in the store, or else gets an estimate. `failures` counts a Job's failed Pods.
    """
    result, uncertain = copy_object(template), []
    for path in limit_paths(template):
        stored, values = value_at(template, path), [value_at(copy, path) for copy in copies.values()]
        value = _users_value(template["kind"], path, values, failures)
        if value is ABSENT:
            if is_stored and _explains(template, path, copies, running):
                continue
            uncertain.append(path)
            value = stored if is_stored and path != _BEHAVIOR else _estimate(template["kind"], path, values)
        put(result, path, ABSENT if value is None else value)
    return result, uncertain


def failures_of(copies: Mapping[str, Object]) -> int:
    return sum(number(live.get("status"), "failed") for live in copies.values())


def _users_value(kind: str, path: Path, values: Sequence[Any], failures: int) -> Any:
    """Return the value that the template must have had, or ABSENT if all copies may have a share."""
    name, agree = path[-1], all(value == values[0] for value in values)
    if name == "paused":
        return all(values) or None
    if name == "partition":
        return values[0] if agree and not values[0] else ABSENT
    if name == "backoffLimit":
        return values[0] if agree and not failures else ABSENT
    if name == "activeDeadlineSeconds":
        return next((value for value in values if value != 1), ABSENT)
    if name == "behavior":
        return ABSENT if _pod_steps(values[0]) else values[0]
    if kind == "PodDisruptionBudget":
        return values[0] if agree and not isinstance(values[0], int) else ABSENT
    if kind == "DaemonSet" and agree and (values[0] == _DAEMON_SET_DEFAULT or "rollingUpdate" not in values[0]):
        return values[0]
    return next((value for value in values if value is None or _has_percentage(value)), ABSENT)


def _has_percentage(value: Any) -> bool:
    if isinstance(value, dict):
        return any(map(_has_percentage, value.values()))
    return isinstance(value, str) and value.endswith("%")


def _explains(template: Object, path: Path, copies: Mapping[str, Object], running: Mapping[str, Object]) -> bool:
    """Return whether the copies' values are what the stored one leads to."""
    stored, values = value_at(template, path), [value_at(copy, path) for copy in copies.values()]
    if path == _BEHAVIOR:
        return all(
            value_at(render(template, assignment_of(running[name])), path) == value_at(copy, path)
            for name, copy in copies.items()
        )
    if template["kind"] == "PodDisruptionBudget" and not isinstance(stored, int):
        return True  # its shares depend on the number of Pods
    return stored in values or stored == _estimate(template["kind"], path, values)


def _estimate(kind: str, path: Path, values: Sequence[Any]) -> Any:
    name, numbers = path[-1], [value for value in values if isinstance(value, int)]
    if name == "behavior":
        behavior = copy_object(values[0])
        for policy, *shares in zip(_pod_steps(behavior), *map(_pod_steps, values), strict=False):
            policy["value"] = sum(share["value"] for share in shares)
        return behavior
    if kind == "PodDisruptionBudget":
        # Equal values may be unshared. Allowing too few evictions is the smaller harm.
        return sum(numbers) if name == "minAvailable" or len(set(numbers)) > 1 else next(iter(numbers), None)
    if name in ("partition", "backoffLimit"):
        return max(numbers, default=None)
    if name == "updateStrategy":
        return next((value for value in values if "rollingUpdate" in value), values[0])
    return None if name == "activeDeadlineSeconds" else values[0]


def _pod_steps(behavior: Object | None) -> list[Object]:
    rules = ((behavior or {}).get(direction) or {} for direction in ("scaleUp", "scaleDown"))
    return [policy for rule in rules for policy in rule.get("policies") or () if policy.get("type") == "Pods"]
