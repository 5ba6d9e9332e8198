"""The objects that a failover or a move would create in a cluster, and the Pods and claims that follow. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from msgspec.structs import replace

from cluster.data.applications.finished_jobs import is_finished_job, without_pods
from cluster.data.applications.objects import cleaned
from cluster.data.applications.scheduling.expected_pods import MAX_PODS
from cluster.data.applications.workloads import effective_pod, is_switched, pod_of, stop_switch
from cluster.data.kinds import CLAIMS, SCHEDULES, kind_of
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from federation.api.refs import Ref, ref_of
from federation.applications.inventory.expected import essential_pods
from federation.placement.dropped_fields import allows_dropped_fields
from federation.placement.kind_rules import NO_PATHS
from federation.placement.members import Member
from federation.placement.plans import Assignment
from federation.placement.policies import OverridePolicy
from federation.placement.record import Record
from federation.placement.rendering.overrides import override
from federation.placement.rendering.render import render
from federation.placement.workloads import is_divided, replicas_of

_NO_UID = "00000000-0000-0000-0000-000000000000"
_POD_OWNERS = {"Deployment": "ReplicaSet", "CronJob": "Job"}


@dataclass(frozen=True, slots=True)
class Planned:
    obj: Object
    is_federated: bool = False
    """The federation applies it, and adopts an equal object. Otherwise it is only created if its name is free."""
    overwrites: bool = False
    may_drop_fields: bool = False
    is_operated: bool = False
    """An operator may create the ServiceAccount of its Pods."""
    fault: str = ""
    """Why its overrides do not apply."""

    @property
    def ref(self) -> Ref:
        return ref_of(self.obj)

    @property
    def is_essential(self) -> bool:
        """Whether it is a claim, or has Pods without which the application would not run."""
        is_operated_pod = self.is_operated and self.ref.kind == "Pod"
        return self.ref.kind == CLAIMS.kind or is_operated_pod or bool(pod_of(self.obj) and essential_pods(self.obj))


def federated(
    template: Object, record: Record, source: str, target: Member, overrides: Iterable[OverridePolicy]
) -> Planned:
    """Render a template for a target that gets the source's share of it."""
    share = next((each for each in record.clusters if each.cluster == source), None)
    assignment = replace(share, surge=0) if share else Assignment(target.name)
    if is_divided(template) and assignment.replicas is None:
        replicas = (share.scaled or share.initial or 1) if share else replicas_of(template)
        assignment = replace(assignment, replicas=replicas)
    data_cluster = target.name if record.follows or record.data else ""
    result = override(
        render(template, assignment, record.rule.parsed() if record.rule else NO_PATHS), target, overrides, data_cluster
    )
    obj = without_pods(result.obj) if is_finished_job(template) else result.obj
    if is_schedule := record.data is not None and obj["kind"] == SCHEDULES.kind:
        obj["spec"].pop("drill", None)
    return Planned(
        obj,
        is_federated=True,
        overwrites=record.overwrite,
        may_drop_fields=is_schedule or allows_dropped_fields(template),
        fault=result.fault,
    )


def operated_pod(pod: Object) -> Planned:
    """Return a running Pod as its operator would create it, without the default PriorityClass of its cluster."""
    obj, entries = cleaned(pod, key_of(pod).namespace), pod["metadata"].get("managedFields") or ()
    owned = [(entry.get("fieldsV1") or {}).get("f:spec", {}) for entry in entries]
    if any(owned) and not any("f:priorityClassName" in fields for fields in owned):
        obj["spec"].pop("priorityClassName", None)
    obj["metadata"]["ownerReferences"] = pod["metadata"].get("ownerReferences") or []
    return Planned(obj, is_operated=True)


def pod_count(workload: Object) -> int:
    """Return how many Pods run at least. A CronJob has none most of the time."""
    if workload["kind"] == "CronJob":
        return 0
    count = replicas_of(workload)
    return min(count, workload["spec"].get("completions") or count, MAX_PODS)


def first_pod(workload: Object) -> Object | None:
    """Return a Pod as the workload's controller would create it, or None if it would create none."""
    if (template := pod_of(workload)) is None or template is workload:
        return template
    if is_switched(workload, stop_switch(workload)) or not replicas_of(workload):
        return None
    namespace, name = key_of(workload)
    kind = _POD_OWNERS.get(workload["kind"], workload["kind"])
    owner = {"apiVersion": workload["apiVersion"], "kind": kind, "name": name, "uid": _NO_UID, "controller": True}
    metadata: Object = {"namespace": namespace, "name": f"{name[:57].rstrip('.-')}-0", "ownerReferences": [owner]}
    metadata |= {"labels": labels_of(template), "annotations": annotations_of(template)}
    spec = dict(effective_pod(workload)["spec"])
    if kind == "StatefulSet":
        metadata["name"] = pod_name = next(_replica_names(workload))
        own = [name_of(each) for each in workload["spec"].get("volumeClaimTemplates") or ()]
        spec["volumes"] = [
            *({"name": each, "persistentVolumeClaim": {"claimName": f"{each}-{pod_name}"}} for each in own),
            *(spec.get("volumes") or ()),
        ]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def replica_claims(workload: Object) -> Iterator[Object]:
    """Yield the claims that the controller of a StatefulSet would create."""
    templates = workload["spec"].get("volumeClaimTemplates") if kind_of(workload) == "StatefulSet.apps" else None
    for template in templates or ():
        labels = labels_of(template) | ((workload["spec"].get("selector") or {}).get("matchLabels") or {})
        for pod_name in _replica_names(workload):
            metadata: Object = {"name": f"{name_of(template)}-{pod_name}", "namespace": key_of(workload).namespace}
            metadata |= {"labels": labels, "annotations": annotations_of(template)}
            yield {"apiVersion": "v1", "kind": CLAIMS.kind, "metadata": metadata, "spec": template["spec"]}


def _replica_names(stateful_set: Object) -> Iterator[str]:
    start = (stateful_set["spec"].get("ordinals") or {}).get("start", 0)
    return (f"{name_of(stateful_set)}-{start + index}" for index in range(pod_count(stateful_set)))
