"""
Shares a PodDisruptionBudget among clusters. Pure.

Each cluster's copy protects a number of Pods, its floor, and the floors add up to what the whole budget protects. A
cluster may evict its healthy Pods above its floor. If there are fewer such Pods than clusters, the clusters take turns,
and those with cordoned nodes go first. A floor is lowered only after the other clusters have confirmed theirs.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import orjson
from msgspec.structs import replace

from cluster.machinery.objects import Object
from federation.placement.rollout.budgets import scaled
from federation.placement.rollout.revisions import text_of
from federation.placement.rollout.state import ClusterRollout

DISRUPTION_BUDGET = ("policy", "PodDisruptionBudget")
DRAINING_TURN, IDLE_TURN = 20, 120
"""Seconds for which a cluster keeps the right to evict: among clusters with cordoned nodes, and among the others."""


@dataclass(frozen=True, slots=True)
class Guarded:
    """The Pods that the budget selects in one cluster."""

    cluster: str
    expected: int = 0
    healthy: int = 0
    confirmed: bool = False
    """Whether the counts come from a copy that has the cluster's current settings."""
    lost: bool = False
    cordoned: bool = False


def desired_healthy(spec: Object, expected: int) -> int:
    """Return the number of Pods that a budget protects, as the disruption controller computes it."""
    if spec.get("minAvailable") is not None:
        return scaled(spec["minAvailable"], expected, round_up=True)
    return max(0, expected - scaled(spec.get("maxUnavailable") or 0, expected, round_up=True))


def share_budget(
    spec: Object, clusters: Sequence[Guarded], entries: Mapping[str, ClusterRollout], seconds: float
) -> tuple[tuple[ClusterRollout, ...], float | None]:
    """Return each cluster's entry, and the seconds until the next turn. `seconds` is the current Unix time."""
    reachable = [member for member in clusters if not member.lost]
    desired = desired_healthy(spec, sum(member.expected for member in clusters))
    wanted, again = _floors(reachable, desired, seconds)
    current = {member.cluster: _floor_of(entries.get(member.cluster), member) for member in reachable}
    sure = sum(min(current[member.cluster] or 0, member.healthy) for member in reachable if member.confirmed)
    slack = sure - desired
    updated = {}
    for cluster in clusters:
        entry, floor = entries.get(cluster.cluster), current.get(cluster.cluster)
        if floor is None or entry is None:
            # Allow no evictions until the cluster has reported its Pods.
            closed = _settings(spec, cluster, desired if _counts_pods(spec) else cluster.expected)
            updated[cluster.cluster] = _with_settings(cluster.cluster, entry, closed)
            continue
        goal = wanted[cluster.cluster]
        if goal < floor and not cluster.confirmed:
            continue
        if goal < min(floor, cluster.healthy):
            released = max(0, min(slack, min(floor, cluster.healthy) - goal))
            goal, slack = min(floor, cluster.healthy) - released, slack - released
        updated[cluster.cluster] = _with_settings(cluster.cluster, entry, _settings(spec, cluster, goal))
    return tuple(updated.get(member.cluster) or entries[member.cluster] for member in clusters), again


def _floors(clusters: Sequence[Guarded], desired: int, seconds: float) -> tuple[dict[str, int], float | None]:
    spare = sum(member.healthy for member in clusters) - desired
    if spare <= 0:
        # A Pod that recovers must not be evicted while the whole is still short.
        return {member.cluster: member.healthy - spare for member in clusters}, None
    floors, again = {member.cluster: member.healthy for member in clusters}, None
    for cordoned, turn in ((True, DRAINING_TURN), (False, IDLE_TURN)):
        names = [member.cluster for member in clusters if member.cordoned == cordoned and member.healthy]
        if 0 < spare < len(names):
            first = int(seconds // turn) * spare % len(names)
            names, again = names[first:] + names[:first], turn - seconds % turn
        # A cordoned node may have none of these Pods, so one spare Pod each comes before any second one.
        for name in names[:spare]:
            floors[name] -= 1
        spare -= len(names[:spare])
    for cluster in sorted(clusters, key=lambda member: not member.cordoned):
        share = (
            floors[cluster.cluster]
            if cluster.cordoned
            else -(-spare * floors[cluster.cluster] // max(1, _remaining_protected(floors, cluster)))
        )
        taken = min(spare, share, floors[cluster.cluster])
        floors[cluster.cluster], spare = floors[cluster.cluster] - taken, spare - taken
    return floors, again


def _remaining_protected(floors: Mapping[str, int], first: Guarded) -> int:
    """Return the protected Pods of this cluster and those after it."""
    return sum(floor for name, floor in floors.items() if name >= first.cluster)


def _counts_pods(spec: Object) -> bool:
    """Return whether the budget is a number of available Pods, which works for Pods without a controller too."""
    return isinstance(spec.get("minAvailable"), int)


def _settings(spec: Object, cluster: Guarded, floor: int) -> str:
    if _counts_pods(spec):
        return text_of({"minAvailable": floor, "maxUnavailable": None})
    return text_of({"minAvailable": None, "maxUnavailable": max(0, cluster.expected - floor)})


def _floor_of(entry: ClusterRollout | None, cluster: Guarded) -> int | None:
    if entry is None or not entry.settings:
        return None
    return desired_healthy(orjson.loads(entry.settings), cluster.expected)


def _with_settings(cluster: str, entry: ClusterRollout | None, settings: str) -> ClusterRollout:
    if entry is None:
        return ClusterRollout(cluster, settings=settings)
    return entry if entry.settings == settings else replace(entry, settings=settings, step=entry.step + 1)
