"""Restricts a namespace to the clusters that the annotations of its Namespace allow. Pure."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace

from cluster.machinery.labels import Selector
from cluster.machinery.memo import MIB, memoized
from cluster.machinery.objects import Object, labels_of, name_of
from cluster.machinery.status_errors import BadRequest
from federation.placement.affinity import Affinity
from federation.placement.members import Member
from federation.placement.plans import Eviction, Plan
from federation.placement.policies import GRACEFULLY, NEVER, PropagationPolicy
from federation.placement.select import NOT_SELECTED

NAMES = "federation.hanse.io/allowed-clusters"
"""Namespace annotation: a comma-separated list of cluster names."""
SELECTOR = "federation.hanse.io/allowed-cluster-selector"
"""Namespace annotation: a label selector for Clusters, as for `kubectl get -l`."""
UNRESTRICTED = (None, None)
GRACE_SECONDS = 600
"""The longest time that a copy in a disallowed cluster waits for its replacement."""
_NAME = re.compile(r"[a-z0-9]([a-z0-9.-]*[a-z0-9])?")


def restriction_of(namespace: Object | None) -> tuple[str | None, str | None]:
    """Return the values of both annotations."""
    annotations = ((namespace or {}).get("metadata") or {}).get("annotations") or {}
    return annotations.get(NAMES), annotations.get(SELECTOR)


def allowed_clusters(namespace: Object | None) -> Affinity | None:
    """Return the allowed clusters, or None if the namespace is unrestricted. Raises ValueError."""
    restriction = restriction_of(namespace)
    return None if restriction == UNRESTRICTED else _parse(*restriction)


def may_use(namespace: Object | None, cluster: Object) -> bool:
    """Return whether the federation's Namespace allows a Cluster. An invalid restriction allows none."""
    try:
        allowed = allowed_clusters(namespace)
    except ValueError:
        return False
    return allowed is None or allowed.matches(Member(name_of(cluster), labels_of(cluster)))


@memoized("allowed_clusters", 2 * MIB)
def _parse(names: str | None, selector: str | None) -> Affinity:
    listed = [] if names is None else [name.strip() for name in names.split(",")]
    if not all(_NAME.fullmatch(name) for name in listed):
        raise ValueError(f"annotation {NAMES} must be a comma-separated list of cluster names, not {names!r}")
    if selector is not None and not selector.strip():
        raise ValueError(f"annotation {SELECTOR} is empty; remove it to allow all clusters")
    try:
        return Affinity(names=frozenset(listed), labels=Selector.parse(selector or ""))
    except BadRequest as error:
        raise ValueError(f"annotation {SELECTOR} is not a label selector: {error.message}") from None


def restricted(
    policy: PropagationPolicy, namespace: Object | None, members: Mapping[str, Member], holders: Iterable[str] = ()
) -> PropagationPolicy:
    """
    Return the policy narrowed to the namespace's allowed clusters. `holders` are the clusters that have a copy.

    A restriction that is invalid or allows no member sets `fault`, so that a typing error removes nothing.
    """
    try:
        allowed = allowed_clusters(namespace)
    except ValueError as error:
        return replace(policy, fault=f"the namespace's {error}")
    if allowed is None:
        return policy
    inside = {name for name, member in members.items() if allowed.matches(member)}
    if not inside:
        return replace(policy, fault="the annotations of the namespace allow none of the member clusters")
    policy = replace(policy, affinities=tuple(replace(group, allowed=allowed) for group in policy.affinities))
    if all(name in inside or name not in members for name in holders):
        return policy
    # A policy cannot keep a copy in a disallowed cluster by suspending propagation or by having no replacement.
    grace = policy.failover.grace_period_seconds
    return replace(
        policy,
        suspended=False,
        suspended_in=tuple(sorted(inside if policy.suspended else inside.intersection(policy.suspended_in))),
        failover=replace(
            policy.failover,
            grace_period_seconds=GRACE_SECONDS if grace is None else min(grace, GRACE_SECONDS),
            purge=GRACEFULLY if policy.failover.purge == NEVER else policy.failover.purge,
        ),
    )


def disallowed(policy: PropagationPolicy, members: Mapping[str, Member]) -> frozenset[str]:
    """Return the members that the namespace of a `restricted` policy does not allow."""
    allowed = policy.affinities[0].allowed if policy.affinities else None
    if allowed is None:
        return frozenset()
    return frozenset(name for name, member in members.items() if not allowed.matches(member))


def without_disallowed(plan: Plan, policy: PropagationPolicy, members: Mapping[str, Member]) -> Plan:
    """Evict from disallowed clusters even if the plan, because of a fault, keeps the current assignments."""
    if not (names := disallowed(policy, members)):
        return plan
    outside = [assignment for assignment in plan.assignments if assignment.cluster in names]
    return replace(
        plan,
        assignments=tuple(assignment for assignment in plan.assignments if assignment not in outside),
        evictions=(
            *plan.evictions,
            *(Eviction(assignment.cluster, assignment.replicas, NOT_SELECTED) for assignment in outside),
        ),
    )
