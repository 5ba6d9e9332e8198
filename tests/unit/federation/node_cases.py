"""Nodes, Pods and workloads for the tests of placement by nodes."""

import datetime as dt
from typing import Any

from cluster.machinery.timestamps import format_time
from federation.membership.facts import Nodes, Pods, facts_of
from federation.placement.members import member_of

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
GPU = "nvidia.com/gpu"
DEDICATED = {"key": "dedicated", "value": "db", "effect": "NoSchedule"}


def node(gpus=0, taints=(), **labels):
    allocatable = {"cpu": "8", "memory": "8Gi", "pods": "110", GPU: str(gpus)}
    status = {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": allocatable}
    return {"metadata": {"labels": labels}, "spec": {"taints": list(taints)}, "status": status}


def facts(*given, used_gpus=0):
    nodes, pods = Nodes(), Pods()
    nodes.count({**one, "metadata": {**one["metadata"], "name": f"n{at}"}} for at, one in enumerate(given))
    pods.count([{"spec": {"nodeName": "n0", "containers": [{"resources": {"requests": {GPU: used_gpus}}}]}}])
    return facts_of("v1.36.2", [], nodes, pods)


def member(name, *nodes, used_gpus=0):
    status = facts(*nodes, used_gpus=used_gpus) | {"phase": "Ready", "apis": None}
    return member_of({"metadata": {"name": name}, "status": status})


def workload(replicas=4, gpus=0, **pod):
    container = {"name": "c", "resources": {"limits": {GPU: gpus}} if gpus else {}}
    spec = {"replicas": replicas, "template": {"spec": {"containers": [container], **pod}}}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


def shares(found):
    return {one.cluster: one.replicas for one in found.assignments}


def pod(owner: str, kind: str = "ReplicaSet", node: str = "", waits: float | None = None, digest: str = "") -> Any:
    api_version = "batch/v1" if kind == "Job" else "apps/v1"
    reference = {"apiVersion": api_version, "kind": kind, "name": owner, "controller": True}
    metadata = {"namespace": "shop", "labels": {"pod-template-hash": digest}, "ownerReferences": [reference]}
    conditions = []
    if waits is not None:
        since = format_time(NOW - dt.timedelta(seconds=waits))
        unscheduled = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        conditions = [{**unscheduled, "lastTransitionTime": since}]
    return {"metadata": metadata, "spec": {"nodeName": node}, "status": {"conditions": conditions}}
