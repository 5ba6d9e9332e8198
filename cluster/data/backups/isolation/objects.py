"""Which of an application's objects a drill creates, and in which form, so that production is not touched. Pure."""

import datetime as dt
import hashlib
from collections.abc import Collection, Iterable, Iterator, Sequence

from cluster.api.pod_references import containers_of
from cluster.api.resources import by_kind
from cluster.data.applications.carrying.table import IN_EVERY_NAMESPACE, RBAC, is_helm_record
from cluster.data.applications.finished_jobs import is_finished_job
from cluster.data.applications.objects import cleaned, runs_pods
from cluster.data.applications.workloads import effective_pod, mounted_claims, pod_of, replica_claims, wanted_replicas
from cluster.data.copies.pods.manifests import DEFAULT_USER
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, DRILL, FEDERATION, GROUP, SESSION, kind_of, title_of
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from cluster.machinery.timestamps import format_time, parse_time

KEPT_UNTIL = f"{GROUP}/kept-until"
"""Annotation of a preview's namespace: when the cluster deletes it."""
LONGEST_PREVIEW = dt.timedelta(days=7)
CHECK = "drill-check"
CONFIGURATION = ("Secret", "ConfigMap", "ServiceAccount", "Service")
PERMISSIONS = (f"Role.{RBAC}", f"RoleBinding.{RBAC}")
WORKLOADS = ("Deployment.apps", "StatefulSet.apps", "DaemonSet.apps", "ReplicaSet.apps", "ReplicationController", "Pod")
"""Not Jobs and CronJobs. Any kind that is not listed here could make a controller act outside the namespace."""
_PRIVATE_VOLUMES = {
    "name", "configMap", "secret", "projected", "downwardAPI", "emptyDir", "ephemeral", "image",
    "persistentVolumeClaim",
}  # fmt: skip
_EXTERNAL_FIELDS = (
    "externalIPs", "externalTrafficPolicy", "allocateLoadBalancerNodePorts", "loadBalancerClass", "loadBalancerIP",
    "loadBalancerSourceRanges",
)  # fmt: skip
_REFERENCES = {
    **dict.fromkeys(("secret", "secretRef", "secretKeyRef"), "Secret"),
    **dict.fromkeys(("configMap", "configMapRef", "configMapKeyRef"), "ConfigMap"),
}


class CannotIsolate(BackupError):
    """A second copy of the application cannot be kept apart from production, however sound its backups are."""


def namespace_name(source: str, prefix: str = "drill") -> str:
    return f"{prefix}-{source}"[:54].rstrip("-") + f"-{hashlib.sha256(source.encode()).hexdigest()[:8]}"


def preview_name(source: str) -> str:
    return namespace_name(source, "preview")


def kept_until(namespace: Object) -> dt.datetime | None:
    """Return when a preview ends, or None for a drill. A mistyped time does not end it early."""
    if (text := annotations_of(namespace).get(KEPT_UNTIL)) is None:
        return None
    latest = parse_time(namespace["metadata"]["creationTimestamp"]) + LONGEST_PREVIEW
    try:
        return min(parse_time(text), latest)
    except ValueError:
        return latest


def namespace_for(source: Object, preview_until: dt.datetime | None = None) -> Object:
    """The labels and annotations have the Pod Security level, and select what else limits the namespace."""
    name = (preview_name if preview_until else namespace_name)(name_of(source))
    copy = cleaned({**source, "apiVersion": "v1", "kind": "Namespace"}, name)
    copy["metadata"].setdefault("labels", {})[DRILL] = name
    annotations_of(copy).pop(KEPT_UNTIL, None)
    if preview_until:
        copy["metadata"].setdefault("annotations", {})[KEPT_UNTIL] = format_time(preview_until)
    return copy


def drilled_kinds(spec: Object) -> tuple[str, ...]:
    return (*CONFIGURATION, *((*PERMISSIONS, "Job.batch") if spec.get("apiServer") else ()), *WORKLOADS)


def is_from_operator(obj: Object) -> bool:
    """After a failover, an operator would create it again. A drill has no custom resource to make it do so."""
    return any(
        by_kind(owner["apiVersion"], owner["kind"]) is None for owner in obj["metadata"].get("ownerReferences") or ()
    )


