"""
Merges the discovery and OpenAPI (v2 and v3) documents of extension API servers into this server's. Pure functions.

Only well-formed content for the requested group version is accepted.
Source: k8s.io/kube-aggregator, pkg/apiserver/handler_discovery.go, pkg/controllers/{openapi,openapiv3}.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import orjson

from cluster.apiserver.discovery.api_groups import Document
from cluster.apiserver.discovery.swagger import Swagger, encoded
from cluster.machinery.objects import Object

AGGREGATED_ACCEPT = (
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,"
    "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json"
)
_DEFINITION = "#/definitions/"
_DEPTH_LIMIT = 128


def resources_of(body: bytes, group: str, version: str) -> tuple[Object, ...] | None:
    """Return one group version's resources from aggregated discovery, or None if it is missing or malformed."""
    listed = _parse_object(body)
    if listed.get("kind") != "APIGroupDiscoveryList":
        return None
    for item in _dicts(listed.get("items")):
        metadata = item.get("metadata")
        if (metadata.get("name", "") if isinstance(metadata, dict) else "") != group:
            continue
        for entry in _dicts(item.get("versions")):
            if entry.get("version") == version:
                return tuple(_dicts(entry.get("resources")))
    return None


def resources_of_list(body: bytes, group: str, version: str) -> tuple[Object, ...] | None:
    """Return the resources from a legacy APIResourceList, in which subresources are separate entries."""
    listed = _parse_object(body)
    if listed.get("kind") != "APIResourceList":
        return None
    by_name: dict[str, Object] = {}
    entries = [entry for entry in _dicts(listed.get("resources")) if isinstance(entry.get("name"), str)]
    for entry in sorted(entries, key=lambda entry: "/" in entry["name"]):
        name, _, subresource = entry["name"].partition("/")
        response_kind = {
            "group": entry.get("group") or group,
            "version": entry.get("version") or version,
            "kind": entry.get("kind") or "",
        }
        if subresource:
            parent = by_name.setdefault(name, {"resource": name, "verbs": [], **_scope(entry)})
            part = {"subresource": subresource, "responseKind": response_kind, "verbs": _strings(entry.get("verbs"))}
            parent.setdefault("subresources", []).append(part)
            continue
        by_name[name] = {
            "resource": name,
            "responseKind": response_kind,
            **_scope(entry),
            "singularResource": entry.get("singularName") or "",
            "verbs": _strings(entry.get("verbs")),
            **{key: _strings(entry[key]) for key in ("shortNames", "categories") if entry.get(key)},
        }
    return tuple(by_name.values())


def _scope(entry: Mapping[str, Any]) -> Object:
    return {"scope": "Namespaced" if entry.get("namespaced") else "Cluster"}


def _parse_object(body: bytes) -> Object:
    try:
        parsed = orjson.loads(body)
    except orjson.JSONDecodeError:
        return {}
    return parsed if isinstance(parsed, dict) else {}


def _dicts(value: Any) -> list[Object]:
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []


def _strings(value: Any) -> list[str]:
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []


# OpenAPI v3: an index whose entries point to the extension API server.


def index_entries(body: bytes, group: str, version: str) -> Object:
    """Return the index entries of one group version: path -> {"serverRelativeURL": …}."""
    paths = _parse_object(body).get("paths")
    wanted = f"apis/{group}/{version}" if group else f"api/{version}"
    entry = paths.get(wanted) if isinstance(paths, dict) else None
    url = entry.get("serverRelativeURL") if isinstance(entry, dict) else None
    if not isinstance(url, str) or not url.startswith(f"/openapi/v3/{wanted}"):
        return {}
    return {wanted: {"serverRelativeURL": url}}


def merge_index(own: Document, entries: Iterable[Object], replaced: Iterable[str]) -> Document:
    """Add `entries` to the local index and drop the local entries for the `replaced` paths."""
    content = orjson.loads(own.body)
    for path in replaced:
        content["paths"].pop(path, None)
    for entry in entries:
        content["paths"].update(entry)
    return Document.of({"paths": dict(sorted(content["paths"].items()))})


