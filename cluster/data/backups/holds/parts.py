"""
Which parts of an application's copy wait for its release, so that it cannot act as the original. Pure.

See cluster/decisions/0120-copies-are-held.md.
"""

import base64
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from cluster.api.pod_references import containers_of
from cluster.data.applications.carrying.table import LAST_APPLIED, RBAC
from cluster.data.applications.objects import HELM_NAME, HELM_NAMESPACE, LIMITING_KINDS, cleaned, runs_pods
from cluster.data.applications.workloads import pod_of, start_patch
from cluster.data.backups.drill_schedule import OBJECTS_KEY, pack_objects, unpack_objects
from cluster.data.backups.isolation import objects as isolation
from cluster.data.backups.validation import fault_in_objects
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, DEFINITIONS, GROUP, SCHEDULES, kind_of, title_of
from cluster.machinery.objects import Object, annotations_of, copy_object, name_of
from cluster.machinery.patches import merge_patch

NAME = "hanse-hold"
"""Of the Secret with the objects that wait, and of the NetworkPolicy that isolates the namespace."""
HOLD = f"{GROUP}/hold"
"""Label of that Secret. Its value is the namespace of the original."""
NEEDS_PRIVILEGES = f"{GROUP}/needs-privileges"
"""Annotation of that Secret if the restore was privileged. It only completes the advice, and grants nothing."""
ON_RELEASE = f"{GROUP}/on-release"
"""Annotation of an object that was changed for the hold: the merge patch that undoes that."""
_INDEX_KEY = "index"
_MAX_BYTES = 1_000_000
_JOBS = ("Job.batch", "CronJob.batch")
_HARMLESS = (
    *isolation.CONFIGURATION, *isolation.PERMISSIONS, *isolation.WORKLOADS, *_JOBS, *LIMITING_KINDS, CLAIMS.kind,
    "Namespace", "PodTemplate", "HorizontalPodAutoscaler.autoscaling", "PodDisruptionBudget.policy",
    "ResourceClaim.resource.k8s.io", "ResourceClaimTemplate.resource.k8s.io", f"{SCHEDULES.kind}.{GROUP}",
    f"{DEFINITIONS.kind}.{DEFINITIONS.group}", f"ClusterRole.{RBAC}", "StorageClass.storage.k8s.io",
    "PriorityClass.scheduling.k8s.io", "RuntimeClass.node.k8s.io",
)  # fmt: skip
"""Any other kind could open the network, or make a controller act outside the namespace. A schedule is suspended."""
_OF_TOOLS = (HELM_NAME, HELM_NAMESPACE, LAST_APPLIED, "helm.sh/resource-policy")


@dataclass(frozen=True, slots=True)
class Waiting:
    """The contents of the Secret."""

    objects: Sequence[Object]
    """As they were in the backup."""
    related: Sequence[Object]
    """The restored objects that own one of them, or that one of them owns."""
    storage_classes: Mapping[str, str]


class _Index(msgspec.Struct):
    waiting: int
    classes: dict[str, str]


def identity(obj: Object) -> tuple[str, str]:
    return kind_of(obj), name_of(obj)


def must_wait(obj: Object, *, is_isolated: bool) -> bool:
    """Return whether only the release creates an object. A suspended Job starts no Pod."""
    if kind_of(obj) not in _HARMLESS:
        return True
    if kind_of(obj) in _JOBS or not runs_pods(obj) or (pod := pod_of(obj)) is None:
        return False
    ports = [port for container in containers_of(pod["spec"]) for port in container.get("ports") or ()]
    return not is_isolated or bool(isolation.shared_with_node(obj)) or any(port.get("hostPort") for port in ports)


def held(obj: Object, namespace: str) -> Object:
    """Return a Job or a CronJob suspended, a Service internal, and any other object as it is."""
    if kind_of(obj) in _JOBS and runs_pods(obj):
        copy = merge_patch.apply(copy_object(obj), start_patch(obj))
        undo: Object = {} if copy["spec"].get("suspend") else {"spec": {"suspend": False}}
        copy["spec"]["suspend"] = True
    elif kind_of(obj) == "Service":
        copy, undo = _internal(obj, namespace)
    else:
        return obj
    if not undo:
        return obj
    copy["metadata"]["annotations"] = {**annotations_of(copy), ON_RELEASE: msgspec.json.encode(undo).decode()}
    return copy


