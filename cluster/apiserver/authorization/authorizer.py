"""
The authorizer chain. Authorizers are tried in order, and the first one that allows or denies a request decides.

The chain is used for requests, impersonation and access reviews.
"""

from collections.abc import Callable, Sequence
from typing import Protocol, runtime_checkable

from cluster.api.abac import AbacPolicy
from cluster.apiserver.authorization.abac import AbacAuthorizer
from cluster.apiserver.authorization.node import NodeAuthorizer, PodsOn
from cluster.apiserver.authorization.rbac import PolicyRule, RbacAuthorizer, aggregate
from cluster.apiserver.requests import Attributes, Authorizer, Decision, ObjectReader, UserInfo
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden, forbidden

SUPER_GROUP = "system:masters"
"""Members of this group bypass authorization, so that access can be recovered if all bindings are lost."""

MODES = ("Node", "RBAC", "ABAC", "Webhook", "AlwaysAllow", "AlwaysDeny")


class AlwaysAllow:
    async def authorize(self, attributes: Attributes) -> Decision:
        return Decision(True)


class AlwaysDeny:
    async def authorize(self, attributes: Attributes) -> Decision:
        return Decision(False, "Everything is forbidden.", denied=False)


class UserAuthorizer(Protocol):
    """An authorizer for specific users that considers more than their names and roles."""

    def handles(self, user: UserInfo) -> bool: ...

    async def authorize(self, attributes: Attributes) -> Decision:
        """Authorize a request. Called only for users that this authorizer handles."""


@runtime_checkable
class Revoking(Protocol):
    """A UserAuthorizer whose users must not keep an open watch when they lose their access."""

    def decide(self, attributes: Attributes) -> Decision: ...


class UnionAuthorizer:
    """The server's authorizer chain. Members of system:masters are allowed before any authorizer runs."""

    def __init__(self, named: Sequence[tuple[str, Authorizer]], first: UserAuthorizer | None = None) -> None:
        """`named` lists (mode, authorizer) in order. `first` runs before them."""
        self._named = tuple(named)
        self._first = first
        self._authorizers = tuple(authorizer for _, authorizer in named)
        self.rbac = next(
            (authorizer for authorizer in self._authorizers if isinstance(authorizer, RbacAuthorizer)), None
        )
        """The RBAC authorizer, for rule resolution and escalation checks. None if RBAC is disabled."""
        self.generation = 0
        """Incremented whenever the chain changes."""

    def rearrange(self, modes: Sequence[str], webhooks: Sequence[Authorizer]) -> None:
        """Reorder the chain and replace its webhooks, keeping the other authorizers."""
        others = {mode: authorizer for mode, authorizer in self._named if mode != "Webhook"}
        remaining = iter(webhooks)
        self._named = tuple((mode, next(remaining) if mode == "Webhook" else others[mode]) for mode in modes)
        self._authorizers = tuple(authorizer for _, authorizer in self._named)
        self.generation += 1

    async def authorize(self, attributes: Attributes) -> Decision:
        if SUPER_GROUP in attributes.user.groups:
            return Decision(True)
        reasons = []
        if self._first is not None and self._first.handles(attributes.user):
            decision = await self._first.authorize(attributes)
            if decision.allowed or decision.denied:
                return decision
        for authorizer in self._authorizers:
            decision = await authorizer.authorize(attributes)
            if decision.allowed or decision.denied:
                return decision
            if decision.reason:
                reasons.append(decision.reason)
        return Decision(False, "\n".join(reasons))

    def revocation_check(self, attributes: Attributes) -> Callable[[], bool] | None:
        """Return a function that tells whether a running request has lost its permission, if it can lose it."""
        first = self._first
        if first is None or not first.handles(attributes.user) or not isinstance(first, Revoking):
            return None
        return lambda: first.decide(attributes).denied

    def allow_now(self, attributes: Attributes) -> Decision | None:
        """
        Return what `authorize` would, if it allows the request and needs no I/O for that.

        None is not a denial: the caller must then use `authorize`.
        """
        if SUPER_GROUP in attributes.user.groups:
            return Decision(True)
        for authorizer in self._chain_of(attributes.user):
            if isinstance(authorizer, AlwaysAllow):
                return Decision(True)
            if not isinstance(authorizer, RbacAuthorizer | NodeAuthorizer):
                return None  # other authorizers may deny
            if (decision := authorizer.decide(attributes)).allowed:
                return decision
        return None

    def allow_every_name(self, attributes: Attributes) -> Decision | None:
        """Like `allow_now`, if the decision is the same for all object names until an RBAC object changes."""
        if SUPER_GROUP in attributes.user.groups:
            return Decision(True)
        for authorizer in self._chain_of(attributes.user):
            if isinstance(authorizer, AlwaysAllow):
                return Decision(True)
            if isinstance(authorizer, RbacAuthorizer):
                return authorizer.allow_every_name(attributes)
            if not isinstance(authorizer, NodeAuthorizer) or authorizer.handles(attributes.user):
                return None  # a node's access depends on its Pods, which change
        return None

    def _chain_of(self, user: UserInfo) -> tuple[Authorizer, ...]:
        if self._first is not None and self._first.handles(user):
            return (self._first, *self._authorizers)
        return self._authorizers

    def rules_for(self, user: UserInfo, namespace: str) -> tuple[list[PolicyRule], bool, str]:
        """
        List the user's permissions in a namespace as (rules, incomplete, error), for SelfSubjectRulesReview.

        The Node, ABAC and webhook authorizers cannot list rules, which makes the result incomplete.
        """
        rules, errors = self.rbac.rules_for(user, namespace) if self.rbac else ([], [])
        incomplete = self._first is not None and self._first.handles(user)
        for authorizer in self._authorizers:
            if isinstance(authorizer, NodeAuthorizer) and authorizer.node_name(user) is not None:
                incomplete = True
                errors = ["node authorizer does not support user rule resolution", *errors]
            elif isinstance(authorizer, AlwaysAllow):
                rules = [PolicyRule(("*",), ("*",), ("*",)), PolicyRule(("*",), non_resource_urls=("*",)), *rules]
            elif isinstance(authorizer, AbacAuthorizer):
                incomplete = True
        if any(mode == "Webhook" for mode, _ in self._named):
            incomplete = True
            errors = [*errors, "webhook authorizer does not support user rule resolution"]
        return rules, incomplete, aggregate(errors) if errors else ""


