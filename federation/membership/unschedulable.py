"""
Finds a member's workloads that have unschedulable Pods, and how many of their Pods are scheduled. Pure.

A Pod counts after pending for a minute, as in Federation v1. Before that the scheduler may still find a node.
A Pod for which a pool can add a node counts only after the time that a machine has to join.
Source: kubernetes-retired/federation, pkg/federation-controller/util/podanalyzer.
"""

import datetime as dt
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from cluster.shares.tables import fair_part
from federation.api.node_fit import NodeGroup, constraints_of, why_no_node_fits
from federation.api.node_groups import amounts_of
from federation.api.node_pools import JOIN_SECONDS
from federation.api.refs import Ref, group_of

UNSCHEDULABLE_AFTER = 60.0  # seconds
MAX_ENTRIES = 500
"""Maximum number of workloads reported. The rest appear in later reports as these are resolved."""


@dataclass(slots=True)
class _Count:
    scheduled: int = 0
    stuck: int = 0


class Shortages:
    """Call `count` with a member's Pods, then read `entries`."""

    def __init__(self, now: dt.datetime, awaited: Sequence[NodeGroup] = ()) -> None:
        self._now, self._awaited = now, awaited
        self._counts: dict[Ref, _Count] = {}

    def count(self, pods: Iterable[Object]) -> None:
        """Count a batch of Pods. Pass each Pod only once."""
        for pod in pods:
            owner = workload_of(pod)
            if owner is None:
                continue
            known = self._counts.setdefault(owner, _Count())
            if (pod.get("spec") or {}).get("nodeName"):
                known.scheduled += 1
            elif _is_stuck(pod, self._now, JOIN_SECONDS if self._awaits_node(pod) else UNSCHEDULABLE_AFTER):
                known.stuck += 1

    def _awaits_node(self, pod: Object) -> bool:
        if not self._awaited:
            return False
        requests = Counter[str]()
        for container in pod["spec"].get("containers") or ():
            requests.update(amounts_of((container.get("resources") or {}).get("requests") or {}))
        return not why_no_node_fits(self._awaited, constraints_of(pod["spec"]), requests)

    def entries(self) -> list[Object]:
        """Return the sorted entries for Cluster.status.shortages."""
        short = sorted((owner, count.scheduled) for owner, count in self._counts.items() if count.stuck)
        return [
            {
                "group": owner.group,
                "kind": owner.kind,
                "namespace": owner.namespace,
                "name": owner.name,
                "replicas": scheduled,
            }
            for owner, scheduled in sorted(fair_part(((entry[0].namespace, entry) for entry in short), MAX_ENTRIES))
        ]


def shortages_of(cluster: Object) -> dict[Ref, int]:
    """Return the number of replicas that the member can run for each workload with a shortage."""
    entries = (cluster.get("status") or {}).get("shortages") or ()
    return {
        Ref(entry.get("group") or "", entry["kind"], entry["namespace"], entry["name"]): entry.get("replicas") or 0
        for entry in entries
    }


def workload_of(pod: Object) -> Ref | None:
    """Return a Pod's workload. For a ReplicaSet created by a Deployment, this is the Deployment."""
    metadata = pod["metadata"]
    owner = next(
        (reference for reference in metadata.get("ownerReferences") or () if reference.get("controller")), None
    )
    if owner is None:
        return None
    group, kind, name = group_of(owner.get("apiVersion") or ""), owner["kind"], owner["name"]
    made_from = (metadata.get("labels") or {}).get("pod-template-hash")
    if (group, kind) == ("apps", "ReplicaSet") and made_from and name.endswith(f"-{made_from}"):
        kind, name = "Deployment", name.removesuffix(f"-{made_from}")
    return Ref(group, kind, metadata.get("namespace") or "", name)


def _is_stuck(pod: Object, now: dt.datetime, seconds: float) -> bool:
    for condition in (pod.get("status") or {}).get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            since = condition.get("lastTransitionTime")
            waited = (now - parse_time(since)).total_seconds() if since else 0.0
            return condition.get("reason") == "Unschedulable" and waited >= seconds
    return False
