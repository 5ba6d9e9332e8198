"""Caches authorization decisions and flow control classification for the fast path until their inputs change."""

from collections.abc import Callable
from dataclasses import dataclass, field

from cluster.apiserver.authorization.authorizer import UnionAuthorizer
from cluster.apiserver.authorization.rbac import CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS, ROLES
from cluster.apiserver.flow_control.controller import Flow
from cluster.apiserver.in_flight import InFlight
from cluster.apiserver.registry.kinds import Kind
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.router import Route, attributes_of

MAX_USERS_PER_ROUTE = 4096


@dataclass(slots=True, eq=False)
class CachedRoute:
    """The resolved route of a URL. URLs that differ only in the object name share one instance."""

    route: Route
    kind: Kind
    allowed: dict[int, UserInfo] = field(default_factory=dict, kw_only=True)
    """The users that are authorized for this route, keyed by object identity."""
    flows: dict[int, Flow] = field(default_factory=dict, kw_only=True)
    """The flow of each of these users, keyed by object identity."""
    flows_generation: int = field(default=-1, kw_only=True)
    """The flow control generation for which `flows` is valid."""


class AuthorizationCache:
    def __init__(
        self, registry: Registry, authorizer: UnionAuthorizer, in_flight: InFlight, invalidate: Callable[[], None]
    ) -> None:
        """
        Create the cache.

        Args:
            invalidate: Called when RBAC objects change; it must drop all cached routes.
        """
        self._authorizer = authorizer
        self._in_flight = in_flight
        self._invalidate = invalidate
        self._roles = [
            registry.kind(kind).cache for kind in (ROLES, ROLE_BINDINGS, CLUSTER_ROLES, CLUSTER_ROLE_BINDINGS)
        ]
        self._seen: tuple[int, ...] = ()

    def allows(self, cached: CachedRoute, user: UserInfo) -> bool:
        """Return True if the user is authorized for any object name. False sends the request to the handler."""
        roles, bindings, cluster_roles, cluster_bindings = self._roles
        changes = (roles.changes, bindings.changes, cluster_roles.changes, cluster_bindings.changes)
        seen = (*changes, self._authorizer.generation)
        if seen != self._seen:
            self._seen = seen
            self._invalidate()
            cached.allowed.clear()
            cached.flows.clear()
        if cached.allowed.get(id(user)) is user:
            return True
        if not self._authorizer.allows_every_name(attributes_of(cached.route, user)):
            return False
        if len(cached.allowed) >= MAX_USERS_PER_ROUTE:
            cached.allowed.clear()
            cached.flows.clear()
        cached.allowed[id(user)] = user
        return True

    def flow(self, cached: CachedRoute, user: UserInfo) -> Flow | None:
        """Return the request's flow, or None if API Priority and Fairness is disabled."""
        control = self._in_flight.flow_control
        if control is None:
            return None
        if cached.flows_generation != control.generation or len(cached.flows) > MAX_USERS_PER_ROUTE:
            cached.flows.clear()
            cached.flows_generation = control.generation
        found = cached.flows.get(id(user))
        if found is None:
            # The id is safe as a key: `allowed` has just stored this user and keeps it alive.
            found = cached.flows[id(user)] = control.classify(attributes_of(cached.route, user))
        return found