def build_authorizer(
    modes: Sequence[str],
    reader: ObjectReader,
    *,
    abac_policies: Sequence[AbacPolicy] = (),
    webhooks: Sequence[Authorizer] = (),
    first: UserAuthorizer | None = None,
    pods_on: PodsOn | None = None,
) -> UnionAuthorizer:
    """
    Build the chain for `--authorization-mode` or a configuration file, in the given order.

    Args:
        modes: Values from MODES.
        reader: The watch cache. RBAC needs the four RBAC kinds; Node needs Pods and the objects they use.
        abac_policies: The result of `load_abac_policies`; used only by the ABAC mode.
        webhooks: One authorizer for each Webhook mode, in order.
        first: An authorizer that runs before all others.
        pods_on: Finds the Pods of a node faster than `reader`.

    Raises:
        ValueError: A mode is unknown or repeated, or there is no mode.
    """
    if not modes:
        raise ValueError("no authorization mode is given; use --authorization-mode=Node,RBAC")
    non_webhook = [mode for mode in modes if mode != "Webhook"]
    if len(set(non_webhook)) != len(non_webhook) or modes.count("Webhook") > max(len(webhooks), 1):
        raise ValueError(f"authorization modes {','.join(modes)} contain a duplicate")
    chain: list[tuple[str, Authorizer]] = []
    remaining = iter(webhooks)
    for mode in modes:
        match mode:
            case "Node":
                chain.append((mode, NodeAuthorizer(reader, pods_on)))
            case "RBAC":
                chain.append((mode, RbacAuthorizer(reader)))
            case "ABAC":
                chain.append((mode, AbacAuthorizer(abac_policies)))
            case "Webhook":
                chain.append((mode, next(remaining)))
            case "AlwaysAllow":
                chain.append((mode, AlwaysAllow()))
            case "AlwaysDeny":
                chain.append((mode, AlwaysDeny()))
            case _:
                raise ValueError(f"authorization mode {mode!r} is unknown; valid modes: {', '.join(MODES)}")
    return UnionAuthorizer(chain, first)


def forbidden_error(attributes: Attributes, reason: str = "") -> Forbidden:
    """Return the 403 error for a request that was not allowed. `reason` comes from the decision."""
    a = attributes
    user = quoted(a.user.name)
    if not a.is_resource:
        text = f"User {user} cannot {a.verb} path {quoted(a.path)}"
    else:
        resource = f"{a.resource}/{a.subresource}" if a.subresource else a.resource
        scope = f"in the namespace {quoted(a.namespace)}" if a.namespace else "at the cluster scope"
        text = f"User {user} cannot {a.verb} resource {quoted(resource)} in API group {quoted(a.group)} {scope}"
    if reason:
        text = f"{text}: {reason}"
    if not a.is_resource:
        details: Object = {}
        return Forbidden(f"forbidden: {text}", details=details)
    return forbidden(a.group, a.resource, a.name, text)
