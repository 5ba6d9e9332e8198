"""Tells from an object's field managers whether a person, a deployment tool or a program has written it. Pure."""

import re
from collections.abc import Callable, Iterable

from cluster.data.applications.carrying.table import LAST_APPLIED
from cluster.data.applications.objects import HELM_NAME
from cluster.data.kinds import FEDERATION, GROUP, KEYED_KINDS, MANAGED, SESSION, kind_of
from cluster.machinery.objects import Object, annotations_of, labels_of

DECLARED = f"{GROUP}/declared"
"""Annotation that, set to "true" or "false", overrides whether the object counts as declared by a person."""
KeyPath = tuple[str, ...]
"""The path of a key of the data, of a label or of an annotation."""
_MAPS = (("data",), ("binaryData",), ("metadata", "labels"), ("metadata", "annotations"))
_TOOLS = re.compile(
    r"(helm|kustomize-controller|argocd|flux|fleetagent|terraform|hashicorp|pulumi|kapp|kpt|configsync|werf|nelm"
    r"|tanka|kubecfg|timoni|skaffold|tilt|eksctl)\d*([-._].*)?|deploy@.*|kubectl.*",
    re.IGNORECASE,
)
_EDITORS = re.compile(r"kubectl-(edit|patch|label|annotate|set|scale|rollout)|k9s|Mozilla")
"""People use these to change an object, which says nothing about who created it."""
_FEDERATION_MANAGERS = ("federation", "federation-handed-over")
_UNKNOWN_MANAGER = "before-first-apply"


def declares(manager: str) -> bool:
    """Return whether a field manager is a tool with which people create objects."""
    return bool(_TOOLS.fullmatch(manager)) and not _EDITORS.fullmatch(manager)


def is_person(manager: str) -> bool:
    """Return whether a field manager is a tool with which people create or change objects."""
    return bool(_TOOLS.fullmatch(manager) or _EDITORS.fullmatch(manager))


def may_be_script(manager: str) -> bool:
    """Return whether a field manager is one of a person's tools that an application's programs use too."""
    return manager.startswith("kubectl") and manager != "kubectl-edit"


def is_federation(manager: str) -> bool:
    return manager in _FEDERATION_MANAGERS


def entries_of(obj: Object) -> list[Object]:
    """Return the entries of managedFields, without those of subresources."""
    return [entry for entry in obj["metadata"].get("managedFields") or () if not entry.get("subresource")]


def manager_of(entry: Object) -> str:
    return str(entry.get("manager") or "")


def managers_of(obj: Object) -> set[str]:
    """Return the object's field managers, except for a federation."""
    return {name for name in map(manager_of, entries_of(obj)) if not is_federation(name)} - {_UNKNOWN_MANAGER}


def is_declared(obj: Object) -> bool:
    """Return whether a known tool has created the object. Programs can copy annotations, so managers come first."""
    if (stated := annotations_of(obj).get(DECLARED)) in ("true", "false"):
        return stated == "true"
    if managers := managers_of(obj):
        return any(map(declares, managers))
    return bool(annotations_of(obj).keys() & {HELM_NAME, LAST_APPLIED})


def declared_finalizers(obj: Object) -> list[str]:
    """Return the finalizers that a manifest has brought, as opposed to a controller or a person's later edit."""
    entries = (entry.get("fieldsV1") or {} for entry in entries_of(obj) if declares(manager_of(entry)))
    owned = {key for fields in entries for key in (fields.get("f:metadata") or {}).get("f:finalizers") or ()}
    return [name for name in obj["metadata"].get("finalizers") or () if f'v:"{name}"' in owned]


def is_spawned(pod: Object) -> bool:
    """
    Return whether a program has created the Pod without an owner, as JupyterHub does for each user.

    Only a deletion stops such a Pod, and its program creates it again when it is needed. A person's Pod would be lost.
    """
    is_bare = not pod["metadata"].get("ownerReferences") and labels_of(pod).keys().isdisjoint((SESSION, MANAGED))
    return is_bare and not is_declared(pod) and not all(map(is_person, managers_of(pod)))


def keys_of(entry: Object) -> set[KeyPath]:
    """Return the keys that an entry of managedFields owns."""
    keys = set[KeyPath]()
    for path in _MAPS:
        fields = entry.get("fieldsV1") or {}
        for name in path:
            fields = fields.get(f"f:{name}") or {}
        keys.update((*path, key[2:]) for key in fields if key.startswith("f:"))
    return keys


def keys_written_by(obj: Object, is_writer: Callable[[str], bool]) -> set[KeyPath]:
    """Return the keys of a ConfigMap or a Secret that only these field managers own."""
    written, others = set[KeyPath](), set[KeyPath]()
    for entry in entries_of(obj) if kind_of(obj) in KEYED_KINDS else ():
        manager = manager_of(entry)
        is_known = not is_federation(manager) and manager != _UNKNOWN_MANAGER
        (written if is_known and is_writer(manager) else others).update(keys_of(entry))
    is_own = re.compile("|".join(map(re.escape, (FEDERATION, GROUP, LAST_APPLIED)))).match
    return {key for key in written - others if value_of(obj, key) is not None and not is_own(key[-1])}


def value_of(obj: Object, key: KeyPath) -> str | None:
    for name in key[:-1]:
        obj = obj.get(name) or {}
    return obj.get(key[-1])


def keys_patch(values: Iterable[tuple[KeyPath, str | None]]) -> Object:
    """Return the merge patch that sets these keys, and removes those without a value."""
    patch: Object = {}
    for key, value in values:
        parent = patch
        for name in key[:-1]:
            parent = parent.setdefault(name, {})
        parent[key[-1]] = value
    return patch


def remove_keys(obj: Object, keys: Iterable[KeyPath]) -> None:
    """Remove the keys, and the maps that become empty."""
    for *path, name, key in keys:
        parent = obj["metadata"] if path else obj
        if key in (parent.get(name) or {}):
            del parent[name][key]
            if not parent[name]:
                del parent[name]
