"""The form and the order in which copies of objects are created in another namespace or cluster. Pure."""

import re
from collections.abc import Iterable, Mapping

from cluster.api import resources
from cluster.api.storage.annotations import STORAGE_CLASS
from cluster.data.applications.carrying.rules import drop_fields, stays
from cluster.data.applications.carrying.table import ADDRESSES, NODE_PORT, RBAC, Way, is_helm_record
from cluster.data.applications.finished_jobs import is_finished_job, without_pods
from cluster.data.applications.helm_records import read_release, write_release
from cluster.data.applications.operated_claims import owner_annotation
from cluster.data.applications.workloads import can_stop, ephemeral_claims, pod_of, start_patch
from cluster.data.errors import BackupError
from cluster.data.kinds import kind_of, title_of
from cluster.machinery.objects import Object, annotations_of, copy_object
from cluster.machinery.patches import merge_patch

HELM_NAME, HELM_NAMESPACE = "meta.helm.sh/release-name", "meta.helm.sh/release-namespace"
LIMITING_KINDS = ("LimitRange", "ResourceQuota")
"""The role `admin` cannot create these, but a new one takes rights away instead of granting them."""
_FIRST = (
    "CustomResourceDefinition.apiextensions.k8s.io", "Namespace", "StorageClass.storage.k8s.io", "LimitRange",
    "ServiceAccount", f"ClusterRole.{RBAC}", f"Role.{RBAC}",
)  # fmt: skip
_LAST = ("ResourceQuota", "ValidatingWebhookConfiguration", "MutatingWebhookConfiguration", "APIService")
"""These reject requests until a controller or a Pod is ready."""


def runs_pods(obj: Object) -> bool:
    return pod_of(obj) is not None and not is_finished_job(obj)


def is_generated(obj: Object) -> bool:
    """Return whether a controller creates the object again, or it has a meaning only in its own cluster."""
    return stays(obj, Way.COPY)


def in_creation_order(objects: Iterable[Object]) -> list[Object]:
    """Custom resources follow the built-in ones, so that an operator finds its objects instead of generating them."""

    def rank(obj: Object) -> int:
        if kind_of(obj) in _FIRST:
            return _FIRST.index(kind_of(obj)) - len(_FIRST)
        if obj["kind"] in _LAST:
            return 3
        return 2 if resources.by_kind(obj["apiVersion"], obj["kind"]) is None else int(runs_pods(obj))

    return sorted(objects, key=rank)


def cleaned(
    obj: Object,
    namespace: str,
    storage_classes: Mapping[str, str] | None = None,
    *,
    keeps_addresses: bool = False,
    in_place: bool = False,
) -> Object:
    """
    Return a copy to create in `namespace`, without what its cluster assigned to it and without owners.

    Under another name, the namespace may be beside the original, which has the Service's addresses and ports.
    A copy `in_place` of a deleted original also has those that the cluster had chosen.
    """
    copy = copy_object(obj)
    if is_finished_job(obj):
        copy = without_pods(copy)
    elif can_stop(obj):
        copy = merge_patch.apply(copy, start_patch(obj))
    source = obj["metadata"].get("namespace") or annotations_of(obj).get(HELM_NAMESPACE, "")
    taken = (*ADDRESSES, NODE_PORT) if source != namespace else () if keeps_addresses else ADDRESSES
    drop_fields(copy, Way.COPY, dropped=taken, kept=(*ADDRESSES, NODE_PORT) if in_place else ())
    metadata = copy["metadata"]
    if metadata.pop("namespace", "") and namespace:
        metadata["namespace"] = namespace
    if annotations_of(copy).get(HELM_NAMESPACE) == source:
        metadata["annotations"][HELM_NAMESPACE] = namespace
    match kind_of(obj):
        case "Namespace":
            metadata["name"] = namespace
        case "PersistentVolumeClaim":
            _map_class(copy, storage_classes or {})
            if owner := owner_annotation(obj):
                metadata["annotations"] = annotations_of(copy) | owner
        case _ if storage_classes and pod_of(copy) is not None:
            for template in (*(copy["spec"].get("volumeClaimTemplates") or ()), *ephemeral_claims(copy).values()):
                _map_class(template, storage_classes)
        case kind if kind.endswith(f"RoleBinding.{RBAC}"):
            for subject in copy.get("subjects") or ():
                _move_subject(subject, source, namespace)
        case _ if is_helm_record(obj) and source != namespace:
            _move_release(copy, source, namespace)
        case _:
            pass
    return copy


def _map_class(claim: Object, storage_classes: Mapping[str, str]) -> None:
    annotations = (claim.get("metadata") or {}).get("annotations")
    for values, key in ((claim.get("spec"), "storageClassName"), (annotations, STORAGE_CLASS)):
        if values and values.get(key) in storage_classes:
            values[key] = storage_classes[values[key]]


def _move_subject(subject: Object, source: str, namespace: str) -> None:
    """A binding can also name a ServiceAccount as a user, and all of a namespace's as a group."""
    if subject.get("namespace") == source:
        subject["namespace"] = namespace
    elif account := re.fullmatch(rf"(system:serviceaccounts?:){re.escape(source)}(:.+)?", str(subject.get("name"))):
        subject["name"] = f"{account[1]}{namespace}{account[2] or ''}"


def _move_release(record: Object, source: str, namespace: str) -> None:
    """Change the namespace in Helm's record. Otherwise `helm uninstall` of the copy would delete the original."""
    try:
        release = read_release(record)
        release["namespace"] = namespace
        reference = re.compile(rf"""(\bnamespace["']?:[ \t]*["']?){re.escape(source)}(?![\w.-])""")
        for part in (release, *(release.get("hooks") or ())):
            part["manifest"] = reference.sub(rf"\g<1>{namespace}", part.get("manifest") or "")
    except (ValueError, TypeError) as error:
        raise BackupError(f"cannot read the Helm release in {title_of(record)}: {error}") from error
    write_release(record, release)
