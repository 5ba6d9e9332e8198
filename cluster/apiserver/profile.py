"""
Profiles adapt the apiserver to control planes other than a cluster's, such as a federation.

A cluster's apiserver uses `CLUSTER`, which serves stored objects and the resource metrics API.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Protocol

from aiohttp import web

from cluster.api.resources import Resource, served
from cluster.api.versions import enabled_rows
from cluster.apiserver.admission.configuration import Configurations
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.authentication.authenticator import TokenSource
from cluster.apiserver.authorization.authorizer import UserAuthorizer
from cluster.apiserver.call import Call
from cluster.apiserver.flags.options import Options
from cluster.apiserver.metrics_api import kinds as metrics
from cluster.apiserver.metrics_api.scraper import Kubelets
from cluster.apiserver.metrics_api.serving import MetricsApi
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.registry.strategy import MakeStrategy
from cluster.apiserver.requests import Authorizer, ObjectReader
from cluster.apiserver.router import Route
from cluster.apiserver.verbs import Verbs
from cluster.apiserver.web_pages.static_pages import cluster_pages
from cluster.machinery.objects import Object


class Pages(Protocol):
    """A handler for non-resource URLs. Requests are authorized before they reach it."""

    def serves(self, path: str) -> bool:
        """Return whether this handler serves the path."""

    async def serve(self, request: web.BaseRequest, route: Route) -> web.StreamResponse:
        """Raises ApiError."""


class Views(Protocol):
    """Serves resources whose objects are not in this server's store."""

    @property
    def pages(self) -> Pages | None:
        """The non-resource URLs that these views also serve, if any."""

    async def serve(self, call: Call) -> web.StreamResponse:
        """Serve a request for these resources or their subresources. Raises ApiError."""

    async def run(self) -> None:
        """Run background work for the lifetime of the server."""

    async def close(self) -> None:
        """Stop any remaining work at shutdown."""


class PublicPages(Protocol):
    """Static pages that are served without authentication. They contain no user data."""

    def find(self, request: web.BaseRequest) -> web.Response | None:
        """Return the page, or None if the path is not a public page."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    definitions: tuple[Object, ...] = ()
    """Established CustomResourceDefinitions that are served, but are not stored and cannot be changed."""
    replaceable: frozenset[str] = frozenset()
    """Groups of `definitions` that users can take over with their own CRDs or an extension API server."""
    namespaces: tuple[str, ...] = ()
    """Additional system namespaces, which cannot be deleted."""
    only_stores: bool = False
    """Objects are only stored: Services get no cluster IPs or node ports, and there is no `kubernetes` Service."""
    plugins_off: frozenset[str] = frozenset()
    """Admission plugins to disable because they depend on controllers that do not run here."""
    plugins: tuple[type[Plugin], ...] = ()
    """Additional admission plugins."""
    admission_defaults: Configurations = field(default_factory=dict)
    """The configurations of the plugins that no file configures."""
    extensions: Callable[[ObjectReader], ObjectReader] = lambda reader: reader
    """Wraps the cache to hide the admission webhooks and APIServices that this server stores but must not call."""
    authorizer: Callable[[ObjectReader], UserAuthorizer] | None = None
    """An authorizer for users whose permissions depend on stored objects, as a kubelet's do."""
    token_sources: tuple[Callable[[Options], TokenSource], ...] = ()
    """Token authenticators in addition to those that the flags configure."""
    strategies: Mapping[str, MakeStrategy] = field(default_factory=dict)
    """Strategy overrides, keyed by `Resource.qualified`."""
    views: Callable[[Registry, Authorizer, Kubelets, Verbs], Views] | None = None
    viewed: frozenset[tuple[str, str]] = frozenset()
    """(group, plural) of the read-only resources that `views` serves."""
    connected: frozenset[tuple[str, str, str]] = frozenset()
    """(group, plural, subresource) of the connect subresources that `views` serves for stored resources."""
    public: Callable[[Options], PublicPages] | None = None

    @property
    def groups(self) -> frozenset[str]:
        """The groups of `definitions` in which users cannot create CRDs."""
        return frozenset(definition["spec"]["group"] for definition in self.definitions) - self.replaceable

    @property
    def served_definitions(self) -> tuple[Object, ...]:
        """`definitions` without the API versions whose `gate` is disabled."""
        return tuple(
            {**definition, "spec": {**definition["spec"], "versions": enabled_rows(definition["spec"]["versions"])}}
            for definition in self.definitions
        )

    @property
    def resources(self) -> tuple[Resource, ...]:
        """All built-in resources, as reported in discovery."""
        return tuple(
            replace(resource, verbs=resource.verbs & READS)
            if (resource.group, resource.plural) in self.viewed
            else resource
            for resource in served()
        )


READS = frozenset({"get", "list", "watch"})
CLUSTER = Profile(
    definitions=metrics.definitions(with_v1=True),
    replaceable=frozenset({metrics.GROUP}),
    views=lambda registry, _, kubelets, __: MetricsApi(registry, kubelets),
    viewed=metrics.VIEWS,
    public=lambda options: cluster_pages(
        has_history=bool(options.prometheus_url),
        oidc_issuer=options.access.oidc.issuer_url,
        oidc_client=options.access.oidc.client_id,
    ),
)
