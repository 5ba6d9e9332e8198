"""
The Pods that would use some claims if their present Pods were deleted. Pure.

A workload's template decides that, because a claim may have no Pod, or one of an earlier template. A Pod of the current
template stands in for it, because only that shows what admission webhooks add.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import NamedTuple

from cluster.data.applications.scheduling.expected_pods import MAX_PODS
from cluster.data.applications.workloads import effective_pod, is_replica_claim, mounted_claims
from cluster.machinery.objects import (
    Key,
    Object,
    controller_of,
    has_condition,
    is_being_deleted,
    key_of,
    labels_of,
    name_of,
)

_REVISION = "controller-revision-hash"


class _Need(IntEnum):
    SERVICE, RUNNING_JOB, IDLE = range(3)


class Successors(NamedTuple):
    """A Pod has a `nodeName` only if its template has one."""

    needed: Sequence[Object] = ()
    others: Sequence[Object] = ()
    """Those of less urgent workloads. A backup's Job or a stopped Deployment must not keep a database from moving."""
    is_idle: bool = False
    """The needed ones do not run now."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Admission:
    """What the API server adds to a template's Pods, as far as it affects their scheduling."""

    runtime_class: Callable[[Key], Object | None] = lambda _: None
    priority_classes: Callable[[], Sequence[Object]] = tuple
    limit_ranges: Callable[[str], Sequence[Object]] = lambda _: ()

    def apply(self, spec: Object, namespace: str) -> Object:
        defaults: Object = {}
        for limit_range in sorted(self.limit_ranges(namespace), key=name_of):
            items = (item for item in limit_range["spec"].get("limits") or () if item.get("type") == "Container")
            defaults = next((item.get("defaultRequest") or {} for item in items), Object()) | defaults
        spec = spec | {
            kind: [_with_defaults(each, defaults, spec) for each in spec.get(kind) or ()]
            for kind in ("containers", "initContainers")
        }
        if runtime := self.runtime_class(Key("", spec.get("runtimeClassName") or "")):
            rules = runtime.get("scheduling") or {}
            spec["nodeSelector"] = (spec.get("nodeSelector") or {}) | (rules.get("nodeSelector") or {})
            spec["tolerations"] = [*(spec.get("tolerations") or ()), *(rules.get("tolerations") or ())]
            spec["overhead"] = (runtime.get("overhead") or {}).get("podFixed")
        name = spec.get("priorityClassName")
        for each in self.priority_classes():
            if name_of(each) == name or (not name and each.get("globalDefault")):
                spec |= {"priority": each.get("value"), "preemptionPolicy": each.get("preemptionPolicy")}
        return spec


def _with_defaults(container: Object, defaults: Object, spec: Object) -> Object:
    resources, ports = container.get("resources") or {}, container.get("ports")
    requests = defaults | (resources.get("limits") or {}) | (resources.get("requests") or {})
    if ports and spec.get("hostNetwork"):
        ports = [port | {"hostPort": port["containerPort"]} for port in ports]
    return container | {"resources": resources | {"requests": requests}, "ports": ports}


def claim_patterns(workload: Object) -> list[str]:
    """Return the claims that a workload mounts. For those of a claim template, it is the name without the ordinal."""
    templates = workload["spec"].get("volumeClaimTemplates") or ()
    prefixes = [f"{name_of(template)}-{name_of(workload)}-" for template in templates]
    return [*mounted_claims(effective_pod(workload)).values(), *prefixes]


def successors_of(
    claims: Collection[str], pods: Sequence[Object], workloads: Sequence[Object], admission: Admission
) -> Successors:
    """`pods` and `workloads` are those that mount one of the claims, including ReplicaSets and Jobs."""
    by_uid = {each["metadata"]["uid"]: each for each in workloads}
    found = [(_Need.SERVICE, _like(pod, {})) for pod in pods if _owner(pod) not in by_uid]
    for workload in sorted(workloads, key=name_of):
        users = _Workload(workload, by_uid, pods, admission)
        own = list(users.by_ordinal(claims) if workload["kind"] == "StatefulSet" else users.replicas())
        found += _without_surplus(own, {name_of(pod) for pod in pods if pod["spec"].get("nodeName")})
    first = min((need for need, _ in found), default=_Need.IDLE)
    needed, others = [pod for need, pod in found if need is first], [pod for need, pod in found if need is not first]
    return Successors(needed, others, first is _Need.IDLE)


def _without_surplus(own: Sequence[tuple[_Need, Object]], placed: Collection[str]) -> list[tuple[_Need, Object]]:
    """Of a workload's Pods, another node must run those that have a node now, and at least one."""
    kept = {index for index, (_, pod) in enumerate(own) if name_of(pod) in placed} or {0}
    return [(need if index in kept else _Need.IDLE, pod) for index, (need, pod) in enumerate(own)]


