"""The annotations with which operators and `federate` stop a workload and move its data. Pure."""

from collections.abc import Iterable

from cluster.machinery.objects import Object

STOPPED_IN = "federation.hanse.io/stopped-in"
"""On a workload: the clusters in which it runs no Pods, separated by commas, or `*`."""
DATA_IN = "federation.hanse.io/data-in"
"""On a BackupSchedule: `CLUSTER` or `CLUSTER/TEXT`. Each new value declares that the cluster has the current data."""
RESTORE_IN = "federation.hanse.io/restore-in"
"""The same, but each new value starts a failover into the cluster from the newest backup."""
MOVING = "federation.hanse.io/moving"
"""On a BackupSchedule: the ID of an unfinished move. No restore begins, because both would write to the same claims."""


def paused_message(move: str) -> str:
    """The state of the data has this message once the annotation MOVING is in effect."""
    return f"failover is paused until move {move} ends; if `federate migrate move` was interrupted, run it again"


def annotation(template: Object, key: str) -> str:
    return str((template["metadata"].get("annotations") or {}).get(key) or "")


def requested_cluster(value: str) -> str:
    return value.partition("/")[0]


def stopped_clusters(template: Object, assigned: Iterable[str]) -> tuple[str, ...]:
    names = {name.strip() for name in annotation(template, STOPPED_IN).split(",")}
    return tuple(name for name in assigned if name in names or "*" in names)
