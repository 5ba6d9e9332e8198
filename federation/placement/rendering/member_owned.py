"""
Lists the server-populated template fields that each member sets for itself, with a reason for each. Pure.

A field with `unless_set` is kept if a user set it. managedFields shows this, because server-allocated values have no
manager.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from cluster.backups.instant.conversion import REPLACED_CLASS
from cluster.backups.kinds import BINDING, CONTENTS, LOST, RESTORED, RESTORING, SOURCE_UID
from cluster.machinery.objects import Object
from federation.placement.rendering.node_ports import SHARED, mode_of


@dataclass(frozen=True, slots=True)
class MemberOwnedField:
    """A field that is not propagated. `*` matches every item of a list."""

    path: tuple[str, ...]
    why: str
    unless_set: bool = False


NO_ADDRESS = "0.0.0.0"  # noqa: S104 - a placeholder, never bound
"""The placeholder IP of a Service template, for tools that wait for one. Never propagated, regardless of owner."""
METADATA = (
    MemberOwnedField(("uid",), "identity of the template at the federation"),
    MemberOwnedField(("resourceVersion",), "specific to the federation's store"),
    MemberOwnedField(("generation",), "counted by each server"),
    MemberOwnedField(("creationTimestamp",), "each server's own"),
    MemberOwnedField(("deletionTimestamp",), "deletions are executed, not propagated"),
    MemberOwnedField(("deletionGracePeriodSeconds",), "goes with deletionTimestamp"),
    MemberOwnedField(("selfLink",), "an address at the federation"),
    MemberOwnedField(("managedFields",), "each server tracks its own field ownership"),
    MemberOwnedField(("generateName",), "the name has already been generated"),
    MemberOwnedField(
        ("ownerReferences",), "owner UIDs do not exist in a member, so its garbage collector would delete the copy"
    ),
    MemberOwnedField(
        ("finalizers",), "their controllers run against the federation and would never remove them in a member"
    ),
)
ANNOTATIONS = (
    ("kubectl.kubernetes.io/last-applied-configuration", "describes the template, and may hold what is stripped here"),
    ("deployment.kubernetes.io/revision", "counted by each Deployment controller"),
    ("federation.kubernetes.io/", "instructions for the federation"),
    ("federation.alpha.kubernetes.io/", "instructions for the federation"),
    ("federation.hanse.io/", "instructions for the federation"),
)
LABELS = (
    ("kubernetes.io/metadata.name", "set by each server on its namespaces"),
    ("federation.hanse.io/", "instructions for the federation"),
)
_ALLOCATED = "allocated by each member's server"
_NODE_PORT = MemberOwnedField(("spec", "ports", "*", "nodePort"), _ALLOCATED, unless_set=True)
_JOB_LABELS = ("controller-uid", "batch.kubernetes.io/controller-uid")
_JOB_WHY = "derived by each server from the UID of its Job"
_JOB_LIFE = MemberOwnedField(
    ("spec", "ttlSecondsAfterFinished"),
    "enforced by the federation: a Job deleted by a member would be recreated and rerun",
)
_AGGREGATED = MemberOwnedField(("rules",), "aggregated by each member from its own ClusterRoles")
_BOUND = "pv.kubernetes.io/bind-completed"
_CLAIM = (
    MemberOwnedField(("spec", "volumeName"), "bound by each member", unless_set=True),
    MemberOwnedField(("metadata", "annotations", _BOUND), "set on binding"),
    MemberOwnedField(("metadata", "annotations", "pv.kubernetes.io/bound-by-controller"), "set on binding"),
    MemberOwnedField(("metadata", "annotations", "volume.kubernetes.io/selected-node"), "a node of one member"),
    MemberOwnedField(("metadata", "annotations", "volume.kubernetes.io/storage-provisioner"), "chosen by each member"),
    MemberOwnedField(
        ("metadata", "annotations", "volume.beta.kubernetes.io/storage-provisioner"), "chosen by each member"
    ),
)
CLAIM_RECORDS = (CONTENTS, RESTORING, RESTORED, LOST, BINDING, SOURCE_UID, REPLACED_CLASS)
"""The annotations in which a member records what has happened to the files of its own claim."""
KINDS: Mapping[tuple[str, str], tuple[MemberOwnedField, ...]] = {
    ("", "Service"): (
        MemberOwnedField(("spec", "clusterIP"), _ALLOCATED, unless_set=True),
        MemberOwnedField(("spec", "clusterIPs"), "goes with clusterIP", unless_set=True),
        MemberOwnedField(("spec", "ipFamilies"), "depends on the member's network", unless_set=True),
        MemberOwnedField(("spec", "ipFamilyPolicy"), "depends on the member's network", unless_set=True),
        MemberOwnedField(("spec", "healthCheckNodePort"), _ALLOCATED, unless_set=True),
        _NODE_PORT,
    ),
    ("", "PersistentVolumeClaim"): (
        *_CLAIM,
        *(MemberOwnedField(("metadata", "annotations", key), "about the files in one member") for key in CLAIM_RECORDS),
    ),
    ("apps", "StatefulSet"): tuple(
        MemberOwnedField(("spec", "volumeClaimTemplates", "*", *line.path), line.why)
        for line in _CLAIM
        if not line.unless_set
    ),
    ("", "PersistentVolume"): (
        MemberOwnedField(("spec", "claimRef", "uid"), "differs for the claim in each member"),
        MemberOwnedField(("spec", "claimRef", "resourceVersion"), "differs for the claim in each member"),
    ),
    ("", "Namespace"): (MemberOwnedField(("spec",), "the finalizers of each server"),),
    ("", "ServiceAccount"): (MemberOwnedField(("secrets",), "token Secrets that each member's controller creates"),),
    ("", "Secret"): (
        MemberOwnedField(("metadata", "annotations", "kubernetes.io/service-account.uid"), "differs in each member"),
    ),
    ("", "Pod"): (MemberOwnedField(("spec", "nodeName"), "decided by each member's scheduler", unless_set=True),),
    ("batch", "Job"): (
        _JOB_LIFE,
        MemberOwnedField(("spec", "selector"), _JOB_WHY),
        *(MemberOwnedField(("metadata", "labels", label), _JOB_WHY) for label in _JOB_LABELS),
        *(MemberOwnedField(("spec", "template", "metadata", "labels", label), _JOB_WHY) for label in _JOB_LABELS),
    ),
}


def needs_managed_fields(group: str, kind: str) -> bool:
    """Return whether `strip` needs managedFields for this kind."""
    return any(line.unless_set for line in KINDS.get((group, kind), ()))


def strip(obj: Object) -> None:
    """Remove member-owned fields from the object in place. Reads managedFields and then removes them too."""
    group, kind = (obj.get("apiVersion") or "").rpartition("/")[0], obj.get("kind") or ""
    metadata = obj.setdefault("metadata", {})
    owned = _owned_fields(obj)
    lines = KINDS.get((group, kind), ())
    if (group, kind) == ("", "Service") and mode_of(obj) == SHARED:
        lines = tuple(line for line in lines if line is not _NODE_PORT)
    if (group, kind) == ("batch", "Job") and (obj.get("spec") or {}).get("manualSelector"):
        lines = (_JOB_LIFE,)
    if (group, kind) == ("rbac.authorization.k8s.io", "ClusterRole") and obj.get("aggregationRule"):
        lines = (_AGGREGATED,)
    for claim in _claims(obj):
        if _BOUND in ((claim.get("metadata") or {}).get("annotations") or {}):
            # The claim was exported from a cluster, so its volumeName was not set deliberately.
            (claim.get("spec") or {}).pop("volumeName", None)
    for line in lines:
        _drop(obj, line.path, owned, unless_set=line.unless_set)
    for claim in _claims(obj):
        if not (claim.get("metadata") or {}).get("annotations", True):
            del claim["metadata"]["annotations"]
    for line in METADATA:
        metadata.pop(line.path[0], None)
    for field, table in (("annotations", ANNOTATIONS), ("labels", LABELS)):
        _drop_keys(metadata, field, [name for name, _ in table])
    obj.pop("status", None)


def drop_chosen_node_ports(service: Object) -> None:
    """Remove the node ports that no user set."""
    _drop(service, _NODE_PORT.path, _owned_fields(service), unless_set=True)


def _owned_fields(obj: Object) -> list[Object]:
    return [entry.get("fieldsV1") or {} for entry in obj["metadata"].get("managedFields") or ()]


def _claims(obj: Object) -> Iterable[Object]:
    """Return the object itself if it is a claim, or its volumeClaimTemplates."""
    if obj.get("kind") == "PersistentVolumeClaim":
        return (obj,)
    templates = (obj.get("spec") or {}).get("volumeClaimTemplates") if obj.get("kind") == "StatefulSet" else None
    return [template for template in templates or () if isinstance(template, dict)]


def _drop_keys(metadata: Object, field: str, names: Iterable[str]) -> None:
    """Remove keys from a metadata map. Names that end in a slash are prefixes."""
    exact, prefixes = set(names), tuple(name for name in names if name.endswith("/"))
    kept = {k: v for k, v in (metadata.get(field) or {}).items() if k not in exact and not k.startswith(prefixes)}
    if kept:
        metadata[field] = kept
    else:
        metadata.pop(field, None)


def _drop(value: Any, path: tuple[str, ...], owned: list[Object], *, unless_set: bool) -> None:
    first, rest = path[0], path[1:]
    if first == "*":
        for item in value if isinstance(value, list) else ():
            _drop(item, rest, _port_fields(owned, item), unless_set=unless_set)
        return
    if not isinstance(value, dict) or first not in value:
        return
    inner = [fields[f"f:{first}"] for fields in owned if f"f:{first}" in fields]
    if rest:
        _drop(value[first], rest, inner, unless_set=unless_set)
    elif value[first] in (NO_ADDRESS, [NO_ADDRESS]):
        del value[first]
    elif value[first] not in ("None", ["None"]) and not (unless_set and inner):
        # "None" is kept: it requests a headless Service in every cluster.
        del value[first]


def _port_fields(owned: list[Object], item: Any) -> list[Object]:
    """Return the part of managedFields that covers a Service port."""
    if not isinstance(item, dict):
        return []
    port, protocol = item.get("port"), item.get("protocol") or "TCP"
    keys = (f'k:{{"port":{port},"protocol":"{protocol}"}}',)
    return [fields[key] for fields in owned for key in keys if key in fields]
