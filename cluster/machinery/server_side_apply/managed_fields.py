"""
Field ownership in `metadata.managedFields`, and server-side apply.

`on_update` runs after every create, update and patch. `apply` merges an applied configuration into the live object.
Source: k8s.io/apimachinery, pkg/util/managedfields, and structured-merge-diff, merge.
"""

import datetime
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

import orjson

from cluster.machinery import timestamps
from cluster.machinery.field_errors import quoted
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.server_side_apply import field_sets
from cluster.machinery.server_side_apply.applied import require_typed, untyped_live
from cluster.machinery.server_side_apply.field_sets import FieldSet
from cluster.machinery.server_side_apply.typed_merge import merge
from cluster.machinery.shapes import Shape
from cluster.machinery.status_errors import CAUSE_LIMIT, BadRequest, Conflict

APPLY = "Apply"
UPDATE = "Update"
UPDATER_LIMIT = 10
"""The maximum number of Update entries per object. Beyond that, the oldest are merged."""
ANCIENT = "ancient-changes"
BEFORE_FIRST_APPLY = "before-first-apply"
CLIENT_SIDE_APPLY = "kubectl.kubernetes.io/last-applied-configuration"
_KUBECTL = "kubectl"
_ANNOTATIONS_LIMIT = 256 * 1024

Moment = datetime.datetime | str
"""A time, or its formatted string."""

# Fields that the server sets have no owner.
_STRIPPED = field_sets.parse(
    {
        "f:apiVersion": {},
        "f:kind": {},
        "f:metadata": {
            ".": {}, "f:name": {}, "f:namespace": {}, "f:creationTimestamp": {}, "f:selfLink": {}, "f:uid": {},
            "f:clusterName": {}, "f:generation": {}, "f:managedFields": {}, "f:resourceVersion": {},
        },
    }
)  # fmt: skip
_STATUS = field_sets.parse({"f:status": {}})
_SPEC = field_sets.parse({"f:spec": {}})
# The fields that a write to /status cannot change, for resources where that is more than spec.
_NO_METADATA = field_sets.parse({"f:spec": {}, "f:metadata": {}})
_REQUESTS = "certificatesigningrequests.certificates.k8s.io"
_STATUS_RESETS = {
    "apiservices.apiregistration.k8s.io": _NO_METADATA,
    "flowschemas.flowcontrol.apiserver.k8s.io": _NO_METADATA,
    "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io": _NO_METADATA,
    "resourceclaims.resource.k8s.io": _NO_METADATA,
    "servicecidrs.networking.k8s.io": _NO_METADATA,
    "validatingadmissionpolicies.admissionregistration.k8s.io": _NO_METADATA,
    "volumeattachments.storage.k8s.io": _NO_METADATA,
    _REQUESTS: field_sets.parse({"f:spec": {}, "f:status": {"f:conditions": {}}}),
    "deployments.apps": field_sets.parse({"f:spec": {}, "f:metadata": {"f:labels": {}}}),
    "pods": field_sets.parse({"f:spec": {}, "f:metadata": {"f:deletionTimestamp": {}, "f:ownerReferences": {}}}),
}


_CSR_RESETS = field_sets.parse({"f:spec": {}, "f:status": {}})
"""A CertificateSigningRequest is immutable through its main resource."""
_APPROVAL_RESETS = field_sets.parse({"f:spec": {}, "f:status": {"f:certificate": {}}})


class Managed(Protocol):
    """`cluster.api.resources.Resource`."""

    @property
    def api_version(self) -> str: ...

    @property
    def kind(self) -> str: ...

    @property
    def qualified(self) -> str: ...

    @property
    def shape(self) -> Shape: ...

    def subresource(self, name: str) -> object | None: ...


