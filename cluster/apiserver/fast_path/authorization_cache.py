"""Caches the authorization decision, flow and audit settings of a user on a route until their inputs change."""

import itertools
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
from cluster.machinery.memo import MIB, Memo, size_of

if TYPE_CHECKING:
    from cluster.apiserver.audit.policy import AuditConfig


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
    id: int = field(init=False, default_factory=itertools.count().__next__)

    def attributes(self, user: UserInfo, name: str) -> Attributes:
        return request_attributes(self.route, user, name)


def route_size(*url_parts: bytes) -> int:
    """Estimate the bytes of a cached route. Each term of a selector takes far more memory than text."""
    return 2500 + sum(8 * len(part) + 600 * (part.count(b",") + part.count(b"%")) for part in url_parts)


class AuthorizationCache:
    def __init__(self, registry: Registry, authorizer: UnionAuthorizer, in_flight: InFlight) -> None:
        self._authorizer = authorizer
        self._flow_control = in_flight.flow_control
        self._roles = [
            registry.kind(kind).cache for kind in (ROLES, ROLE_BINDINGS, CLUSTER_ROLES, CLUSTER_ROLE_BINDINGS)
        ]
        self._seen: tuple[int, ...] = ()
        self._access: Memo[tuple[int, int], Access] = Memo("route_access", 32 * MIB, expires=False)
        """Keyed by the route's ID and the identity of the user, whom the value keeps alive."""

    def authorize(self, cached: CachedRoute, user: UserInfo, name: str) -> tuple[Access, Decision] | None:
        """Return the user's access and the decision that allows the request. None sends the request to the handler."""
        roles, bindings, cluster_roles, cluster_bindings = self._roles
        control = self._flow_control
        seen = (
            roles.changes, bindings.changes, cluster_roles.changes, cluster_bindings.changes,
            self._authorizer.generation, 0 if control is None else control.generation,
        )  # fmt: skip
        if seen != self._seen:
            self._seen = seen
            self._access.clear()
        key = cached.id, id(user)
        access = self._access.get(key)
        if access is None:
            attributes = cached.attributes(user, name)
            flow = None if control is None else control.classify(attributes)
            access = Access(user, self._authorizer.allow_every_name(attributes), flow)
            self._access.put(key, access, 400 + size_of(user))
        decision = access.decision or self._authorizer.allow_now(cached.attributes(user, name))
        return None if decision is None else (access, decision)