def chosen(objects: Iterable[Object], spec: Object) -> list[Object]:
    """Return the objects to create. Of two with the same name, the later one counts."""
    kinds, credentials = (*drilled_kinds(spec), CLAIMS.kind), ("Secret", spec["repository"]["secretName"])
    objects = (obj for obj in objects if kind_of(obj) != "Job.batch" or is_finished_job(obj))  # it does not run
    by_name = {
        (kind_of(obj), name_of(obj)): obj for obj in objects if kind_of(obj) in kinds and not is_helm_record(obj)
    }
    mentioned = {reference for obj in filter(runs_pods, by_name.values()) for reference in _references(pod_of(obj))}
    return [obj for key, obj in by_name.items() if key != credentials or key in mentioned]


def shared_with_node(obj: Object) -> str:
    """Name what would let the Pods of a workload reach outside their namespace, or return an empty string."""
    if not runs_pods(obj) or (pod := pod_of(obj)) is None:
        return ""
    spec = _without(pod["spec"], _skipped_containers(obj))
    shared = [field for field in ("hostNetwork", "hostPID", "hostIPC") if spec.get(field)]
    shared += [f"the volume {each['name']}" for each in spec.get("volumes") or () if each.keys() - _PRIVATE_VOLUMES]
    if any(map(_is_privileged, containers_of(spec))):
        shared.append("a privileged container")
    return next(iter(shared), "")


def is_left_out(obj: Object) -> bool:
    """Return whether a drill does without a workload: it cannot be isolated, and has no data to recover."""
    return bool(shared_with_node(obj)) and not _has_claims(obj)


def omissions(obj: Object) -> list[str]:
    """Describe what a drill leaves out of an object: a whole workload, or some of its init containers."""
    if is_left_out(obj):
        return [describe_shared(obj)]
    return [f"the privileged init container {each['name']} of {title_of(obj)}" for each in _skipped_containers(obj)]


def _has_claims(obj: Object) -> bool:
    pod = pod_of(obj) if runs_pods(obj) else None
    return pod is not None and bool(mounted_claims(pod) or obj["spec"].get("volumeClaimTemplates"))


def _is_privileged(container: Object) -> bool:
    return bool((container.get("securityContext") or {}).get("privileged"))


def _skipped_containers(obj: Object) -> list[Object]:
    """
    Return the privileged init containers of a workload with claims, except sidecars.

    The charts of many databases use one to tune the node's kernel, such as `vm.max_map_count`. A drill must not run
    it, but can still show that the database starts on its data.
    """
    if not _has_claims(obj) or (pod := pod_of(obj)) is None:
        return []
    containers = pod["spec"].get("initContainers") or ()
    return [each for each in containers if _is_privileged(each) and each.get("restartPolicy") != "Always"]


def _without(spec: Object, skipped: Sequence[Object]) -> Object:
    """Return a Pod's spec without these init containers, and without the `hostPath` volumes that nothing else uses."""
    if not skipped:
        return spec
    spec = {**spec, "initContainers": [each for each in spec["initContainers"] if each not in skipped]}
    used = {mount["name"] for each in containers_of(spec) for mount in each.get("volumeMounts") or ()}
    volumes = [each for each in spec.get("volumes") or () if "hostPath" not in each or each["name"] in used]
    return {**spec, "volumes": volumes}


def describe_shared(workload: Object) -> str:
    return f"{title_of(workload)}, which has {shared_with_node(workload)}"


def isolated(obj: Object, namespace: str) -> Object:
    """Return the copy for a drill's namespace. Raises CannotIsolate if it would reach outside of it."""
    if shared := shared_with_node(obj):
        raise CannotIsolate(f"{title_of(obj)} cannot be kept apart from production, because it has {shared}")
    copy = cleaned(obj, namespace)
    if kind_of(copy) == "Service":
        make_internal(copy)
    if runs_pods(obj) and (pod := pod_of(copy)) is not None:
        pod["spec"].update(_without(pod["spec"], _skipped_containers(copy)))
        _confine(pod)
        # A federation may have stopped it for the backup.
        (pod["spec"].get("nodeSelector") or {}).pop(f"{FEDERATION}stopped", None)
        if copy["spec"].get("replicas") == 0:
            copy["spec"]["replicas"] = wanted_replicas(obj)
    return copy


