"""
API discovery at /api and /apis, in the legacy form (one document per group version) and the aggregated form.

The documents are rebuilt when the list of resources changes and are served as cached bytes.
Source: apiserver, pkg/endpoints/discovery. Clients depend on the media type's parameters (see `AGGREGATED`).
"""

import base64
import functools
import hashlib
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from cluster.api import resources as built_in
from cluster.api.resources import Resource, Subresource
from cluster.machinery.objects import Object

AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
"""The Content-Type of aggregated discovery. Without its parameters, clients parse the response as legacy discovery."""
JSON = "application/json"

_PRIORITIES = Path(built_in.__file__).parent / "tables" / "bootstrap_api_services.json"
_CUSTOM_PRIORITY = 1000, 100
"""The group and version priority of custom resources. Higher priorities come first."""
_HIGHEST_PRIORITY = 1 << 20, 1
"""The group and version priority of apiregistration.k8s.io."""
_CUSTOM_VERBS = ("delete", "deletecollection", "get", "list", "patch", "create", "update", "watch")
_VERSION = re.compile(r"v(\d+)(?:(alpha|beta)(\d+))?")


@dataclass(frozen=True, slots=True)
class AggregatedGroupVersion:
    """A group version that an extension API server serves."""

    group: str
    version: str
    group_priority: int
    version_priority: int
    resources: tuple[Object, ...] | None = None
    """The aggregated discovery entries, or None if they have not been fetched yet."""
    current: bool = False
    """False if the last fetch failed."""


@dataclass(frozen=True, slots=True)
class Document:
    """An encoded response body with its ETag."""

    body: bytes
    etag: str
    """Quoted, as in the header."""
    content_type: str = JSON

    @staticmethod
    def of(content: Object, content_type: str = JSON) -> "Document":
        body = orjson.dumps(content)
        # The ETag is a content hash, so all apiservers of a cluster return the same one.
        return Document(body, f'"{hashlib.sha512(body).hexdigest().upper()}"', content_type)


def wants_aggregated(accept: str) -> bool:
    """Return whether the Accept header prefers aggregated discovery to plain JSON."""
    for offer in accept.split(","):
        kind, *parameters = (part.strip() for part in offer.split(";"))
        if kind not in (JSON, "application/*", "*/*"):
            continue
        media_parameters = dict(parameter.partition("=")[::2] for parameter in parameters)
        if media_parameters.get("as") == "APIGroupDiscoveryList":
            if (
                media_parameters.get("g") == "apidiscovery.k8s.io"
                and media_parameters.get("v") == "v2"
                and kind == JSON
            ):
                return True
        elif "as" not in media_parameters:
            return False
    return False


def version_priority(version: str) -> tuple[int, int, int, str]:
    """Return a sort key: v2, v1, v1beta2, v1alpha1, then non-Kubernetes versions by name."""
    match = _VERSION.fullmatch(version)
    if match is None:
        return 3, 0, 0, version
    stage = {None: 0, "beta": 1, "alpha": 2}[match[2]]
    return stage, -int(match[1]), -int(match[3] or 0), ""