@dataclass(frozen=True, slots=True)
class Entry:
    """One manager's fields."""

    manager: str
    operation: str
    api_version: str
    subresource: str = ""
    time: str = ""
    fields: FieldSet = field(default_factory=dict)
    is_sorted: bool = field(default=False, compare=False)
    """Whether `fields` can be stored as it is."""

    @property
    def identity(self) -> tuple[str, str, str, str]:
        """The key that identifies an entry. For Apply entries it does not include the API version."""
        return self.manager, self.operation, "" if self.operation == APPLY else self.api_version, self.subresource

    def owns(self, fields: FieldSet) -> "Entry":
        if fields == self.fields:
            return self
        return Entry(self.manager, self.operation, self.api_version, self.subresource, self.time, fields)

    def at(self, time: str) -> "Entry":
        return Entry(
            self.manager, self.operation, self.api_version, self.subresource, time, self.fields, self.is_sorted
        )

    def encode(self) -> Object:
        encoded: Object = {"manager": self.manager, "operation": self.operation, "apiVersion": self.api_version}
        if self.time:
            encoded["time"] = self.time
        encoded["fieldsType"] = "FieldsV1"
        encoded["fieldsV1"] = self.fields if self.is_sorted else field_sets.encode(self.fields)
        if self.subresource:
            encoded["subresource"] = self.subresource
        return encoded

    @property
    def shown(self) -> str:
        """The manager as conflict messages show it."""
        text = quoted(self.manager)
        if self.subresource:
            text += f" with subresource {quoted(self.subresource)}"
        return f"{text} using {self.api_version}" if self.operation == UPDATE else text


def decode_entries(raw: Any) -> list[Entry]:
    """Decode `metadata.managedFields`. Raises ValueError for an invalid entry."""
    decoded = []
    for entry in raw or ():
        operation = entry.get("operation")
        if operation not in (APPLY, UPDATE):
            raise ValueError("operation must be `Apply` or `Update`")
        fields = field_sets.parse_sorted(entry.get("fieldsV1") or {})
        decoded.append(
            Entry(
                entry.get("manager") or "",
                operation,
                entry.get("apiVersion") or "",
                entry.get("subresource") or "",
                entry.get("time") or "",
                fields,
                is_sorted=True,
            )
        )
    return decoded


def encode_entries(entries: Iterable[Entry]) -> list[Object]:
    """Encode entries for `metadata.managedFields`: Apply entries first, then by time."""
    return [
        entry.encode()
        for entry in sorted(entries, key=lambda e: (e.operation, e.time, e.manager, e.api_version, e.subresource))
    ]


def on_update(
    resource: Managed, old: Object | None, new: Object, manager: str, now: Moment, subresource: str = ""
) -> None:
    """
    Record in `new`, in place, that `manager` owns the fields that differ from `old`.

    An object with list items that lack their keys gets no managedFields.

    Args:
        old: The live object, or None on create.
        manager: The request's fieldManager, or the prefix of its user agent.
    """
    metadata = new.setdefault("metadata", {})
    try:
        if old is None and "managedFields" not in metadata and not subresource:
            entries = _created(resource, new, manager, now)
        else:
            entries = _changed(resource, old, new, manager, now, subresource)
    except field_sets.UnkeyedItemError:
        entries = []
    if entries:
        metadata["managedFields"] = entries


def _created(resource: Managed, new: Object, manager: str, now: Moment) -> list[Object]:
    fields = field_sets.created(resource.shape, new, _STRIPPED, _reset_fields(resource, ""))
    entry = {
        "manager": manager,
        "operation": UPDATE,
        "apiVersion": resource.api_version,
        "time": _text(now),
        "fieldsType": "FieldsV1",
        "fieldsV1": fields,
    }
    return [entry] if fields else []


def _changed(
    resource: Managed, old: Object | None, new: Object, manager: str, now: Moment, subresource: str
) -> list[Object]:
    entries = _entries_for_update(old, new["metadata"].pop("managedFields", None), subresource)
    if old is not None and not entries:
        return []  # ownership was never tracked, or the client just reset it
    before = old if old is not None else resource.shape.zero
    updated = _updated(resource, before, new, entries, manager, now, subresource)
    return encode_entries(_capped(updated)) if updated else []


