"""
Finds the fields of an object that a member does not support, and the members that must not run a workload. Pure.

An API server silently drops a field whose feature gate is off, and server-side apply rejects a field that it does not
know. The member sync records both in the Placement's status, under `clusters[].dropped`.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from cluster.api.defaults import apply_defaults
from cluster.api.resources import by_kind
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.shapes import NONNULL, Shape

ALLOW = "federation.hanse.io/allow-dropped-fields"
"""Template annotation. With "true", a member that drops fields runs the workload anyway."""
MAX_FIELDS, MAX_PATH, MAX_LISTED = 32, 512, 5
_NOT_COMPARED = frozenset({"apiVersion", "kind", "metadata", "status", "stringData"})
_UNDECLARED = re.compile(r"(?:^|\s)\.(\S+): field not declared in schema")


def dropped_fields(sent: Object, stored: Object) -> list[str]:
    """
    Return the paths of the fields that were sent and that the member did not store.

    A field that only has its default value is not reported, because an older member behaves that way without it.
    Changed values and removed map entries are not reported either: those are the work of admission webhooks.
    """
    resource = by_kind(sent["apiVersion"], sent["kind"])
    shape = resource.shape if resource is not None else None
    dropped = list(_missing(shape, sent, stored, ""))
    if dropped and resource is not None:
        defaulted = copy_object(stored)
        apply_defaults(resource, defaulted)
        dropped = list(_missing(shape, sent, stored, "", defaulted))
    return [path[:MAX_PATH] for path in dropped[:MAX_FIELDS]]


def undeclared_fields(message: str) -> list[str]:
    """Return the paths that an error of server-side apply names as unknown."""
    return [path[:MAX_PATH] for path in _UNDECLARED.findall(message)[:MAX_FIELDS]]


def _missing(shape: Shape | None, sent: Any, stored: Any, path: str, defaulted: Any = None) -> Iterator[str]:
    if isinstance(sent, list) and isinstance(stored, list):
        yield from _missing_items(shape.element if shape else None, sent, stored, path, defaulted)
    if not (isinstance(sent, dict) and isinstance(stored, dict)) or (shape is not None and shape.kind == "map"):
        return
    defaults = defaulted if isinstance(defaulted, dict) else {}
    for name, value in sent.items():
        field = shape.fields.get(name) if shape is not None else None
        below = f"{path}.{name}" if path else name
        if name == "metadata" or (not path and name in _NOT_COMPARED):
            continue
        if name in stored:
            yield from _missing(field.shape if field else None, value, stored[name], below, defaults.get(name))
        elif value in (None, "", []) or defaults.get(name) == value or (field and field.shape.kind == "map"):
            continue
        elif value or (field is not None and field.presence == NONNULL):  # `hostUsers: false` has a meaning
            yield below


def _missing_items(shape: Shape | None, sent: list[Any], stored: list[Any], path: str, defaulted: Any) -> Iterator[str]:
    defaults = defaulted if isinstance(defaulted, list) and len(defaulted) == len(stored) else [None] * len(stored)
    names = [_name(stored_item) for stored_item in stored]
    for index, item in enumerate(sent):
        name = _name(item)
        if name and name not in names:
            yield f"{path}[{name}]"
        elif name and names.count(name) == 1:
            at = names.index(name)
            yield from _missing(shape, item, stored[at], f"{path}[{name}]", defaults[at])
        elif len(sent) == len(stored):
            yield from _missing(shape, item, stored[index], f"{path}[{index}]", defaults[index])


def _name(item: Any) -> str:
    return str(item.get("name") or "") if isinstance(item, dict) else ""


def field_paths(value: Any, path: str = "") -> Iterator[str]:
    """Yield the path of every field outside of metadata, without list positions."""
    if isinstance(value, list):
        for item in value:
            yield from field_paths(item, path)
    elif isinstance(value, dict):
        for name, below in value.items():
            if name != "metadata":
                yield f"{path}.{name}"
                yield from field_paths(below, f"{path}.{name}")


def allows_dropped_fields(template: Object) -> bool:
    return (template["metadata"].get("annotations") or {}).get(ALLOW) == "true"


def describe_drop(fields: Sequence[str], version: str) -> str:
    """Return a message such as `the cluster (v1.34.3) does not support spec.template.spec.hostnameOverride`."""
    listed = ", ".join(fields[:MAX_LISTED]) + (", …" if len(fields) > MAX_LISTED else "")
    return f"the cluster{f' ({version})' if version else ''} does not support {listed}"


def has_dropped_fields(placement: Object) -> bool:
    return any("dropped" in entry for entry in (placement.get("status") or {}).get("clusters") or ())


def is_drop_current(entry: Object, spec: Object) -> bool:
    """Return whether a status entry reports dropped fields for the template that a Placement's spec refers to."""
    dropped, template = entry.get("dropped"), spec["template"]
    return (
        dropped is not None
        and entry.get("uid") == template.get("uid")
        and dropped.get("generation") == template.get("generation")
    )


def members_dropping_fields(
    placement: Object, template: Object, overrides_hash: str, versions: Mapping[str, str]
) -> dict[str, str]:
    """
    Return the members that must get no replicas of the template, each with the reason.

    A report expires when the template, its overrides or the member's Kubernetes version (`versions`) changes.
    """
    if allows_dropped_fields(template):
        return {}
    reasons = {}
    for entry in (placement.get("status") or {}).get("clusters") or ():
        if not is_drop_current(entry, {"template": template["metadata"]}):
            continue
        dropped, version = entry["dropped"], versions.get(entry["name"]) or ""
        if (dropped.get("overridesHash") or "", dropped.get("kubernetesVersion") or "") == (overrides_hash, version):
            reasons[entry["name"]] = describe_drop(dropped["fields"], version)
    return reasons