class Discovery:
    """The discovery documents for one list of resources. A new instance is created when the list changes."""

    def __init__(
        self, resources: Iterable[Resource], server_address: str = "", aggregated: Iterable[AggregatedGroupVersion] = ()
    ) -> None:
        """
        Index the resources by group and version.

        Args:
            server_address: The host:port that /api reports.
            elsewhere: Aggregated group versions, which replace local resources of the same group and version.
        """
        self._server_address = server_address
        self._aggregated_versions = {(server.group, server.version): server for server in aggregated}
        self._documents: dict[tuple[str, str | None], Document] = {}
        self._groups: dict[str, dict[str, list[Resource]]] = {}
        for resource in resources:
            if (resource.group, resource.version) not in self._aggregated_versions:
                self._groups.setdefault(resource.group, {}).setdefault(resource.version, []).append(resource)
        for group, version in self._aggregated_versions:
            self._groups.setdefault(group, {}).setdefault(version, [])

    def _priorities(self, group: str, version: str) -> tuple[int, int]:
        other = self._aggregated_versions.get((group, version))
        return (other.group_priority, other.version_priority) if other else _local_priorities(group, version)

    def _ordered_groups(self) -> list[str]:
        def rank(group: str) -> tuple[int, str]:
            return -max(self._priorities(group, version)[0] for version in self._groups[group]), group

        return sorted((name for name in self._groups if name), key=rank)

    def _versions(self, group: str) -> list[str]:
        return sorted(
            self._groups[group], key=lambda version: (-self._priorities(group, version)[1], version_priority(version))
        )

    @functools.cached_property
    def root(self) -> Document:
        """GET /: the list of paths."""
        paths = [
            "/.well-known/openid-configuration",
            "/api",
            "/apis",
            "/flagz",
            "/healthz",
            "/livez",
            "/metrics",
            "/openapi/v2",
            "/openapi/v3",
            "/openid/v1/jwks",
            "/readyz",
            "/statusz",
            "/version",
        ]
        for group, versions in self._groups.items():
            paths += [f"/apis/{group}/{version}" if group else f"/api/{version}" for version in versions]
            paths += [f"/apis/{group}"] if group else []
        return Document.of({"paths": sorted(paths)})

    @functools.cached_property
    def core(self) -> Document:
        """GET /api"""
        addresses = [{"clientCIDR": "0.0.0.0/0", "serverAddress": self._server_address}]
        versions = self._versions("") if "" in self._groups else []
        return Document.of({"kind": "APIVersions", "versions": versions, "serverAddressByClientCIDRs": addresses})

    @functools.cached_property
    def groups(self) -> Document:
        """GET /apis"""
        groups = [self._group(name) for name in self._ordered_groups()]
        return Document.of({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})

    @functools.cached_property
    def core_aggregated(self) -> Document:
        """GET /api, aggregated."""
        return self._aggregated([""] if "" in self._groups else [])

    @functools.cached_property
    def groups_aggregated(self) -> Document:
        """GET /apis, aggregated."""
        return self._aggregated(self._ordered_groups())

    def group(self, name: str) -> Document | None:
        """GET /apis/GROUP; None if the group is not served."""
        if not name or name not in self._groups:
            return None
        if (name, None) not in self._documents:
            self._documents[name, None] = Document.of({"kind": "APIGroup", "apiVersion": "v1", **self._group(name)})
        return self._documents[name, None]

    def group_version(self, group: str, version: str) -> Document | None:
        """GET /api/v1 or /apis/GROUP/VERSION; None if the group version is not served."""
        resources = self._groups.get(group, {}).get(version)
        if resources is None:
            return None
        if (known := self._documents.get((group, version))) is not None:
            return known
        head: Object = {"kind": "APIResourceList"}
        if group:
            head["apiVersion"] = "v1"
        name = f"{group}/{version}" if group else version
        listed = [entry for resource in _by_name(resources) for entry in _legacy_entries(resource)]
        document = self._documents[group, version] = Document.of({**head, "groupVersion": name, "resources": listed})
        return document

    def _group(self, name: str) -> Object:
        versions = [{"groupVersion": f"{name}/{version}", "version": version} for version in self._versions(name)]
        return {"name": name, "versions": versions, "preferredVersion": versions[0]}

    def _aggregated(self, groups: Sequence[str]) -> Document:
        items = [
            {
                "metadata": {"name": name} if name else {},
                "versions": [self._aggregated_version(name, version) for version in self._versions(name)],
            }
            for name in groups
        ]
        content = {
            "kind": "APIGroupDiscoveryList",
            "apiVersion": "apidiscovery.k8s.io/v2",
            "metadata": {},
            "items": items,
        }
        return Document.of(content, AGGREGATED)

    def _aggregated_version(self, group: str, version: str) -> Object:
        other = self._aggregated_versions.get((group, version))
        if other is None:
            listed = [_aggregated_entry(resource) for resource in _by_name(self._groups[group][version])]
            return {"version": version, "resources": listed, "freshness": "Current"}
        known = {} if other.resources is None else {"resources": list(other.resources)}
        return {"version": version, **known, "freshness": "Current" if other.current else "Stale"}


@functools.cache
def _built_in_priorities() -> dict[tuple[str, str], tuple[int, int]]:
    rows = orjson.loads(_PRIORITIES.read_bytes())
    return {(row["group"], row["version"]): (row["groupPriorityMinimum"], row["versionPriority"]) for row in rows}


def _local_priorities(group: str, version: str) -> tuple[int, int]:
    if group == "apiregistration.k8s.io":
        return _HIGHEST_PRIORITY
    return _built_in_priorities().get((group, version), _CUSTOM_PRIORITY)


