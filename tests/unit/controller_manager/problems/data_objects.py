"""The claims, volumes, Nodes and BackupSchedules of tests of the problems with data."""

import datetime as dt
from typing import Any

from cluster.api.storage import annotations
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.local_volumes import HOSTNAME, affinity_for
from cluster.api.storage.replicas import REPLICATED, Reason
from cluster.api.storage.volume_problems import ANNOTATION, VolumeProblem, annotation_for
from cluster.controller_manager.replicas.objects import next_condition
from cluster.machinery.timestamps import format_time

NOW = dt.datetime(2027, 1, 4, 12, tzinfo=dt.UTC)


def ago(seconds: float) -> dt.datetime:
    return NOW - dt.timedelta(seconds=seconds)


def local(name: str = "db", *, since: float = 3600, **metadata: Any) -> tuple[Any, Any]:
    """Return a claim in the namespace shop, and its volume on the node n1."""
    created = {"creationTimestamp": format_time(ago(since))}
    size = {"storage": "1Gi"}
    claim = {
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "shop", "uid": name, **created, **metadata},
        "spec": {"volumeName": f"pvc-{name}", "storageClassName": "local", "resources": {"requests": size}},
        "status": {"phase": "Bound", "capacity": size},
    }
    marks = {"annotations": {annotations.PROVISIONED_BY: LOCAL_PROVISIONER}}
    spec = {"claimRef": {"uid": name, "namespace": "shop", "name": name}, "nodeAffinity": affinity_for("n1")}
    return claim, {"kind": "PersistentVolume", "metadata": {"name": f"pvc-{name}", **created, **marks}, "spec": spec}


def replicated(
    reason: Reason | None, *, since: float = 3600, copied: float | None = 5, **metadata: Any
) -> tuple[Any, Any]:
    """Return a claim with the condition that the controller writes, and its volume."""
    claim, volume = local(since=since, **metadata)
    volume["metadata"]["labels"] = {REPLICATED: "true"}
    if reason is not None:
        time = None if copied is None else ago(copied)
        claim["status"]["conditions"] = [next_condition(claim, reason, "The cause.", time, ago(since))]
    return claim, volume


def node(*reports: VolumeProblem, name: str = "n1", is_ready: bool = True) -> Any:
    status = {"conditions": [{"type": "Ready", "status": str(is_ready)}]}
    marks = {ANNOTATION: annotation_for(reports, status)} if reports else {}
    metadata = {"name": name, "labels": {HOSTNAME: name}, "annotations": marks}
    return {"kind": "Node", "metadata": metadata, "spec": {}, "status": status}


def schedule(*false: str, age: float = 60, claims_saved: tuple[str, ...] = ("db",), **spec: Any) -> Any:
    """Return an hourly BackupSchedule whose `false` conditions are false."""
    conditions = [{"type": kind, "status": "False", "reason": f"Not{kind}", "message": "Why."} for kind in false]
    return {
        "kind": "BackupSchedule",
        "metadata": {"name": "backup", "namespace": "shop", "creationTimestamp": format_time(ago(10**6))},
        "spec": {"schedule": "0 * * * *", "repository": {"url": "s3:https://s3.example.com/b"}, **spec},
        "status": {"lastBackup": {"time": format_time(ago(age)), "claims": claims_saved}, "conditions": conditions},
    }