def _internal(service: Object, namespace: str) -> tuple[Object, Object]:
    copy, released = copy_object(service), cleaned(service, namespace)
    isolation.make_internal(copy)
    copy["metadata"]["annotations"] = {key: text for key, text in annotations_of(service).items() if key in _OF_TOOLS}
    annotations = {key: text for key, text in annotations_of(released).items() if key not in _OF_TOOLS}
    left = cleaned(copy, namespace)["spec"]
    spec = {key: value for key, value in released["spec"].items() if left.get(key) != value}
    return copy, ({"metadata": {"annotations": annotations}} if annotations else {}) | ({"spec": spec} if spec else {})


def release_patch(obj: Object) -> Object:
    """Return the merge patch that undoes `held`. Raises BackupError."""
    try:
        undo = msgspec.json.decode(annotations_of(obj)[ON_RELEASE], type=dict[str, Object])
        annotations = {**undo.get("metadata", {}).get("annotations", {}), ON_RELEASE: None}
    except (msgspec.DecodeError, TypeError) as error:
        raise BackupError(f"the annotation {ON_RELEASE} of {title_of(obj)} is invalid: {error}") from error
    return {"metadata": {"annotations": annotations}, "spec": undo.get("spec", {})}


def related_to(waiting: Iterable[Object], others: Iterable[Object]) -> list[Object]:
    def owners(obj: Object) -> set[str]:
        return {owner["uid"] for owner in obj["metadata"].get("ownerReferences") or ()}

    others, waiting = list(others), list(waiting)
    uids = {obj["metadata"].get("uid") for obj in waiting}
    dependents = [obj for obj in others if owners(obj) & uids]
    needed = {uid for obj in (*waiting, *dependents) for uid in owners(obj)}
    return [obj for obj in others if obj in dependents or obj["metadata"].get("uid") in needed]


def secret_for(waiting: Waiting, namespace: str, source: str, *, privileged: bool) -> Object:
    """Raises BackupError if the objects are too large."""
    index = msgspec.json.encode(_Index(len(waiting.objects), dict(waiting.storage_classes)))
    data = {OBJECTS_KEY: pack_objects([*waiting.objects, *waiting.related]), _INDEX_KEY: index}
    if sum(map(len, data.values())) > _MAX_BYTES:
        why = "the objects that have to wait for the copy's release do not fit into a Secret"
        raise BackupError(why, "Use --preview, or --no-hold if the copy may act as the original.")
    metadata: Object = {"name": NAME, "namespace": namespace, "labels": {HOLD: source}}
    metadata |= {"annotations": {NEEDS_PRIVILEGES: "true"}} if privileged else {}
    encoded = {key: base64.b64encode(value).decode() for key, value in data.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": encoded}


def waiting_in(secret: Object) -> Waiting:
    """Raises BackupError."""
    try:
        data = {key: base64.b64decode(secret["data"][key]) for key in (OBJECTS_KEY, _INDEX_KEY)}
        index, objects = msgspec.json.decode(data[_INDEX_KEY], type=_Index), unpack_objects(data[OBJECTS_KEY])
        if fault := fault_in_objects(objects):
            raise ValueError(fault)
    except (KeyError, TypeError, ValueError) as error:
        raise BackupError(f"cannot read Secret {NAME}: {error}", "Delete it, and restore the copy again.") from error
    return Waiting(objects[: index.waiting], objects[index.waiting :], index.classes)


def is_hold(obj: Object) -> bool:
    return identity(obj) == ("Secret", NAME)


def released(objects: Sequence[Object]) -> list[Object]:
    """Return the objects in a backup of a held copy as its release would leave them. Raises BackupError."""
    waiting = [obj for secret in filter(is_hold, objects) for obj in waiting_in(secret).objects]
    present = [
        merge_patch.apply(copy_object(obj), release_patch(obj)) if ON_RELEASE in annotations_of(obj) else obj
        for obj in objects
        if not is_hold(obj)
    ]
    return list({identity(obj): obj for obj in (*waiting, *present)}.values())


def release_words(namespace: str, *, privileged: bool) -> list[str]:
    """Return the options of `provision backup release`."""
    return ["--namespace", namespace, *(["--privileged"] if privileged else [])]