def _by_name(resources: Iterable[Resource]) -> list[Resource]:
    return sorted(resources, key=lambda resource: resource.plural)


def _is_custom(resource: Resource) -> bool:
    return built_in.by_path(resource.group, resource.version, resource.plural) is None


def _verbs(resource: Resource, verbs: frozenset[str]) -> list[str]:
    """Return the verbs in sorted order, or for custom resources in upstream's order."""
    if _is_custom(resource) and len(verbs) > 3:
        return [verb for verb in _CUSTOM_VERBS if verb in verbs]
    return sorted(verbs)


def _subresources(resource: Resource) -> list[Subresource]:
    return sorted(resource.subresources, key=lambda sub: sub.name, reverse=_is_custom(resource))


def _foreign_kind(subresource: Subresource) -> tuple[str, str, str]:
    """Return the subresource's group, version and kind. Group and version are empty if they are the parent's."""
    version, _, kind = subresource.kind.rpartition("/")
    group, _, version = version.rpartition("/")
    return group, version, kind


def _legacy_entries(resource: Resource) -> list[Object]:
    entry: Object = {
        "name": resource.plural,
        "singularName": resource.singular,
        "namespaced": resource.namespaced,
        "kind": resource.kind,
        "verbs": _verbs(resource, resource.verbs),
    }
    entry |= _names(resource)
    if "watch" in resource.verbs:
        entry["storageVersionHash"] = _storage_version_hash(resource)
    return [entry, *(_legacy_subresource(resource, sub) for sub in _subresources(resource))]


def _legacy_subresource(resource: Resource, subresource: Subresource) -> Object:
    group, version, kind = _foreign_kind(subresource)
    entry: Object = {
        "name": f"{resource.plural}/{subresource.name}",
        "singularName": "",
        "namespaced": resource.namespaced,
    }
    if version:
        entry |= {"group": group, "version": version}
    return {**entry, "kind": kind, "verbs": _verbs(resource, subresource.verbs)}


def _names(resource: Resource) -> Object:
    names: Object = {}
    if resource.short_names:
        names["shortNames"] = list(resource.short_names)
    if resource.categories:
        names["categories"] = list(resource.categories)
    return names


def _storage_version_hash(resource: Resource) -> str:
    """Return the hash that changes with a resource's storage version: eight bytes, as upstream."""
    text = f"{resource.group}/{resource.version}/{resource.kind}"
    return base64.b64encode(hashlib.sha256(text.encode()).digest()[:8]).decode()


def _aggregated_entry(resource: Resource) -> Object:
    own_kind: dict[str, Any] = {"group": "", "version": "", "kind": resource.kind}
    if _is_custom(resource):
        own_kind |= {"group": resource.group, "version": resource.version}
    entry: Object = {
        "resource": resource.plural,
        "responseKind": own_kind,
        "scope": "Namespaced" if resource.namespaced else "Cluster",
        "singularResource": resource.singular,
        "verbs": _verbs(resource, resource.verbs),
        **_names(resource),
    }
    subresources = []
    for subresource in _subresources(resource):
        group, version, kind = _foreign_kind(subresource)
        response_kind = (
            {**own_kind, "kind": kind} if not version else {"group": group, "version": version, "kind": kind}
        )
        subresources.append(
            {
                "subresource": subresource.name,
                "responseKind": response_kind,
                "verbs": _verbs(resource, subresource.verbs),
            }
        )
    if subresources:
        entry["subresources"] = subresources
    return entry


def serve(
    path: str, accept: str, resources: tuple[Resource, ...], server_address: str = "", merged: Discovery | None = None
) -> Document | None:
    """
    Return the document for a GET of `/`, `/api…` or `/apis…`, or None if there is none.

    Args:
        merged: The cached documents, which include the extension API servers.
    """
    discovery = merged or Discovery(resources, server_address)
    parts = path.strip("/").split("/")
    match parts:
        case [""]:
            return discovery.root
        case ["api"]:
            return discovery.core_aggregated if wants_aggregated(accept) else discovery.core
        case ["apis"]:
            return discovery.groups_aggregated if wants_aggregated(accept) else discovery.groups
        case ["api", version]:
            return discovery.group_version("", version)
        case ["apis", group]:
            return discovery.group(group)
        case ["apis", group, version] if group:
            return discovery.group_version(group, version)
        case _:
            return None
