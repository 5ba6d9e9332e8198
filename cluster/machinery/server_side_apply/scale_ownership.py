"""
Field ownership through the `scale` subresource: the owner of a Scale's `spec.replicas` owns the parent's field.

`to_scale` derives the Scale's managedFields from the parent's before an apply or update, and `to_parent` maps the
result back. Source: k8s.io/apimachinery, pkg/util/managedfields/scalehandler.go.
"""

from typing import Any

from cluster.machinery.objects import Object
from cluster.machinery.server_side_apply import field_sets, managed_fields
from cluster.machinery.server_side_apply.field_sets import FieldSet
from cluster.machinery.server_side_apply.managed_fields import Entry

SCALE_VERSION = "autoscaling/v1"
REPLICAS: FieldSet = {"f:spec": {"f:replicas": {}}}
"""The replicas path of a Scale and of most parents. A CRD may specify another path."""


def path_of(specification: str) -> FieldSet:
    """A CRD's `specReplicasPath`, `.spec.crew`, as a set of that one path."""
    fields: FieldSet = {}
    for name in reversed(specification.removeprefix(".").split(".")):
        fields = {f"f:{name}": fields}
    return fields


def to_scale(parent: Any, replicas: FieldSet = REPLICAS) -> list[Object]:
    """managedFields of the Scale, from those of its parent."""
    owners = [entry for entry in managed_fields.decode_entries(parent) if _owns(entry, replicas)]
    return managed_fields.encode_entries(
        Entry(entry.manager, entry.operation, SCALE_VERSION, entry.subresource, entry.time, REPLICAS)
        for entry in owners
    )


def to_parent(parent: Any, scale: Any, api_version: str, replicas: FieldSet = REPLICAS) -> list[Object]:
    """
    Return the parent's managedFields after a write to its Scale.

    Args:
        parent: The parent's managedFields before the write.
        scale: The Scale's managedFields after the write.
        api_version: The parent's API version.
    """
    new_owners = {_identity(entry): entry for entry in managed_fields.decode_entries(scale) if entry.fields}
    kept = []
    for entry in managed_fields.decode_entries(parent):
        if not _owns(entry, replicas) or new_owners.pop(_identity(entry), None) is not None:
            kept.append(entry)
        elif rest := field_sets.difference(entry.fields, replicas):
            kept.append(entry.owns(rest))
    # New entries have no time, as upstream, which looks it up among the parent's entries.
    kept += [Entry(e.manager, e.operation, api_version, e.subresource, "", replicas) for e in new_owners.values()]
    return managed_fields.encode_entries(kept)


def _owns(entry: Entry, replicas: FieldSet) -> bool:
    return bool(field_sets.intersection(entry.fields, replicas))


def _identity(entry: Entry) -> tuple[str, str, str]:
    """Return an entry's key without the API version, which differs between a Scale and its parent."""
    return entry.manager, entry.operation, entry.subresource