def _entries_for_update(old: Object | None, requested: Any, subresource: str) -> list[Entry]:
    """Return the client's entries if they are valid, so that clients can edit ownership, else the live entries."""
    live = ((old or {}).get("metadata") or {}).get("managedFields")
    if not subresource:
        if requested == [] or requested == [{}]:
            return []
        try:
            entries = decode_entries(requested)
        except (ValueError, AttributeError, TypeError):
            entries = []
        if entries:
            return entries
    return _live_entries(live)


def _live_entries(raw: Any) -> list[Entry]:
    try:
        return decode_entries(raw)
    except (ValueError, AttributeError, TypeError):
        return []  # as upstream, drop unreadable entries rather than reject the write


def _updated(
    resource: Managed,
    before: Object,
    after: Object,
    entries: Sequence[Entry],
    manager: str,
    now: Moment,
    subresource: str,
) -> list[Entry]:
    """Return the entries after an update: the manager owns the changed fields, and removed fields lose their owners."""
    comparison = field_sets.compare(resource.shape, before, after)
    ignored = _reset_fields(resource, subresource)
    taken = field_sets.difference(field_sets.without_prefixes(comparison.taken, ignored), _STRIPPED)
    removed = field_sets.without_prefixes(comparison.removed, ignored)
    lost = field_sets.union(taken, removed)
    own_entry = Entry(manager, UPDATE, resource.api_version, subresource, _text(now), taken)
    identity = own_entry.identity
    previous = next((entry for entry in entries if entry.identity == identity), None) if taken else None
    others = (entry for entry in entries if entry is not previous)
    kept = [rest for entry in others if (rest := entry.owns(field_sets.difference(entry.fields, lost))).fields]
    if previous is not None:
        fields = field_sets.union(field_sets.difference(previous.fields, removed), taken)
        own_entry = previous.owns(fields).at(own_entry.time)
    return [*kept, own_entry] if taken else kept


def _text(now: Moment) -> str:
    return now if isinstance(now, str) else timestamps.format_time(now)


def _reset_fields(resource: Managed, subresource: str) -> FieldSet:
    """Return the fields that a write to this subresource cannot change and therefore cannot own."""
    if subresource == "status":
        return _STATUS_RESETS.get(resource.qualified, _SPEC)
    if resource.qualified == _REQUESTS:
        return _APPROVAL_RESETS if subresource else _CSR_RESETS
    return _STATUS if not subresource and resource.subresource("status") is not None else {}


def _capped(entries: list[Entry]) -> list[Entry]:
    """Limit the Update entries to UPDATER_LIMIT by merging the oldest ones of each API version."""
    if len(entries) <= UPDATER_LIMIT:
        return entries
    updaters = sorted((e for e in entries if e.operation == UPDATE), key=lambda e: (e.time, orjson.dumps(e.identity)))
    excess = len(updaters) - UPDATER_LIMIT
    buckets: dict[str, list[Entry]] = {}
    for entry in updaters:
        if excess <= 0:
            break
        bucket = buckets.setdefault(entry.api_version, [])
        bucket.append(entry)
        if len(bucket) > 1:
            excess -= 1
    merged = {id(entry) for bucket in buckets.values() if len(bucket) > 1 for entry in bucket}
    result = [entry for entry in entries if id(entry) not in merged]
    for version, bucket in buckets.items():
        if len(bucket) > 1:
            fields: FieldSet = {}
            for entry in bucket:
                fields = field_sets.union(fields, entry.fields)
            result.append(Entry(ANCIENT, UPDATE, version, "", bucket[-1].time, fields))
    return result