# OpenAPI v2: a single document, into which each extension API server's part is merged.


def version_2_part(body: bytes, group: str, version: str) -> bytes:
    """Return the paths of one group version and the definitions they need, as JSON. Empty if there are none."""
    document = _parse_object(body)
    root = f"/apis/{group}/{version}" if group else f"/api/{version}"
    listed, definitions = document.get("paths"), document.get("definitions")
    if not isinstance(listed, dict) or not isinstance(definitions, dict):
        return b""
    paths = {
        path: path_item for path, path_item in listed.items() if path.rstrip("/") == root or path.startswith(f"{root}/")
    }
    if not paths:
        return b""
    needed: dict[str, Any] = {}
    waiting = [*_references(paths), *_definitions_of_kind(definitions, group, version)]
    while waiting:
        name = waiting.pop()
        if name not in needed and name in definitions:
            needed[name] = definitions[name]
            waiting.extend(_references(definitions[name]))
    return b"" if _is_deep([paths, needed]) else orjson.dumps({"paths": paths, "definitions": needed})


def _is_deep(level: list[Any]) -> bool:
    """Return whether the value is nested deeper than any real schema, which would overflow the stack when traversed."""
    for _ in range(_DEPTH_LIMIT):
        below: list[Any] = []
        for node in level:
            below.extend(node.values() if isinstance(node, dict) else node if isinstance(node, list) else ())
        if not below:
            return False
        level = below
    return True


def _definitions_of_kind(definitions: Mapping[str, Any], group: str, version: str) -> Iterator[str]:
    for name, definition in definitions.items():
        kinds = definition.get("x-kubernetes-group-version-kind") if isinstance(definition, dict) else None
        if any(kind.get("group") == group and kind.get("version") == version for kind in _dicts(kinds)):
            yield name


def _references(node: Any) -> Iterator[str]:
    waiting = [node]
    while waiting:
        current = waiting.pop()
        if isinstance(current, dict):
            reference = current.get("$ref")
            if isinstance(reference, str) and reference.startswith(_DEFINITION):
                yield reference.removeprefix(_DEFINITION)
            waiting.extend(current.values())
        elif isinstance(current, list):
            waiting.extend(current)


def merge_version_2(own: Swagger, parts: Iterable[bytes]) -> Swagger:
    """Merge the parts into the local document, renaming definitions that conflict with an existing one."""
    paths, definitions = dict(own.paths), dict(own.definitions)
    for part in parts:
        foreign = _parse_object(part)
        renamed = {
            name: _free_name(name, definition, definitions)
            for name, definition in foreign.get("definitions", {}).items()
        }
        for name, foreign_entry in foreign.get("definitions", {}).items():
            definitions.setdefault(renamed[name], encoded(_with_names(foreign_entry, renamed)))
        for path, foreign_entry in foreign.get("paths", {}).items():
            paths.setdefault(path, encoded(_with_names(foreign_entry, renamed)))
    return Swagger(own.head, paths, definitions)


def _free_name(name: str, definition: Any, taken: Mapping[str, bytes]) -> str:
    """Return a name that does not conflict. For apimachinery types, the local definition is always used."""
    if name not in taken or orjson.loads(taken[name]) == definition or name.startswith("io.k8s.apimachinery."):
        return name
    return next(f"{name}_v{number}" for number in range(2, 1 << 30) if f"{name}_v{number}" not in taken)


def _with_names(node: Any, renamed: Mapping[str, str]) -> Any:
    if isinstance(node, list):
        return [_with_names(item, renamed) for item in node]
    if not isinstance(node, dict):
        return node
    updated = {key: _with_names(value, renamed) for key, value in node.items()}
    reference = node.get("$ref")
    if isinstance(reference, str) and reference.startswith(_DEFINITION):
        name = reference.removeprefix(_DEFINITION)
        updated["$ref"] = _DEFINITION + renamed.get(name, name)
    return updated
