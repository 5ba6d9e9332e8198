"""
Defines a revision: the part of a template that reaches the clusters in turn. Pure.

For a Deployment, StatefulSet or DaemonSet it is the Pod template. For other kinds it is everything except the metadata,
the status and the replica count. A Placement holds its revisions, except those of ConfigMaps, which are too large, and
of Secrets, which its readers may not see. These are stored in snapshots, which are objects of the same kind.
"""

import hashlib
from collections.abc import Callable, Iterator
from typing import Any

import orjson

from cluster.data.applications.carrying.table import LOCAL
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, copy_object
from federation.placement.kind_rules import NO_PATHS, KindPaths, Path
from federation.placement.workloads import STATEFUL_SET, group_kind

DEPLOYMENT, DAEMON_SET = ("apps", "Deployment"), ("apps", "DaemonSet")
ROLLING_KINDS = frozenset({DEPLOYMENT, STATEFUL_SET, DAEMON_SET})
SNAPSHOT_KINDS = frozenset({("", "ConfigMap"), ("", "Secret")})
SNAPSHOT_OF = "federation.hanse.io/revision-of"
"""Annotation on a snapshot: the name of its ConfigMap or Secret."""
REVISION = "deployment.kubernetes.io/revision"
"""Annotation on a Deployment and its ReplicaSets: the revision's number in `kubectl rollout history`."""
_ENVELOPE = ("apiVersion", "kind", "metadata", "status")
_DATA = ("data", "binaryData", "immutable")

SnapshotLookup = Callable[[str], Object | None]
"""Returns the object with a given name and the template's kind and namespace."""


def content_of(template: Object, paths: KindPaths = NO_PATHS) -> Object:
    """Return the content of the template's revision. It may share values with the template."""
    kind = group_kind(template)
    if kind in ROLLING_KINDS:
        return (template.get("spec") or {}).get("template") or {}
    if kind in SNAPSHOT_KINDS:
        return {name: template[name] for name in _DATA if template.get(name)}
    return body_of(template, paths)


def body_of(obj: Object, paths: KindPaths) -> Object:
    """Return everything except the metadata, the status and the replica count."""
    body = {name: value for name, value in obj.items() if name not in _ENVELOPE}
    return _without(body, paths.replicas) if paths.replicas else body


def with_content(template: Object, content: Object) -> Object:
    """Return the template with the content of another revision."""
    kind = group_kind(template)
    if kind in ROLLING_KINDS:
        return {**template, "spec": {**template["spec"], "template": content}}
    if kind in SNAPSHOT_KINDS:
        return {name: value for name, value in template.items() if name not in _DATA} | content
    return with_body(template, content)


def with_body(obj: Object, body: Object) -> Object:
    return {name: value for name, value in obj.items() if name in _ENVELOPE} | body


def text_of(value: object) -> str:
    return orjson.dumps(value, option=orjson.OPT_SORT_KEYS).decode()


def digest_of(*values: object) -> str:
    return hashlib.blake2b(orjson.dumps(values, option=orjson.OPT_SORT_KEYS), digest_size=8).hexdigest()


def revision_name(uid: str, content: Object) -> str:
    """Return the name of a revision of the template with this UID."""
    return digest_of(uid, content)


def history_name(owner: str, revision: str) -> str:
    """Return the name of the ControllerRevision for a revision of a StatefulSet or DaemonSet."""
    return f"{owner[:223]}-{revision}"


def snapshot_name(revision: str) -> str:
    return f"federation-revision-{revision}"


def snapshot_of(template: Object) -> Object:
    """Return the snapshot of a ConfigMap's or Secret's current revision."""
    metadata, content = template["metadata"], content_of(template)
    return {
        "apiVersion": template["apiVersion"],
        "kind": template["kind"],
        "metadata": {
            "name": snapshot_name(revision_name(metadata["uid"], content)),
            "namespace": metadata["namespace"],
            "labels": {LOCAL: "true"},
            "annotations": {SNAPSHOT_OF: metadata["name"]},
        },
        **copy_object(content),
    }


def snapshot_content(template: Object, revision: str, snapshot: SnapshotLookup) -> Object | None:
    """Return the content of a ConfigMap's or Secret's revision, or None if its snapshot is missing or was edited."""
    for source in (template, snapshot(snapshot_name(revision))):
        if source is not None and revision_name(template["metadata"]["uid"], content_of(source)) == revision:
            return content_of(source)
    return None


def snapshot_source(obj: Object) -> str:
    """Return the name of the object that this one is a snapshot of, or an empty string."""
    if group_kind(obj) not in SNAPSHOT_KINDS:
        return ""
    return str((obj["metadata"].get("annotations") or {}).get(SNAPSHOT_OF) or "")


def patch_between(before: Object, after: Object) -> str:
    """Return the JSON patch from one value to the other as text, which is empty if they are equal."""
    operations = list(_differences(before, after, ""))
    return text_of(operations) if operations else ""


def _differences(before: Any, after: Any, path: str) -> Iterator[Object]:
    if json_equal(before, after):
        return
    if isinstance(before, dict) and isinstance(after, dict):
        for name in sorted(before.keys() | after.keys()):
            below = f"{path}/{name.replace('~', '~0').replace('/', '~1')}"
            if name not in after:
                yield {"op": "remove", "path": below}
            elif name not in before:
                yield {"op": "add", "path": below, "value": after[name]}
            else:
                yield from _differences(before[name], after[name], below)
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, (item, other) in enumerate(zip(before, after, strict=True)):
            yield from _differences(item, other, f"{path}/{index}")
    else:
        yield {"op": "replace", "path": path, "value": after}


def _without(value: Object, path: Path) -> Object:
    first, rest = path[0], path[1:]
    if not rest:
        return {name: item for name, item in value.items() if name != first}
    return {**value, first: _without(value[first], rest)} if isinstance(value.get(first), dict) else value
