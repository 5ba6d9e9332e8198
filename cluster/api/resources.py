"""
The REST mapping: the names, verbs and subresources of every built-in resource.

Loaded at import from `cluster/api/tables/resources.json`. The API server uses it for routes and discovery, and the
client for URL paths.
"""

import functools
import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster.api import versions
from cluster.machinery.shapes import Shape
from cluster.machinery.url_paths import url_path


@dataclass(frozen=True, slots=True)
class Subresource:
    """A subresource, such as `status`, `scale` or `log`."""

    name: str
    verbs: frozenset[str]
    kind: str
    """The kind, prefixed with `group/version/` if that differs from the parent's."""


@dataclass(frozen=True, slots=True)
class Resource:
    """One resource of one group and version, e.g. ("apps", "v1", "deployments", "Deployment")."""

    group: str
    """API group; empty for core."""
    version: str
    plural: str
    kind: str
    namespaced: bool
    singular: str = ""
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    verbs: frozenset[str] = frozenset()
    subresources: tuple[Subresource, ...] = ()
    deprecation: str = ""
    """The deprecation warning sent to clients, if any."""
    is_policy: bool = field(default=False, compare=False, kw_only=True)
    """Whether its objects change rarely and decide how other requests are handled. A write waits until it applies."""

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def qualified(self) -> str:
        """`deployments.apps` or `pods`; unique over all groups, the version aside."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @property
    def root(self) -> str:
        """`/api/v1` or `/apis/apps/v1`."""
        return f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"

    @property
    def shape(self) -> Shape:
        """The compiled schema of the resource's objects."""
        shape: Shape = _schema_module().schemas().shape(self.api_version, self.kind)
        return shape

    def subresource(self, name: str) -> Subresource | None:
        return next((s for s in self.subresources if s.name == name), None)

    def path(self, namespace: str = "", name: str = "", subresource: str = "") -> str:
        """Return the URL path of the collection, an object or a subresource. Raises BadRequest for an invalid name."""
        root = ("apis", self.group, self.version) if self.group else ("api", self.version)
        scope = ("namespaces", namespace) if self.namespaced and namespace else ()
        return url_path(*root, *scope, self.plural, *filter(None, (name, subresource)))


@functools.cache
def _schema_module() -> Any:
    from cluster.api import schema  # imported lazily: it takes 15 ms and most services never need it

    return schema


def _load() -> tuple[Resource, ...]:
    rows = json.loads((Path(__file__).parent / "tables" / "resources.json").read_text())
    return tuple(
        Resource(
            group=row["group"],
            version=row["version"],
            plural=row["resource"],
            kind=row["kind"],
            namespaced=row["namespaced"],
            singular=row["singular"],
            short_names=tuple(row["short"]),
            categories=tuple(row["categories"]),
            verbs=frozenset(row["verbs"]),
            deprecation=row.get("deprecation", ""),
            is_policy=row.get("policy", False),
            subresources=tuple(
                Subresource(name, frozenset(sub["verbs"]), sub["kind"]) for name, sub in row["subresources"].items()
            ),
        )
        for row in rows
    )


ALL: tuple[Resource, ...] = _load()
"""The resources of all Kubernetes versions. `served` returns those of one version."""
_BY_PATH = {(r.group, r.version, r.plural): r for r in reversed(ALL)}
_BY_KIND = {(r.api_version, r.kind): r for r in reversed(ALL)}


def is_served(resource: Resource, version: str = "") -> bool:
    """Return whether a Kubernetes version, by default that of this process, has a resource."""
    gate = versions.RESOURCES.get(resource.qualified)
    return gate is None or versions.enabled(gate, version)


def served(version: str = "") -> tuple[Resource, ...]:
    return tuple(resource for resource in ALL if is_served(resource, version))


def by_path(group: str, version: str, plural: str) -> Resource | None:
    return _BY_PATH.get((group, version, plural))


def by_kind(api_version: str, kind: str) -> Resource | None:
    """The resource whose objects have this apiVersion and kind; None for an unknown one."""
    return _BY_KIND.get((api_version, kind))


@functools.cache
def named(qualified: str) -> Resource:
    """`named("deployments.apps")`. Raises KeyError for a name that no group serves."""
    resource = next((r for r in ALL if r.qualified == qualified), None)
    if resource is None:
        raise KeyError(f"unknown built-in resource {qualified!r}")
    return resource


PODS = named("pods")
NODES = named("nodes")
NAMESPACES = named("namespaces")
SERVICES = named("services")
ENDPOINTS = named("endpoints")
ENDPOINT_SLICES = named("endpointslices.discovery.k8s.io")
CONFIG_MAPS = named("configmaps")
SECRETS = named("secrets")
EVENTS = named("events")
SERVICE_ACCOUNTS = named("serviceaccounts")
DEPLOYMENTS = named("deployments.apps")
REPLICA_SETS = named("replicasets.apps")
DAEMON_SETS = named("daemonsets.apps")
LEASES = named("leases.coordination.k8s.io")
NODE_LEASE_NAMESPACE = "kube-node-lease"
CLUSTER_TRUST_BUNDLES = named("clustertrustbundles.certificates.k8s.io")
POD_CERTIFICATE_REQUESTS = named("podcertificaterequests.certificates.k8s.io")
DEVICE_TAINT_RULES = named("devicetaintrules.resource.k8s.io")
STORAGE_VERSION_MIGRATIONS = named("storageversionmigrations.storagemigration.k8s.io")
