"""Adds, ignores and removes the label and the annotations with which the federation tracks its copies. Pure."""

from cluster.data.deletions.entries import RESTORED_BY
from cluster.data.kinds import BEFORE_START, BEFORE_STOP
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from federation.member_copies.copies import ADOPTED, FIELD_MANAGER, HANDED_OVER, TEMPLATE_GENERATION
from federation.member_copies.member_fields import LEFT_KEYS
from federation.membership.retention.stateful_sets import POLICY, POLICY_FIELD, users_policy
from federation.placement.rendering.render import (
    APPLIED,
    CARRIED,
    MANAGED,
    TEMPLATE_UID,
    hash_of,
)

ORPHANED = "federation.hanse.io/orphaned"
"""Annotation of a workload that a user has orphaned: a digest of its spec at that time."""
OWN_ANNOTATIONS = (
    ORPHANED,
    APPLIED,
    TEMPLATE_UID,
    TEMPLATE_GENERATION,
    ADOPTED,
    LEFT_KEYS,
    "federation.hanse.io/last-applied",
    POLICY,
    BEFORE_STOP,
    BEFORE_START,
    RESTORED_BY,
    *(key for keys in CARRIED.values() for key in keys),
)
OWN_LABELS = (MANAGED,)


def with_tracking_annotations(obj: Object, *, generation: int | None, adopted: bool, uid: str = "") -> Object:
    """
    Add the annotations that are excluded from the hash.

    If `uid` is given, the write can only update that object and never creates a new one.
    """
    metadata = obj["metadata"]
    annotations = dict(metadata["annotations"])
    if generation is not None:
        annotations[TEMPLATE_GENERATION] = str(generation)
    if adopted:
        annotations[ADOPTED] = "true"
    return {**obj, "metadata": {**metadata, "annotations": annotations, **({"uid": uid} if uid else {})}}


def change_between(before: Object, after: Object) -> str:
    """
    Return the dotted path of the first field that a write would change, or an empty string.

    Ignores the federation's label and annotations, and fields that every write changes.
    """
    return _first_change(_bare(before), _bare(after), "")


def _bare(obj: Object) -> Object:
    kept = {name: value for name, value in obj.items() if name not in ("apiVersion", "kind", "status", "metadata")}
    metadata = obj["metadata"]
    if policy := users_policy(obj):
        kept["spec"] = {**kept["spec"], POLICY_FIELD: policy}
    for field, own in (("labels", OWN_LABELS), ("annotations", OWN_ANNOTATIONS)):
        if rest := {name: value for name, value in (metadata.get(field) or {}).items() if name not in own}:
            kept[f"metadata.{field}"] = rest
    return kept


def _first_change(before: object, after: object, path: str) -> str:
    if isinstance(before, dict) and isinstance(after, dict):
        for name in sorted(before.keys() | after.keys()):
            below = f"{path}.{name}" if path else name
            if name not in before or name not in after:
                return below
            if change := _first_change(before[name], after[name], below):
                return change
        return ""
    if isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, (item, other) in enumerate(zip(before, after, strict=True)):
            if change := _first_change(item, other, f"{path}[{index}]"):
                return change
        return ""
    return "" if json_equal(before, after) else path


def spec_digest(workload: Object) -> str:
    """Return a digest without the fields that an autoscaler and a release change."""
    return hash_of({name: value for name, value in workload["spec"].items() if name not in ("replicas", POLICY_FIELD)})


def release_patch(live: Object, *, marks_orphan: bool = False, keeps_uid: bool = False) -> Object:
    """Return a JSON merge patch that removes only the federation's label, annotations and field ownership."""
    metadata = live["metadata"]
    patch: Object = {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]}
    annotations = [name for name in OWN_ANNOTATIONS if not (keeps_uid and name == TEMPLATE_UID)]
    for field, own in (("labels", OWN_LABELS), ("annotations", annotations)):
        if existing := {name: None for name in own if name in (metadata.get(field) or {})}:
            patch[field] = existing
    if marks_orphan:
        patch.setdefault("annotations", {})[ORPHANED] = spec_digest(live)
    entries = metadata.get("managedFields") or []
    others = [entry for entry in entries if entry.get("manager") not in (FIELD_MANAGER, HANDED_OVER)]
    if len(others) != len(entries):
        patch["managedFields"] = others or [{}]  # a single empty entry clears managedFields
    policy = users_policy(live)
    return {"metadata": patch, **({"spec": {POLICY_FIELD: policy}} if policy else {})}
