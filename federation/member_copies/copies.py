"""
A compact record of an object in a member cluster. One is kept per object and member, so it must be small. Pure.

Drift is detected by a fingerprint: a digest of the fields that the federation applied and still owns, and of their
values. Field ownership comes from the server and needs no schema. Without server-side apply, the fingerprint covers
everything except the status.
"""

import hashlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import orjson

from cluster.api.storage import replicas
from cluster.data.applications.writers import is_person, manager_of, may_be_script
from cluster.data.kinds import CLAIMS, STOPPED
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from federation.membership.retention.marks import is_retained
from federation.placement.rendering.render import APPLIED, MANAGED, TEMPLATE_UID

FIELD_MANAGER = "federation"
HANDED_OVER = "federation-handed-over"
"""Field manager that holds a field the federation has released, until its new owner writes it."""
ADOPTED = "federation.hanse.io/adopted"
"""Annotation, set to "true" on objects that existed before the federation adopted them."""
TEMPLATE_GENERATION = "federation.hanse.io/template-generation"
"""Annotation: the template's generation at the last write. Excluded from the hash, so it never causes a write."""
LAST_APPLIED = "federation.hanse.io/last-applied"
"""Annotation: the last applied object, for servers that do not track field ownership."""
_VOLATILE = ("resourceVersion", "managedFields", "generation", "uid", "creationTimestamp")


@dataclass(slots=True)
class Copy:
    """An object in a member cluster."""

    uid: str
    version: str
    generation: int = 0
    deleting: bool = False
    managed: bool = False
    """The object has the federation's managed label."""
    template_uid: str = ""
    template_generation: int = 0
    hash: str = ""
    """Hash of the rendered object at the last write."""
    adopted: bool = False
    retained: bool = False
    """The federation kept the object for its data when it was removed from the member."""
    stopped: bool = False
    """A backup in the member has stopped the workload, and will start it again."""
    owned: bool = False
    """The federation wrote this object itself; it is not a third party's duplicate of a managed object."""
    is_shared: bool = False
    """A field that is removed from the template would stay; see `sole_ownership`."""
    fingerprint: bytes = b""
    status: bytes = b""
    """The status as JSON, or empty."""
    body: bytes | None = None
    """The full object as JSON. Dropped after the first comparison."""

    def full_object(self) -> Object | None:
        obj: Object | None = orjson.loads(self.body) if self.body is not None else None
        return obj

    def status_object(self) -> Object | None:
        status: Object | None = orjson.loads(self.status) if self.status else None
        return status


def _without_survival(status: Object) -> Object:
    """The age of a claim's replica changes all the time, and each change would be a write to the Placement."""
    others = [each for each in status.get("conditions") or () if each.get("type") != replicas.CONDITION]
    return {key: value for key, value in {**status, "conditions": others}.items() if value or key != "conditions"}


def copy_of(obj: Object) -> Copy:
    """Build a Copy from an object as the server returned it, including managedFields."""
    metadata = obj["metadata"]
    annotations = metadata.get("annotations") or {}
    status = obj.get("status")
    if obj.get("kind") == CLAIMS.kind and isinstance(status, dict):
        status = _without_survival(status)
    generation = str(annotations.get(TEMPLATE_GENERATION) or "")
    return Copy(
        uid=metadata.get("uid") or "",
        version=metadata.get("resourceVersion") or "",
        generation=metadata.get("generation") or 0,
        deleting=bool(metadata.get("deletionTimestamp")),
        managed=(metadata.get("labels") or {}).get(MANAGED) == "true",
        template_uid=annotations.get(TEMPLATE_UID) or "",
        template_generation=int(generation) if generation.isdecimal() else 0,
        hash=annotations.get(APPLIED) or "",
        adopted=annotations.get(ADOPTED) == "true",
        retained=is_retained(obj),
        stopped=STOPPED in annotations,
        owned=own_fields(obj) is not None or LAST_APPLIED in annotations,
        is_shared=sole_ownership(obj) is not None,
        fingerprint=fingerprint_of(obj),
        status=_serialize_compactly(status) if isinstance(status, dict) and status else b"",
        body=_serialize_compactly(obj),
    )


def _serialize_compactly(obj: Object) -> bytes:
    """Serialize to exactly sized bytes. orjson's result otherwise keeps a buffer of at least 4 KiB."""
    return bytes(memoryview(orjson.dumps(obj)))


def slim(obj: Object, copy: Copy | None = None) -> Object:
    """Reduce an object to what the informer stores: its key, its version and the Copy."""
    metadata = obj["metadata"]
    kept = {name: metadata[name] for name in ("name", "namespace", "uid", "resourceVersion") if name in metadata}
    return {"metadata": kept, "copy": copy if copy is not None else copy_of(obj)}


def copy_in(kept: Object) -> Copy:
    """Return the Copy from a `slim` object."""
    copy: Copy = kept["copy"]
    return copy


def own_fields(obj: Object) -> Object | None:
    """Return the FieldsV1 that the federation applied and still owns, or None if there is no such entry."""
    for entry in obj["metadata"].get("managedFields") or ():
        managed = entry.get("manager") == FIELD_MANAGER and entry.get("operation") == "Apply"
        if managed and not entry.get("subresource"):
            fields: Object | None = entry.get("fieldsV1")
            return fields
    return None


def owns(obj: Object, path: Iterable[str]) -> bool:
    """Return whether the federation applied the field at `path` and still owns it."""
    fields: Object | None = own_fields(obj)
    for name in path:
        fields = (fields or {}).get(f"f:{name}")
    return fields is not None


