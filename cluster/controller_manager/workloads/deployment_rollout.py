"""
Plan the steps that move a Deployment from its old ReplicaSets to the new one.

Pure. The controller applies one step and plans again when the ReplicaSets have changed.
Source: kube-controller-manager, pkg/controller/deployment/{rolling,recreate,sync}.go and util/deployment_util.go.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cluster.machinery.objects import Object


@dataclass(frozen=True, slots=True)
class Limits:
    """A rollout's maxSurge and maxUnavailable, as Pod counts."""

    surge: int
    unavailable: int


@dataclass(frozen=True, slots=True)
class ReplicaSetScale:
    """The replica counts of one ReplicaSet of a Deployment."""

    name: str
    replicas: int
    """spec.replicas"""
    available: int = 0
    pods: int = 0
    """status.replicas"""
    created: str = ""
    max_replicas: int = 0
    """The max-replicas annotation: the Deployment's maximum when this was last scaled, or 0 if unset."""
    scaled_for: int | None = None
    """The desired-replicas annotation: the Deployment's replicas when this was last scaled."""


Scaling = dict[str, int]
"""The new replica count by ReplicaSet name. Empty if nothing changes."""


def scaled_value(value: Any, total: int, *, round_up: bool) -> int:
    """Resolve an integer or a percentage of `total`."""
    if isinstance(value, str) and value.endswith("%"):
        share = int(value[:-1]) * total / 100
        return math.ceil(share) if round_up else math.floor(share)
    return int(value)


def limits_of(spec: Object, desired: int) -> Limits:
    strategy = spec.get("strategy") or {}
    if strategy.get("type") == "Recreate":
        return Limits(0, 0)
    rolling = strategy.get("rollingUpdate") or {}
    surge = scaled_value(rolling.get("maxSurge", "25%"), desired, round_up=True)
    unavailable = scaled_value(rolling.get("maxUnavailable", "25%"), desired, round_up=False)
    if not surge and not unavailable:
        unavailable = 1  # with both at zero the rollout could never progress
    return Limits(surge, min(unavailable, desired))


def plan_new(desired: int, new: ReplicaSetScale, old: Sequence[ReplicaSetScale], limits: Limits) -> Scaling:
    """Scale up the new ReplicaSet as far as maxSurge allows."""
    if new.replicas == desired:
        return {}
    if new.replicas > desired:
        return {new.name: desired}
    headroom = desired + limits.surge - new.replicas - sum(share.replicas for share in old)
    grow = min(headroom, desired - new.replicas)
    return {new.name: new.replicas + grow} if grow > 0 else {}


def plan_old(desired: int, new: ReplicaSetScale, old: Sequence[ReplicaSetScale], limits: Limits) -> Scaling:
    """Scale down old ReplicaSets as far as maxUnavailable allows: unhealthy replicas first, then the oldest."""
    minimum = desired - limits.unavailable
    total = new.replicas + sum(share.replicas for share in old)
    spare = total - minimum - (new.replicas - new.available)
    if spare <= 0 or not any(share.replicas for share in old):
        return {}
    left = {share.name: share.replicas for share in old}
    by_age = sorted(old, key=_age)
    for share in by_age:
        unhealthy = max(share.replicas - share.available, 0)
        drop = min(spare, unhealthy)
        left[share.name] -= drop
        spare -= drop
    # The status of a ReplicaSet that was just scaled down still counts Pods that are about to be deleted.
    available = sum(min(share.available, share.replicas) for share in (new, *old))
    spare = available - minimum
    for share in by_age:
        if spare <= 0:
            break
        drop = min(left[share.name], spare)
        left[share.name] -= drop
        spare -= drop
    return {share.name: left[share.name] for share in old if left[share.name] != share.replicas}


def plan_rolling(desired: int, new: ReplicaSetScale, old: Sequence[ReplicaSetScale], limits: Limits) -> Scaling:
    return plan_new(desired, new, old, limits) or plan_old(desired, new, old, limits)


def plan_proportional(
    desired: int, new: ReplicaSetScale | None, old: Sequence[ReplicaSetScale], limits: Limits, *, rolling: bool
) -> Scaling:
    """
    Scale all ReplicaSets proportionally when `replicas` changes during a rollout.

    The largest go first, and the newest among equals, so that rounding does not revive an old ReplicaSet.
    """
    shares = [share for share in (*old, *([new] if new else [])) if share.replicas]
    if len(shares) <= 1:
        only = shares[0] if shares else (new or max(old, key=_age, default=None))
        return {only.name: desired} if only is not None and only.replicas != desired else {}
    if new is not None and new.replicas == new.available == new.scaled_for == desired:
        return {share.name: 0 for share in old if share.replicas}
    allowed = desired + limits.surge if desired else 0
    to_add = allowed - sum(share.replicas for share in shares)
    if not rolling or not to_add:
        return {}
    shares.sort(key=_age, reverse=to_add > 0)
    shares.sort(key=lambda share: share.replicas, reverse=True)
    pods = sum(share.pods for share in (*old, *([new] if new else [])))
    left = to_add
    target: Scaling = {}
    for share in shares:
        part = _scaled_size(share, allowed, share.max_replicas or pods) - share.replicas if left else 0
        part = min(part, left) if to_add > 0 else max(part, left)
        target[share.name] = share.replicas + part
        left -= part
    first = shares[0].name  # receives the rounding remainder
    target[first] = max(target[first] + left, 0)
    return {share.name: target[share.name] for share in shares if target[share.name] != share.replicas}


def _age(share: ReplicaSetScale) -> tuple[str, str]:
    return share.created, share.name


def _scaled_size(share: ReplicaSetScale, total: int, total_before: int) -> int:
    """Return the size that keeps a ReplicaSet's fraction of the total. A half is rounded up."""
    if not total:
        return 0
    return math.floor(share.replicas * total / total_before + 0.5) if total_before else share.replicas


def plan_recreate(desired: int, new: ReplicaSetScale | None, old: Sequence[ReplicaSetScale]) -> Scaling:
    """Scale all old ReplicaSets to zero, and then the new one to its full size."""
    shrink = {share.name: 0 for share in old if share.replicas}
    if shrink or any(share.pods for share in old):
        return shrink
    return {new.name: desired} if new is not None and new.replicas != desired else {}


def is_complete(desired: int, status: Mapping[str, Any], generation: int) -> bool:
    """Return whether all replicas are updated and available, and no old Pods remain."""
    return bool(
        status.get("updatedReplicas", 0) == desired
        and status.get("replicas", 0) == desired
        and status.get("availableReplicas", 0) == desired
        and status.get("observedGeneration", 0) >= generation
    )


def plan_history(old: Sequence[ReplicaSetScale], limit: int, revisions: Mapping[str, int]) -> list[str]:
    """Return the oldest ReplicaSets over the history limit. One that still has Pods is counted but kept."""
    ordered = sorted(old, key=lambda share: (revisions.get(share.name, 0), share.created))
    return [share.name for share in ordered[: max(len(old) - limit, 0)] if not share.replicas and not share.pods]