def apply(
    resource: Managed,
    live: Object | None,
    applied: Object,
    manager: str,
    force: bool,
    now: Moment,
    subresource: str = "",
) -> Object:
    """
    Merge an applied configuration into the live object.

    Fields that the manager applied before and now omits are removed, unless another manager owns them. The result has
    updated managedFields but is not yet defaulted or validated. The arguments are not modified.

    Raises:
        BadRequest: The configuration has the wrong kind or contains managedFields.
        ApiError: The configuration does not match the kind's schema.
        Conflict: It changes fields of other managers and `force` is not set. The causes list the fields.
    """
    _require_applicable(resource, applied)
    require_typed(resource, applied)
    entries = _live_entries(((live or {}).get("metadata") or {}).get("managedFields"))
    base = _without_entries(live) if live is not None else {}
    config = _without_entries(applied)
    try:
        if live is not None and not entries:
            entries = _updated(resource, resource.shape.zero, live, [], BEFORE_FIRST_APPLY, now, subresource)
        merged, after = _apply(resource, base, config, entries, manager, force, now, subresource)
    except field_sets.UnkeyedItemError as error:
        raise untyped_live(resource, base, error) from None
    except _Conflicting as error:
        if manager != _KUBECTL or not _came_from_kubectl(resource, base, error.conflicts):
            conflicts = error.conflicts
            if subresource == "scale":  # report the conflicts as fields of the Scale
                replicas: FieldSet = {"f:spec": {"f:replicas": {}}}
                conflicts = [replace(entry, api_version="autoscaling/v1", fields=replicas) for entry in conflicts]
            raise conflict_error(conflicts) from None
        merged, after = _apply(resource, base, config, entries, manager, True, now, subresource)
    metadata = {**(merged.get("metadata") or {})}
    if manager == _KUBECTL and (metadata.get("annotations") or {}).get(CLIENT_SIDE_APPLY):
        metadata["annotations"] = _with_last_applied(metadata["annotations"], config)
    if after:
        metadata["managedFields"] = encode_entries(_capped(after))
    return {**merged, "metadata": metadata}


def _with_last_applied(annotations: Object, config: Object) -> Object:
    """Update kubectl's last-applied annotation so that client-side apply keeps working. Drop it if it is too large."""
    config = copy_object(config)
    others = {name: text for name, text in annotations.items() if name != CLIENT_SIDE_APPLY}
    (config["metadata"].get("annotations") or {}).pop(CLIENT_SIDE_APPLY, None)
    text = orjson.dumps(config, option=orjson.OPT_SORT_KEYS).decode() + "\n"
    noted = {**others, CLIENT_SIDE_APPLY: text.replace("<", "\\u003c").replace(">", "\\u003e").replace("&", "\\u0026")}
    return noted if sum(len(name) + len(value) for name, value in noted.items()) <= _ANNOTATIONS_LIMIT else others


class _Conflicting(Exception):
    def __init__(self, conflicts: Sequence[Entry]) -> None:
        super().__init__()
        self.conflicts = conflicts


def _apply(
    resource: Managed,
    live: Object,
    config: Object,
    entries: Sequence[Entry],
    manager: str,
    force: bool,
    now: Moment,
    subresource: str,
) -> tuple[Object, list[Entry]]:
    shape = resource.shape
    ignored = _reset_fields(resource, subresource)
    everything = field_sets.without_prefixes(field_sets.field_set(shape, config), ignored)
    owned = field_sets.difference(everything, _STRIPPED)
    own_entry = Entry(manager, APPLY, resource.api_version, subresource, _text(now), owned)
    last = next((entry for entry in entries if entry.identity == own_entry.identity), None)
    others = [entry for entry in entries if entry.identity != own_entry.identity]
    merged = merge(shape, live, config)
    if last is not None:
        # `everything` includes the name, which has no owner but must not be pruned with the other metadata.
        for entry in others:
            everything = field_sets.union(everything, entry.fields)
        merged = _pruned(shape, merged, last.fields, everything)
    comparison = field_sets.compare(shape, live, merged)
    taken = field_sets.without_prefixes(comparison.taken, ignored)
    conflicts = [entry.owns(fields) for entry in others if (fields := field_sets.intersection(entry.fields, taken))]
    if conflicts and not force:
        raise _Conflicting(conflicts)
    lost = field_sets.union(taken, field_sets.without_prefixes(comparison.removed, ignored))
    kept = [rest for entry in others if (rest := entry.owns(field_sets.difference(entry.fields, lost))).fields]
    if last is not None and json_equal(merged, live):
        own_entry = own_entry.at(last.time)
    if last is not None and (last.api_version, last.fields) == (own_entry.api_version, owned):
        own_entry = last.at(own_entry.time)  # already sorted
    return merged, [*kept, own_entry] if own_entry.fields else kept