def sole_ownership(live: Object, is_program: Callable[[str], bool] | None = None) -> Object | None:
    """
    Return the merge patch after which an apply removes the fields that it omits, or None if it already does.

    The person who created an adopted object still owns its fields, and so do the federation's own patches. A
    program keeps its fields even if it writes with kubectl, or the next apply would overwrite its data. A deployment
    tool such as Helm never does, or a key that its chart drops would stay.
    """
    own, entries, kept = own_fields(live) or {}, live["metadata"].get("managedFields") or [], []
    for entry in entries:
        manager = manager_of(entry)
        is_patch = manager == FIELD_MANAGER and entry.get("operation") != "Apply"
        is_persons = is_person(manager) and not (is_program and may_be_script(manager) and is_program(manager))
        if entry.get("subresource") or not (is_patch or is_persons):
            kept.append(entry)
        elif fields := _without(entry.get("fieldsV1") or {}, own):
            kept.append({**entry, "fieldsV1": fields})
    if kept == entries or not own:
        return None
    return {"metadata": {"resourceVersion": live["metadata"].get("resourceVersion"), "managedFields": kept}}


def _without(fields: Object, others: Object) -> Object:
    rest = {key: _without(below, others[key]) if key in others else below for key, below in fields.items()}
    return {key: below for key, below in rest.items() if below or key not in others}


def fingerprint_of(obj: Object) -> bytes:
    fields = own_fields(obj)
    if fields is None:
        metadata = {name: value for name, value in obj["metadata"].items() if name not in _VOLATILE}
        seen: Any = {**obj, "metadata": metadata, "status": None}
    else:
        seen = [fields, project(obj, fields)]
    return hashlib.blake2b(orjson.dumps(seen, option=orjson.OPT_SORT_KEYS), digest_size=12).digest()


def project(value: Any, fields: Object) -> Any:
    """Return the parts of `value` that `fields` names."""
    if not fields:
        return value
    if isinstance(value, dict):
        return {
            key[2:]: project(value[key[2:]], node)
            for key, node in fields.items()
            if key.startswith("f:") and key[2:] in value
        }
    if isinstance(value, list):
        return [project(item_of(value, key), node) for key, node in fields.items() if key != "."]
    return value


def item_of(items: list[Any], key: str) -> Any:
    """Return the list item that a path element (`k:{…}`, `v:…`, `i:…`) identifies, or None."""
    kind, text = key[:2], key[2:]
    if kind == "k:":
        wanted = orjson.loads(text)
        return next((item for item in items if isinstance(item, dict) and _has_fields(item, wanted)), None)
    if kind == "v:":
        value = orjson.loads(text)
        return next((item for item in items if json_equal(item, value)), None)
    index = int(text) if text.isdecimal() else len(items)
    return items[index] if index < len(items) else None


def _has_fields(item: Object, wanted: Object) -> bool:
    return all(json_equal(item.get(name), value) for name, value in wanted.items())


def first_difference(wanted: Object, live: Object) -> str:
    """
    Return the path of the first field that differs or has another owner, or an empty string if there is none.

    `live` must include managedFields. A value that the server normalizes (`1000m`, `1`) counts as different, because
    only the server can compare it.
    """
    fields = own_fields(live)
    if fields is None:
        return "metadata.managedFields"
    metadata = {name: value for name, value in wanted["metadata"].items() if name not in ("name", "namespace")}
    rest = {name: value for name, value in wanted.items() if name not in ("apiVersion", "kind", "metadata")}
    return _difference({**rest, "metadata": metadata}, live, fields, "")


def _difference(wanted: Any, live: Any, fields: Object, path: str) -> str:
    if not fields:
        return "" if json_equal(wanted, live) else path
    if isinstance(wanted, dict) and isinstance(live, dict):
        for name, value in wanted.items():
            if value is None:
                continue
            node = fields.get(f"f:{name}")
            below = f"{path}.{name}" if path else name
            if node is None or name not in live:
                return below
            if difference := _difference(value, live[name], node, below):
                return difference
        return ""
    if isinstance(wanted, list) and isinstance(live, list):
        return _list_difference(wanted, live, fields, path)
    return "" if json_equal(wanted, live) else path


def _list_difference(wanted: list[Any], live: list[Any], fields: Object, path: str) -> str:
    for item in wanted:
        element = _element(item, fields)
        if element is None:
            return path
        key, node = element
        existing = item_of(live, key)
        if existing is None:
            return f"{path}[{key[2:]}]"
        if below := _difference(item, existing, node, f"{path}[{key[2:]}]"):
            return below
    return ""


def _element(item: Any, fields: Object) -> tuple[str, Object] | None:
    """Return the path element for the item. Omitted keys match anything, as only the server knows their defaults."""
    for key, node in fields.items():
        if key.startswith("v:") and json_equal(orjson.loads(key[2:]), item):
            return key, node
        if key.startswith("k:") and isinstance(item, dict):
            names = orjson.loads(key[2:])
            if all(json_equal(item[name], value) for name, value in names.items() if name in item):
                return key, node
    return None


def owners_of(live: Object, path: str) -> str:
    """Return the other field managers of a dotted path, for messages. Empty if unknown."""
    names = []
    for entry in live["metadata"].get("managedFields") or ():
        if entry.get("manager") == FIELD_MANAGER and entry.get("operation") == "Apply":
            continue
        if _owns(entry.get("fieldsV1") or {}, path):
            names.append(str(entry.get("manager")))
    return ", ".join(dict.fromkeys(names))


def _owns(fields: Object, path: str) -> bool:
    for step in path.split("[", 1)[0].split("."):
        node = fields.get(f"f:{step}")
        if node is None:
            return False
        fields = node
    return True
