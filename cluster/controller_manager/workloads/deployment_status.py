"""
Compute a Deployment's status: replica counts and the Available, Progressing and ReplicaFailure conditions.

Pure. The reasons match upstream, because `kubectl rollout status` reads them.
Source: kube-controller-manager, pkg/controller/deployment/progress.go, sync.go.
"""

import datetime
from collections.abc import Mapping, Sequence
from typing import Any

from cluster.controller_manager.pods import condition
from cluster.controller_manager.workloads.deployment_rollout import is_complete, limits_of
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time, parse_time

NEW_AVAILABLE, TIMED_OUT = "NewReplicaSetAvailable", "ProgressDeadlineExceeded"
NEW_CREATED, FOUND_NEW, UPDATED = "NewReplicaSetCreated", "FoundNewReplicaSet", "ReplicaSetUpdated"
NOT_CREATED = "ReplicaSetCreateError"
PAUSED, RESUMED = "DeploymentPaused", "DeploymentResumed"


def desired_replicas(obj: Object) -> int:
    replicas = obj["spec"].get("replicas")
    return 1 if replicas is None else int(replicas)


def terminating_replicas(replica_sets: Sequence[Object]) -> int | None:
    """Return the number of terminating Pods, or None if a synced ReplicaSet does not report it."""
    total = 0
    for replica_set in replica_sets:
        status = replica_set.get("status") or {}
        if status.get("terminatingReplicas") is None and status.get("observedGeneration"):
            return None
        total += int(status.get("terminatingReplicas") or 0)
    return total


def counts(deployment: Object, new: Object | None, replica_sets: Sequence[Object]) -> Object:
    """Return the status counters, omitting zeros."""

    def total(field: str, sets: Sequence[Object]) -> int:
        return sum(int((s.get("status") or {}).get(field) or 0) for s in sets)

    available = total("availableReplicas", replica_sets)
    spec_total = sum(desired_replicas(s) for s in replica_sets)
    totals = {
        "replicas": total("replicas", replica_sets),
        "updatedReplicas": total("replicas", [new] if new is not None else []),
        "readyReplicas": total("readyReplicas", replica_sets),
        "availableReplicas": available,
        "unavailableReplicas": max(spec_total - available, 0),
    }
    status: Object = {name: count for name, count in totals.items() if count}
    terminating = terminating_replicas(replica_sets)
    if terminating is not None:
        status["terminatingReplicas"] = terminating
    status["observedGeneration"] = deployment["metadata"].get("generation", 0)
    collisions = (deployment.get("status") or {}).get("collisionCount")
    if collisions is not None:
        status["collisionCount"] = collisions
    return status


def make_condition(
    before: Object | None, kind: str, status: str, reason: str, message: str, now: datetime.datetime
) -> Object:
    """Build a condition, keeping the transition time if the status is unchanged and `before` if the reason is too."""
    if before is not None and (before.get("status"), before.get("reason")) == (status, reason):
        return before
    stamp = format_time(now)
    return {
        "type": kind,
        "status": status,
        "lastUpdateTime": stamp,
        "lastTransitionTime": before["lastTransitionTime"]
        if before is not None and before.get("status") == status
        else stamp,
        "reason": reason,
        "message": message,
    }


def available_condition(deployment: Object, status: Mapping[str, Any], now: datetime.datetime) -> Object:
    desired = desired_replicas(deployment)
    minimum = desired - limits_of(deployment["spec"], desired).unavailable
    before = condition(deployment, "Available")
    if status.get("availableReplicas", 0) >= minimum:
        return make_condition(
            before, "Available", "True", "MinimumReplicasAvailable", "Deployment has minimum availability.", now
        )
    return make_condition(
        before,
        "Available",
        "False",
        "MinimumReplicasUnavailable",
        "Deployment does not have minimum availability.",
        now,
    )


def progress_deadline(deployment: Object) -> int | None:
    """Return the progress deadline in seconds, or None if there is none."""
    seconds = deployment["spec"].get("progressDeadlineSeconds")
    return None if seconds is None or int(seconds) >= 2**31 - 1 else int(seconds)


