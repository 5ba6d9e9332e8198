"""Derives the served resources from a CustomResourceDefinition. Pure functions."""

from collections.abc import Iterator, Mapping
from typing import Any

from cluster.api.custom_resource import CustomResource
from cluster.api.resources import Subresource
from cluster.apiserver.discovery.api_groups import version_priority
from cluster.machinery.objects import Object, condition_of

_VERBS = frozenset({"create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"})
_SUBRESOURCE_VERBS = frozenset({"get", "patch", "update"})
FINALIZER = "customresourcecleanup.apiextensions.k8s.io"


def is_true(definition: Object, name: str) -> bool:
    return condition_of(definition, name).get("status") == "True"


def storage_version(definition: Object) -> str:
    """Return the name of the storage version."""
    return next((v["name"] for v in definition["spec"]["versions"] if v.get("storage")), "")


def served(definition: Object) -> list[CustomResource]:
    """Return a resource for each served version, or none until the CRD is established."""
    if not is_true(definition, "Established"):
        return []
    spec = definition["spec"]
    names = (definition.get("status") or {}).get("acceptedNames") or spec["names"]
    all_paths = tuple(sorted({path for version in spec["versions"] for path in _selectable(version)}))
    return [_resource(definition, version, names, all_paths) for version in spec["versions"] if version.get("served")]


def _selectable(version: Mapping[str, Any]) -> tuple[str, ...]:
    return tuple(entry.get("jsonPath", "") for entry in version.get("selectableFields") or ())


def _resource(
    definition: Object, version: Mapping[str, Any], names: Mapping[str, Any], selectable: tuple[str, ...]
) -> CustomResource:
    spec = definition["spec"]
    parts = version.get("subresources") or {}
    subresources = []
    if parts.get("status") is not None:
        subresources.append(Subresource("status", _SUBRESOURCE_VERBS, names["kind"]))
    if parts.get("scale") is not None:
        subresources.append(Subresource("scale", _SUBRESOURCE_VERBS, "autoscaling/v1/Scale"))
    schema = (version.get("schema") or {}).get("openAPIV3Schema") or {}
    return CustomResource(
        group=spec["group"],
        version=version["name"],
        plural=names["plural"],
        kind=names["kind"],
        namespaced=spec["scope"] == "Namespaced",
        singular=names.get("singular") or "",
        short_names=tuple(names.get("shortNames") or ()),
        categories=tuple(names.get("categories") or ()),
        verbs=_VERBS,
        subresources=tuple(subresources),
        deprecation=_deprecation(spec, names["kind"], version),
        schema=schema,
        printer_columns=tuple(version.get("additionalPrinterColumns") or ()),
        selectable=_selectable(version),
        all_selectable=selectable,
        scale=parts.get("scale"),
        has_rules=any("x-kubernetes-validations" in part for part in walk_schema(schema)),
        terminating=bool(definition["metadata"].get("deletionTimestamp")),
    )


def _deprecation(spec: Mapping[str, Any], kind: str, version: Mapping[str, Any]) -> str:
    """
    Return the CRD's deprecationWarning, or a default that suggests the best newer, served, non-deprecated version.
    """
    if not version.get("deprecated"):
        return ""
    if text := version.get("deprecationWarning"):
        return str(text)
    group, current = spec["group"], version_priority(version["name"])
    usable = [
        other_version["name"]
        for other_version in spec["versions"]
        if other_version.get("served") and not other_version.get("deprecated")
    ]
    newer = sorted((name for name in usable if version_priority(name) < current), key=version_priority)
    advice = f"; use {group}/{newer[0]} {kind}" if newer else ""
    return f"{group}/{version['name']} {kind} is deprecated{advice}"


def walk_schema(schema: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Yield a schema and, recursively, the schemas of its properties, items and values."""
    yield schema
    inner = [*(schema.get("properties") or {}).values(), schema.get("items"), schema.get("additionalProperties")]
    for part in inner:
        if isinstance(part, dict):
            yield from walk_schema(part)
