"""
Export object state as kube-state-metrics series, and that of replicated claims, from the controllers' informers.

An object's lines are rendered on the first scrape and cached until it changes.
Source of names and labels: kubernetes/kube-state-metrics, docs/metrics.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from cluster import prometheus_text
from cluster.api import resources
from cluster.clock import utc_now
from cluster.controller_manager.context import SharedInformers
from cluster.data.replicas.survival import Verdict, local_claims, verdicts
from cluster.machinery.objects import Object, controller_of
from cluster.machinery.quantity import Quantity
from cluster.machinery.timestamps import parse_time

PATH = "/metrics/objects"
Sample = tuple[str, Mapping[str, str], float]
"""The metric name without `kube_`, additional labels, and the value."""
_UNITS = {"cpu": "core", "memory": "byte", "ephemeral_storage": "byte", "storage": "byte"}


def _amounts(name: str, amounts: Mapping[str, Any] | None, **labels: str) -> Iterator[Sample]:
    for resource, amount in (amounts or {}).items():
        shown = resource.replace("-", "_").replace("/", "_").replace(".", "_")
        message = {**labels, "resource": shown, "unit": _UNITS.get(shown, "integer")}
        yield name, message, float(Quantity.parse(amount).decimal)


def _numbers(prefix: str, values: Mapping[str, Any] | None, names: Mapping[str, str]) -> Iterator[Sample]:
    for field, name in names.items():
        yield f"{prefix}_{name}", {}, float((values or {}).get(field) or 0)


def _conditions(name: str, obj: Object, states: Iterable[str] = ("true", "false", "unknown")) -> Iterator[Sample]:
    for condition in (obj.get("status") or {}).get("conditions") or ():
        for state in states:
            yield name, {"condition": condition["type"], "status": state}, float(condition["status"].lower() == state)


def _time(text: str | None) -> float:
    return parse_time(text).timestamp() if text else 0.0


def _pod(pod: Object) -> Iterator[Sample]:
    spec, status = pod["spec"], pod.get("status") or {}
    node, owner = spec.get("nodeName") or "", controller_of(pod) or {}
    kind, name = owner.get("kind", ""), owner.get("name", "")
    yield "pod_info", {
        "node": node, "host_ip": status.get("hostIP") or "", "pod_ip": status.get("podIP") or "",
        "created_by_kind": kind, "created_by_name": name, "priority_class": spec.get("priorityClassName") or "",
        "host_network": str(bool(spec.get("hostNetwork"))).lower(),
    }, 1.0  # fmt: skip
    yield "pod_owner", {"owner_kind": kind, "owner_name": name, "owner_is_controller": str(bool(owner)).lower()}, 1.0
    yield "pod_created", {}, _time(pod["metadata"].get("creationTimestamp"))
    if status.get("startTime"):
        yield "pod_start_time", {}, _time(status["startTime"])
    for phase in ("Pending", "Succeeded", "Failed", "Unknown", "Running"):
        yield "pod_status_phase", {"phase": phase}, float(status.get("phase") == phase)
    ready = next(
        (condition["status"].lower() for condition in status.get("conditions") or () if condition["type"] == "Ready"),
        "",
    )
    for state in ("true", "false", "unknown"):
        yield "pod_status_ready", {"condition": state}, float(ready == state)
    if status.get("reason"):
        yield "pod_status_reason", {"reason": status["reason"]}, 1.0
    for container in spec["containers"]:
        requirements, container_labels = (
            container.get("resources") or {},
            {"container": container["name"], "node": node},
        )
        yield from _amounts("pod_container_resource_requests", requirements.get("requests"), **container_labels)
        yield from _amounts("pod_container_resource_limits", requirements.get("limits"), **container_labels)
    for container in status.get("containerStatuses") or ():
        yield from _container(container)


def _container(message: Object) -> Iterator[Sample]:
    labels, state = {"container": message["name"]}, message.get("state") or {}
    image_labels = {"image": message.get("image") or "", "image_id": message.get("imageID") or "", "container_id": ""}
    yield "pod_container_info", {**labels, **image_labels, "container_id": message.get("containerID") or ""}, 1.0
    yield "pod_container_status_restarts_total", labels, float(message.get("restartCount") or 0)
    yield "pod_container_status_ready", labels, float(bool(message.get("ready")))
    for name in ("running", "waiting", "terminated"):
        yield f"pod_container_status_{name}", labels, float(name in state)
        if reason := (state.get(name) or {}).get("reason"):
            yield f"pod_container_status_{name}_reason", {**labels, "reason": reason}, 1.0
    if reason := ((message.get("lastState") or {}).get("terminated") or {}).get("reason"):
        yield "pod_container_status_last_terminated_reason", {**labels, "reason": reason}, 1.0


def _node(node: Object) -> Iterator[Sample]:
    spec, status = node.get("spec") or {}, node.get("status") or {}
    facts = status.get("nodeInfo") or {}
    addresses = {address["type"]: address["address"] for address in status.get("addresses") or ()}
    yield "node_info", {
        "kernel_version": facts.get("kernelVersion", ""), "os_image": facts.get("osImage", ""),
        "container_runtime_version": facts.get("containerRuntimeVersion", ""),
        "kubelet_version": facts.get("kubeletVersion", ""), "system_uuid": facts.get("systemUUID", ""),
        "internal_ip": addresses.get("InternalIP", ""),
    }, 1.0  # fmt: skip
    yield "node_spec_unschedulable", {}, float(bool(spec.get("unschedulable")))
    for taint in spec.get("taints") or ():
        yield "node_spec_taint", {key: taint.get(key) or "" for key in ("key", "value", "effect")}, 1.0
    for label in node["metadata"].get("labels") or {}:
        if label.startswith("node-role.kubernetes.io/"):
            yield "node_role", {"role": label.partition("/")[2]}, 1.0
    yield from _amounts("node_status_capacity", status.get("capacity"))
    yield from _amounts("node_status_allocatable", status.get("allocatable"))
    yield from _conditions("node_status_condition", node)


def _workload(kind: str, spec: Mapping[str, str], status: Mapping[str, str]) -> Callable[[Object], Iterator[Sample]]:
    """Return a sample generator for a workload kind. `spec` and `status` map fields to metric names."""

    def samples(obj: Object) -> Iterator[Sample]:
        yield f"{kind}_created", {}, _time(obj["metadata"].get("creationTimestamp"))
        yield f"{kind}_metadata_generation", {}, float(obj["metadata"].get("generation") or 0)
        yield from _numbers(kind, obj["spec"], spec)
        yield from _numbers(kind, obj.get("status"), {"observedGeneration": "status_observed_generation", **status})
        owner = controller_of(obj) or {}
        labels = {"owner_kind": owner.get("kind", ""), "owner_name": owner.get("name", "")}
        yield f"{kind}_owner", {**labels, "owner_is_controller": str(bool(owner)).lower()}, 1.0

    return samples


def _deployment(obj: Object) -> Iterator[Sample]:
    status = {
        "replicas": "status_replicas", "availableReplicas": "status_replicas_available",
        "unavailableReplicas": "status_replicas_unavailable", "updatedReplicas": "status_replicas_updated",
        "readyReplicas": "status_replicas_ready",
    }  # fmt: skip
    yield from _workload("deployment", {"replicas": "spec_replicas", "paused": "spec_paused"}, status)(obj)
    yield from _conditions("deployment_status_condition", obj)


def _stateful_set(obj: Object) -> Iterator[Sample]:
    status = {
        "replicas": "status_replicas", "readyReplicas": "status_replicas_ready",
        "availableReplicas": "status_replicas_available", "currentReplicas": "status_replicas_current",
        "updatedReplicas": "status_replicas_updated",
    }  # fmt: skip
    yield from _workload("statefulset", {"replicas": "replicas"}, status)(obj)
    for role in ("current", "update"):
        if revision := (obj.get("status") or {}).get(f"{role}Revision"):
            yield f"statefulset_status_{role}_revision", {"revision": revision}, 1.0


def _job(obj: Object) -> Iterator[Sample]:
    status = obj.get("status") or {}
    yield from _workload("job", {"completions": "spec_completions", "parallelism": "spec_parallelism"}, {
        "active": "status_active", "failed": "status_failed", "succeeded": "status_succeeded",
    })(obj)  # fmt: skip
    if status.get("startTime"):
        yield "job_status_start_time", {}, _time(status["startTime"])
    for condition in status.get("conditions") or ():
        if condition["type"] in ("Complete", "Failed") and condition["status"] == "True":
            yield f"job_{condition['type'].lower()}", {"condition": "true"}, 1.0


def _autoscaler(obj: Object) -> Iterator[Sample]:
    spec = {"minReplicas": "spec_min_replicas", "maxReplicas": "spec_max_replicas"}
    status = {"currentReplicas": "status_current_replicas", "desiredReplicas": "status_desired_replicas"}
    yield from _workload("horizontalpodautoscaler", spec, status)(obj)
    yield from _conditions("horizontalpodautoscaler_status_condition", obj)
    target = obj["spec"]["scaleTargetRef"]
    labels = {"scaletargetref_kind": target["kind"], "scaletargetref_name": target["name"]}
    yield "horizontalpodautoscaler_info", labels, 1.0


def _claim(obj: Object) -> Iterator[Sample]:
    spec, status = obj["spec"], obj.get("status") or {}
    labels = {"storageclass": spec.get("storageClassName") or "", "volumename": spec.get("volumeName") or ""}
    yield "persistentvolumeclaim_info", labels, 1.0
    for phase in ("Lost", "Bound", "Pending"):
        yield "persistentvolumeclaim_status_phase", {"phase": phase}, float(status.get("phase") == phase)
    for mode in spec.get("accessModes") or ():
        yield "persistentvolumeclaim_access_mode", {"access_mode": mode}, 1.0
    requested = ((spec.get("resources") or {}).get("requests") or {}).get("storage", "0")
    yield "persistentvolumeclaim_resource_requests_storage_bytes", {}, float(Quantity.parse(requested).value)


def _volume(obj: Object) -> Iterator[Sample]:
    for phase in ("Pending", "Available", "Bound", "Released", "Failed"):
        yield "persistentvolume_status_phase", {"phase": phase}, float(obj.get("status", {}).get("phase") == phase)


def _namespace(obj: Object) -> Iterator[Sample]:
    yield "namespace_created", {}, _time(obj["metadata"].get("creationTimestamp"))
    for phase in ("Active", "Terminating"):
        yield "namespace_status_phase", {"phase": phase}, float((obj.get("status") or {}).get("phase") == phase)


def _quota(obj: Object) -> Iterator[Sample]:
    for kind in ("hard", "used"):
        for resource, amount in ((obj.get("status") or {}).get(kind) or {}).items():
            yield "resourcequota", {"resource": resource, "type": kind}, float(Quantity.parse(amount).decimal)


_DAEMONS = {
    "currentNumberScheduled": "status_current_number_scheduled", "numberAvailable": "status_number_available",
    "desiredNumberScheduled": "status_desired_number_scheduled", "numberReady": "status_number_ready",
    "numberMisscheduled": "status_number_misscheduled", "updatedNumberScheduled": "status_updated_number_scheduled",
    "numberUnavailable": "status_number_unavailable",
}  # fmt: skip
_BUDGETS = {
    "currentHealthy": "status_current_healthy", "desiredHealthy": "status_desired_healthy",
    "disruptionsAllowed": "status_pod_disruptions_allowed", "expectedPods": "status_expected_pods",
}  # fmt: skip
_REPLICAS = {"replicas": "status_replicas", "readyReplicas": "status_ready_replicas"}
KINDS: Mapping[str, tuple[str, Callable[[Object], Iterator[Sample]]]] = {
    "pods": ("pod", _pod),
    "nodes": ("node", _node),
    "namespaces": ("namespace", _namespace),
    "deployments.apps": ("deployment", _deployment),
    "replicasets.apps": ("replicaset", _workload("replicaset", {"replicas": "spec_replicas"}, _REPLICAS)),
    "statefulsets.apps": ("statefulset", _stateful_set),
    "daemonsets.apps": ("daemonset", _workload("daemonset", {}, _DAEMONS)),
    "jobs.batch": ("job_name", _job),
    "horizontalpodautoscalers.autoscaling": ("horizontalpodautoscaler", _autoscaler),
    "poddisruptionbudgets.policy": ("poddisruptionbudget", _workload("poddisruptionbudget", {}, _BUDGETS)),
    "persistentvolumeclaims": ("persistentvolumeclaim", _claim),
    "persistentvolumes": ("persistentvolume", _volume),
    "resourcequotas": ("resourcequota", _quota),
}
"""For each resource: the label that holds the object's name, and the sample generator."""