def _owner(obj: Object) -> str:
    return str((controller_of(obj) or {}).get("uid", ""))


def _is_finished(workload: Object) -> bool:
    return workload["kind"] == "Job" and (has_condition(workload, "Complete") or has_condition(workload, "Failed"))


def _like(pod: Object, template_spec: Object) -> Object:
    metadata = {"name": name_of(pod), "namespace": key_of(pod).namespace, "labels": labels_of(pod)}
    return {"metadata": metadata, "spec": pod["spec"] | {"nodeName": template_spec.get("nodeName")}}


class _Workload:
    def __init__(
        self, own: Object, all_by_uid: dict[str, Object], pods: Sequence[Object], admission: Admission
    ) -> None:
        self._own, self._all, self._admission = own, all_by_uid, admission
        self._template, uid = effective_pod(own), own["metadata"]["uid"]
        self._children = [each for each in all_by_uid.values() if _owner(each) == uid and not _is_finished(each)]
        owners = {uid, *(each["metadata"]["uid"] for each in self._children)}
        self._pods = [pod for pod in pods if _owner(pod) in owners]

    def replicas(self) -> Iterator[tuple[_Need, Object]]:
        """In a rollout, a ReplicaSet replaces its running Pods, whether or not those of the new template can start."""
        kind, spec = self._own["kind"], self._own["spec"]
        is_history = kind == "ReplicaSet" and _owner(self._own) and not spec.get("replicas")
        is_covered = self._children if kind == "CronJob" else kind != "Job" and _owner(self._own) in self._all
        if is_history or is_covered or _is_finished(self._own):
            return
        if kind in ("Job", "CronJob"):
            need, count = _Need.IDLE if kind == "CronJob" or spec.get("suspend") else _Need.RUNNING_JOB, 1
        else:
            count = len(self._pods) if kind == "DaemonSet" else spec.get("replicas", 1)
            need, count = _Need.SERVICE if count else _Need.IDLE, min(count or 1, MAX_PODS)
        kept = [pod for pod in self._pods if self._is_current(pod) or not is_being_deleted(pod)]
        kept.sort(key=lambda pod: (pod.get("status", {}).get("phase") != "Running", not self._is_current(pod)))
        for pod in kept[:count]:
            yield need, _like(pod, self._template_of(pod))
        yield from [(need, self._from_template(name_of(self._own), {}))] * (count - len(kept))

    def by_ordinal(self, claims: Collection[str]) -> Iterator[tuple[_Need, Object]]:
        spec, name, status = self._own["spec"], name_of(self._own), self._own.get("status") or {}
        templates = list(map(name_of, spec.get("volumeClaimTemplates") or ()))
        start, count = (spec.get("ordinals") or {}).get("start", 0), spec.get("replicas", 1)
        partition = ((spec.get("updateStrategy") or {}).get("rollingUpdate") or {}).get("partition", 0)
        own = (claim for claim in claims for each in templates if is_replica_claim(claim, f"{each}-{name}"))
        ordinals = {int(claim.rpartition("-")[2]) for claim in own}
        if any(claim in claims for claim in mounted_claims(self._template).values()):
            ordinals.update(range(start, start + min(count or 1, MAX_PODS)))
        is_observed = status.get("observedGeneration") == self._own["metadata"].get("generation")
        for ordinal in sorted(ordinals):
            need = _Need.SERVICE if start <= ordinal < start + count else _Need.IDLE
            pod = next((each for each in self._pods if name_of(each) == f"{name}-{ordinal}"), None)
            is_current = pod and is_observed and labels_of(pod).get(_REVISION) == status.get("updateRevision")
            if pod and (is_current or ordinal < start + partition):
                yield need, _like(pod, self._template["spec"])
            else:
                volumes = {each: f"{each}-{name}-{ordinal}" for each in templates}
                yield need, self._from_template(f"{name}-{ordinal}", volumes)

    def _template_of(self, pod: Object) -> Object:
        return dict(effective_pod(self._all[_owner(pod)])["spec"])

    def _is_current(self, pod: Object) -> bool:
        return bool(self._template_of(pod) == self._template["spec"])

    def _from_template(self, name: str, claims: dict[str, str]) -> Object:
        namespace = key_of(self._own).namespace
        spec = self._admission.apply(self._template["spec"], namespace)
        own = ({"name": volume, "persistentVolumeClaim": {"claimName": claim}} for volume, claim in claims.items())
        spec["volumes"] = [*(spec.get("volumes") or ()), *own]
        labels = (self._template.get("metadata") or {}).get("labels") or {}
        return {"metadata": {"name": name, "namespace": namespace, "labels": labels}, "spec": spec}
