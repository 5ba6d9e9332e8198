"""Caches the authorization decision, flow and audit settings of a user on a route until their inputs change."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.apiserver.authorization.authorizer import UnionAuthorizer
from cluster.apiserver.authorization.rbac import CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, ROLE_BINDINGS, ROLES
from cluster.apiserver.flow_control.controller import Flow
from cluster.apiserver.in_flight import InFlight
from cluster.apiserver.registry.kinds import Kind
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.requests import Attributes, Decision, UserInfo
from cluster.apiserver.router import Route, request_attributes

if TYPE_CHECKING:
    from cluster.apiserver.audit.policy import AuditConfig

SIZE = 100_000
"""The number of pairs of a route and a user; about 200 bytes each."""


@dataclass(slots=True, eq=False)
class Access:
    """What applies to all requests of one user on one route."""

    user: UserInfo
    decision: Decision | None
    """The decision that allows every object name, or None if each request must be authorized."""
    flow: Flow | None
    """None if API Priority and Fairness is disabled."""
    audit: "AuditConfig | None" = None
    """The audit settings, once they are known to be the same for every object name."""


@dataclass(slots=True, eq=False)
class CachedRoute:
    """The resolved route of a URL. URLs that differ only in the object name share one instance."""

    route: Route
    kind: Kind
    users: dict[int, Access] = field(default_factory=dict, kw_only=True)
    """Keyed by the identity of the user, whom the value keeps alive."""

    def attributes(self, user: UserInfo, name: str) -> Attributes:
        return request_attributes(self.route, user, name)


class AuthorizationCache:
    def __init__(
        self, registry: Registry, authorizer: UnionAuthorizer, in_flight: InFlight, invalidate: Callable[[], None]
    ) -> None:
        """
        Create the cache.

        Args:
            invalidate: Called when RBAC or flow control objects change; it must drop all cached routes.
        """
        self._authorizer = authorizer
        self._flow_control = in_flight.flow_control
        self._invalidate = invalidate
        self._roles = [
            registry.kind(kind).cache for kind in (ROLES, ROLE_BINDINGS, CLUSTER_ROLES, CLUSTER_ROLE_BINDINGS)
        ]
        self._seen: tuple[int, ...] = ()
        self._size = 0

    def authorize(self, cached: CachedRoute, user: UserInfo, name: str) -> tuple[Access, Decision] | None:
        """Return the user's access and the decision that allows the request. None sends the request to the handler."""
        roles, bindings, cluster_roles, cluster_bindings = self._roles
        control = self._flow_control
        seen = (
            roles.changes, bindings.changes, cluster_roles.changes, cluster_bindings.changes,
            self._authorizer.generation, 0 if control is None else control.generation,
        )  # fmt: skip
        if seen != self._seen or self._size >= SIZE:
            self._seen, self._size = seen, 0
            self._invalidate()
            cached.users.clear()
        access = cached.users.get(id(user))
        if access is None:
            attributes = cached.attributes(user, name)
            flow = None if control is None else control.classify(attributes)
            access = cached.users[id(user)] = Access(user, self._authorizer.allow_every_name(attributes), flow)
            self._size += 1
        decision = access.decision or self._authorizer.allow_now(cached.attributes(user, name))
        return None if decision is None else (access, decision)