def _pruned(shape: Shape, merged: Object, last: FieldSet, owned: FieldSet) -> Object:
    """
    Remove the fields that the manager applied last time and that no manager owns now.

    Three steps, as upstream: remove everything last applied, add back owned fields, add back fields never applied.
    """
    if not field_sets.difference(last, owned):
        return merged  # most applies change values and omit nothing
    last = field_sets.with_named_fields(shape, last)
    everything = field_sets.with_named_fields(shape, field_sets.field_set(shape, merged))
    pruned = field_sets.remove(shape, merged, last) or {}
    left = field_sets.with_named_fields(shape, field_sets.field_set(shape, pruned))
    wanted = field_sets.union(left, field_sets.with_named_fields(shape, owned))
    pruned = field_sets.remove(shape, merged, field_sets.difference(everything, wanted)) or {}
    left = field_sets.with_named_fields(shape, field_sets.field_set(shape, pruned))
    gone = field_sets.intersection(field_sets.difference(everything, left), last)
    result: Object = field_sets.remove(shape, merged, gone) or {}
    return result


def _require_applicable(resource: Managed, applied: Object) -> None:
    version, kind = applied.get("apiVersion") or "", applied.get("kind") or ""
    metadata = applied.get("metadata")
    if isinstance(metadata, dict) and metadata.get("managedFields") is not None:
        raise BadRequest("metadata.managedFields must be nil")
    if (version, kind) != (resource.api_version, resource.kind):
        raise BadRequest(f"invalid object type: {version}, Kind={kind}")


def _without_entries(obj: Object) -> Object:
    if isinstance(metadata := obj.get("metadata"), dict):
        obj = {**obj, "metadata": {name: value for name, value in metadata.items() if name != "managedFields"}}
    return copy_object(obj)


def _came_from_kubectl(resource: Managed, live: Object, conflicts: Sequence[Entry]) -> bool:
    """
    Return whether the last-applied annotation contains the live value of every conflicting field.

    This lets kubectl migrate from client-side to server-side apply without forcing conflicts.
    """
    annotations = (live.get("metadata") or {}).get("annotations") or {}
    try:
        last_applied = orjson.loads(annotations.get(CLIENT_SIDE_APPLY, ""))
        foreign = field_sets.field_set(resource.shape, last_applied)
    except (orjson.JSONDecodeError, AttributeError, TypeError):
        return False
    differing = field_sets.compare(resource.shape, live, merge(resource.shape, live, last_applied)).taken
    allowed = field_sets.difference(foreign, differing)
    return not any(field_sets.difference(conflict.fields, allowed) for conflict in conflicts)


def conflict_error(conflicts: Sequence[Entry]) -> Conflict:
    """Return a 409 error with one cause per conflicting field. Each entry's `fields` are its conflicts."""
    conflicting = [(entry.shown, path) for entry in conflicts for path in field_sets.paths(entry.fields)]
    count, conflicting = len(conflicting), conflicting[:CAUSE_LIMIT]
    causes = [
        {"reason": "FieldManagerConflict", "message": f"conflict with {manager}", "field": path}
        for manager, path in conflicting
    ]
    if len(conflicting) == 1:
        text = f"Apply failed with 1 conflict: conflict with {conflicting[0][0]}: {conflicting[0][1]}"
    else:
        lines = []
        for manager in sorted({manager for manager, _ in conflicting}):
            lines.append(f"conflicts with {manager}:")
            lines += [f"- {path}" for owner, path in conflicting if owner == manager]
        if count > len(conflicting):
            lines.append(f"and {count - len(conflicting)} more")
        text = f"Apply failed with {count} conflicts: " + "\n".join(lines)
    return Conflict(text, details={"causes": causes})
