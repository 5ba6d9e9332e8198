"""
The in-memory form of API objects: their JSON, as plain dicts and lists.

Objects in an informer's cache or the store's cache are shared. Copy them with `copy_object` before modifying them.
"""

from collections.abc import Collection, Iterable
from typing import Any, NamedTuple

import orjson

Object = dict[str, Any]
"""One API object, or any JSON mapping inside one."""


class Key(NamedTuple):
    """Namespace and name; the namespace of a cluster-scoped object is empty."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}" if self.namespace else self.name


def key_of(obj: Object) -> Key:
    metadata = obj.get("metadata") or {}
    return Key(metadata.get("namespace") or "", metadata.get("name") or "")


def name_of(obj: Object) -> str:
    return (obj.get("metadata") or {}).get("name") or ""


def labels_of(obj: Object) -> dict[str, str]:
    return (obj.get("metadata") or {}).get("labels") or {}


def annotations_of(obj: Object) -> dict[str, str]:
    return (obj.get("metadata") or {}).get("annotations") or {}


def condition_of(obj: Object, type_: str) -> Object:
    """Return the condition of this type in the object's status, or an empty mapping."""
    conditions: Iterable[Object] = (obj.get("status") or {}).get("conditions") or ()
    for condition in conditions:
        if condition.get("type") == type_:
            return condition
    return {}


def has_condition(obj: Object, type_: str, status: str = "True") -> bool:
    return condition_of(obj, type_).get("status") == status


def is_ready(obj: Object) -> bool:
    """Return whether a Pod or a Node has the condition Ready."""
    return has_condition(obj, "Ready")


def is_being_deleted(obj: Object) -> bool:
    return bool(obj["metadata"].get("deletionTimestamp"))


def kind_name(group: str, kind: str) -> str:
    """Return the kind with its group, such as `Deployment.apps` or `Pod`."""
    return f"{kind}.{group}" if group else kind


def owner_uids(obj: Object) -> set[str]:
    return {owner["uid"] for owner in obj["metadata"].get("ownerReferences") or ()}


def controller_of(obj: Object) -> Object | None:
    """Return the controller's owner reference, or None for an orphan."""
    for reference in obj["metadata"].get("ownerReferences") or ():
        if reference.get("controller"):
            controller: Object = reference
            return controller
    return None


def copy_object(obj: Object) -> Object:
    """Return a deep copy. A JSON round trip is seven times faster than copy.deepcopy."""
    copied: Object = orjson.loads(orjson.dumps(obj))
    return copied


def copy_for_update(obj: Object, shared: Collection[str] = ()) -> Object:
    """
    Return a deep copy of a stored object, except for the top-level fields in `shared` and the managed field sets.

    The field sets are often half of the object, and are replaced but never modified.
    """
    entries = obj["metadata"].get("managedFields")
    parts = {**obj, **{name: None for name in shared if name in obj}}
    if entries:
        parts["metadata"] = {**obj["metadata"], "managedFields": None}
    copied = copy_object(parts)
    copied.update({name: obj[name] for name in shared if name in obj})
    if entries:
        copied["metadata"]["managedFields"] = [dict(entry) for entry in entries]
    return copied


def newest(objects: Iterable[Object]) -> Object | None:
    """Return the most recently created object. Ties go to the first by name."""
    by_name = sorted(objects, key=lambda obj: str(obj["metadata"]["name"]))
    return max(by_name, key=lambda obj: str(obj["metadata"].get("creationTimestamp") or ""), default=None)