def scaled_down(objects: Iterable[Object], claims: Collection[str]) -> list[tuple[Object, int]]:
    """Return the workloads without replicas that have to start for all claims to be in use, with their replicas."""
    workloads, found = list(filter(runs_pods, objects)), []
    used = {claim for obj in workloads if wanted_replicas(obj) for claim in _claims_of(obj, claims)}
    for obj in workloads:
        if (own := _claims_of(obj, claims)) and not wanted_replicas(obj) and not own <= used:
            found.append((obj, len(replica_claims(obj, claims))))
            used |= own
    return found


def _claims_of(workload: Object, claims: Collection[str]) -> set[str]:
    return {claim for replica in replica_claims(workload, claims) for claim in replica.values()}


def owned(obj: Object, namespace: Object) -> Object:
    """`kubectl drain` stops at a Pod that has no controller."""
    if kind_of(obj) != "Pod":
        return obj
    owner = {"apiVersion": "v1", "kind": "Namespace", "name": name_of(namespace), "uid": namespace["metadata"]["uid"]}
    return {**obj, "metadata": {**obj["metadata"], "ownerReferences": [{**owner, "controller": True}]}}


def make_internal(service: Object) -> None:
    """An annotation could ask for a DNS name or a load balancer."""
    spec = service["spec"]
    service["metadata"].pop("annotations", None)
    if spec.get("type") != "ExternalName":
        spec["type"] = "ClusterIP"
    for field in _EXTERNAL_FIELDS:
        spec.pop(field, None)
    for port in spec.get("ports") or ():
        port.pop("nodePort", None)


def _confine(pod: Object) -> None:
    spec = pod["spec"]
    labels_of(pod).pop(SESSION, None)  # the Pods of the restore may reach the bucket
    for field in ("priorityClassName", "priority", "preemptionPolicy"):  # it must not preempt production
        spec.pop(field, None)
    for container in containers_of(spec):
        for port in container.get("ports") or ():
            port.pop("hostPort", None)
            port.pop("hostIP", None)


def own_container(name: str, image: str, command: Sequence[str]) -> Object:
    """Return a container of the drill itself, which every Pod Security level admits."""
    security = {
        "runAsNonRoot": True,
        "runAsUser": DEFAULT_USER,
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    resources = {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"cpu": "500m", "memory": "128Mi"}}
    return {"name": name, "image": image, "command": [*command], "securityContext": security, "resources": resources}


def own_pod_spec(container: Object) -> Object:
    return {
        "containers": [container],
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
    }


def check_pod(check: Object, namespace: str) -> Object:
    """The name of each volume mount is that of a claim."""
    mounts = check.get("volumeMounts") or ()
    volumes = {claim: f"claim-{number}" for number, claim in enumerate(sorted({mount["name"] for mount in mounts}))}
    container = {**check, "name": "check", "terminationMessagePolicy": "FallbackToLogsOnError"}
    container["volumeMounts"] = [{**mount, "name": volumes[mount["name"]]} for mount in mounts]
    spec = {
        "containers": [container],
        "volumes": [{"name": name, "persistentVolumeClaim": {"claimName": claim}} for claim, name in volumes.items()],
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": CHECK, "namespace": namespace}, "spec": spec}
    return isolated(pod, namespace)


def missing_reference(workloads: Iterable[Object], present: Collection[tuple[str, str]]) -> str:
    """Name an object without which a workload's Pods cannot start. `present` has kinds and names."""
    for workload in workloads:
        for kind, name in _references(effective_pod(workload)) if workload["spec"].get("replicas") != 0 else ():
            if (kind, name) not in present and (kind, name) not in IN_EVERY_NAMESPACE:
                return f"{title_of(workload)} needs {kind} {name}, which a recovery would not have"
    return ""


def _references(part: object) -> Iterator[tuple[str, str]]:
    for field, value in part.items() if isinstance(part, dict) else enumerate(part) if isinstance(part, list) else ():
        if field == "serviceAccountName" and value and isinstance(value, str):
            yield "ServiceAccount", value
        elif field in _REFERENCES and isinstance(value, dict) and not value.get("optional"):
            yield _REFERENCES[str(field)], value.get("secretName") or value.get("name") or ""
        elif field != "metadata":
            yield from _references(value)