class ObjectSeries:
    def __init__(self) -> None:
        self._informers: SharedInformers | None = None
        self._cache: dict[str, tuple[str, dict[str, list[str]]]] = {}
        """The resourceVersion and rendered lines of each object, by UID."""

    def follow(self, informers: SharedInformers) -> None:
        """Start exporting from these informers. Called when this process becomes the leader."""
        self._informers = informers

    def text(self) -> str:
        """Return the metrics in the Prometheus text format; empty unless this process is the leader."""
        families: dict[str, list[str]] = {}
        kept: dict[str, tuple[str, dict[str, list[str]]]] = {}
        for qualified in KINDS:
            for obj in self._objects(qualified):
                metadata = obj["metadata"]
                rendered = self._cache.get(metadata["uid"])
                if rendered is None or rendered[0] != metadata["resourceVersion"]:
                    rendered = metadata["resourceVersion"], lines_of(qualified, obj)
                kept[metadata["uid"]] = rendered
                for name, lines in rendered[1].items():
                    families.setdefault(name, []).extend(lines)
        self._cache = kept
        claims = local_claims(*map(self._objects, ("persistentvolumeclaims", "persistentvolumes", "namespaces")))
        for verdict in verdicts(claims, utc_now()):  # these change with the time too, so they are not cached
            own = {"namespace": verdict.key.namespace, "persistentvolumeclaim": verdict.key.name}
            for name, labels, value in _replicated_claim(verdict):
                families.setdefault(name, []).append(prometheus_text.sample(name, own | labels, value))
        return prometheus_text.page(prometheus_text.counters_and_gauges(families))

    def _objects(self, qualified: str) -> Iterable[Object]:
        informer = self._informers.existing(resources.named(qualified)) if self._informers is not None else None
        return informer.list() if informer is not None else ()


def _replicated_claim(verdict: Verdict) -> Iterator[tuple[str, dict[str, str], float]]:
    yield "hanse_replicated_claim_survives", {"reason": verdict.reason}, float(verdict.survives)
    yield "hanse_replicated_claim_missing_writes", {}, float(bool(verdict.missing_writes))
    if verdict.complete_until is not None:
        yield "hanse_replicated_claim_copy_timestamp_seconds", {}, verdict.complete_until.timestamp()


def lines_of(qualified: str, obj: Object) -> dict[str, list[str]]:
    """Return an object's rendered lines by metric name."""
    label, samples = KINDS[qualified]
    metadata = obj["metadata"]
    own = {label: metadata["name"], **({"namespace": metadata["namespace"]} if metadata.get("namespace") else {})}
    if qualified == "pods":
        own["uid"] = metadata["uid"]
    families: dict[str, list[str]] = {}
    for name, labels, value in samples(obj):
        families.setdefault(f"kube_{name}", []).append(prometheus_text.sample(f"kube_{name}", {**own, **labels}, value))
    return families