def progressing_condition(
    deployment: Object, new: Object | None, status: Mapping[str, Any], now: datetime.datetime
) -> Object | None:
    """Return the Progressing condition, or None to remove it."""
    before = condition(deployment, "Progressing")
    if progress_deadline(deployment) is None:
        return None
    if before is not None and before.get("reason") == PAUSED:
        return before
    name = new["metadata"]["name"] if new is not None else ""
    subject = f'ReplicaSet "{name}"' if name else f'Deployment "{deployment["metadata"]["name"]}"'
    # Once only the new ReplicaSet remains, later Pod failures or scaling do not count as a rollout.
    settled = before is not None and before.get("reason") == NEW_AVAILABLE
    if settled and status.get("replicas", 0) == status.get("updatedReplicas", 0):
        return before
    if is_complete(desired_replicas(deployment), status, 0):
        return make_condition(
            before, "Progressing", "True", NEW_AVAILABLE, f"{subject} has successfully progressed.", now
        )
    if _has_progressed(deployment, status):
        fresh = make_condition(None, "Progressing", "True", UPDATED, f"{subject} is progressing.", now)
        if before is not None and before.get("status") == "True":
            fresh["lastTransitionTime"] = before["lastTransitionTime"]
        return fresh
    if has_timed_out(deployment, now):
        return make_condition(before, "Progressing", "False", TIMED_OUT, f"{subject} has timed out progressing.", now)
    return before


def _has_progressed(deployment: Object, status: Mapping[str, Any]) -> bool:
    """Return whether the counters improved since the status was last written."""
    before = deployment.get("status") or {}
    old_before = before.get("replicas", 0) - before.get("updatedReplicas", 0)
    old_now = status.get("replicas", 0) - status.get("updatedReplicas", 0)
    return bool(
        status.get("updatedReplicas", 0) > before.get("updatedReplicas", 0)
        or old_now < old_before
        or status.get("readyReplicas", 0) > before.get("readyReplicas", 0)
        or status.get("availableReplicas", 0) > before.get("availableReplicas", 0)
    )


def has_timed_out(deployment: Object, now: datetime.datetime) -> bool:
    before = condition(deployment, "Progressing")
    if before is None or before.get("reason") in (NEW_AVAILABLE, PAUSED):
        return False
    if before.get("reason") == TIMED_OUT:
        return True
    deadline = progress_deadline(deployment)
    return deadline is not None and (now - parse_time(before["lastUpdateTime"])).total_seconds() > deadline


def seconds_to_deadline(status: Mapping[str, Any], deployment: Object, now: datetime.datetime) -> float | None:
    """Return the seconds until the progress deadline should be checked, or None if it does not apply."""
    entry = next((c for c in status.get("conditions") or () if c.get("type") == "Progressing"), None)
    deadline = progress_deadline(deployment)
    if entry is None or deadline is None or entry.get("reason") in (NEW_AVAILABLE, PAUSED, TIMED_OUT):
        return None
    return max(deadline - (now - parse_time(entry["lastUpdateTime"])).total_seconds(), 0.0) + 1.0


def full_status(
    deployment: Object, new: Object | None, replica_sets: Sequence[Object], now: datetime.datetime, *, progress: bool
) -> Object:
    """
    Return the complete status.

    Args:
        progress: False while paused, scaling or being deleted, which changes only the Available condition.
    """
    status = counts(deployment, new, replica_sets)
    progressing = (
        progressing_condition(deployment, new, status, now) if progress else condition(deployment, "Progressing")
    )
    newest_first = [*([new] if new is not None else []), *replica_sets]
    failing = next((c for s in newest_first if (c := condition(s, "ReplicaFailure")) is not None), None)
    present = (deployment.get("status") or {}).get("conditions") or ()
    conditions = [c for c in present if c["type"] not in ("Available", "ReplicaFailure", "Progressing")]
    conditions.append(available_condition(deployment, status, now))
    before = condition(deployment, "ReplicaFailure")
    if not progress:
        conditions += [before] if before is not None else []
    elif failing is not None:
        conditions.append(make_condition(before, "ReplicaFailure", "True", failing["reason"], failing["message"], now))
    if progressing is not None:
        conditions.append(progressing)
    order = [c["type"] for c in present]
    conditions.sort(key=lambda c: order.index(c["type"]) if c["type"] in order else len(order))
    status["conditions"] = conditions
    return status
