"""Decides which objects of an application follow its data, and which its standbys have too. Pure."""

from collections.abc import Iterable
from dataclasses import replace

from cluster.api.acme.names import is_managed_secret
from cluster.machinery.objects import Object
from federation.placement.affinity import Affinity
from federation.placement.members import Member
from federation.placement.policies import Failover, PropagationPolicy
from federation.placement.tenancy.author_rights import RBAC
from federation.placement.workloads import QUOTA, group_kind

_PREPARED = frozenset({
    ("", "ConfigMap"), ("", "Secret"), ("", "ServiceAccount"), ("", "LimitRange"), QUOTA, (RBAC, "Role"),
    (RBAC, "RoleBinding"), ("networking.k8s.io", "NetworkPolicy"),
})  # fmt: skip
"""These kinds start nothing, and must be in place before the Pods are. They follow data only if named by kind."""


def policy_with_standbys(
    template: Object, policy: PropagationPolicy, members: Iterable[Member], home: str = ""
) -> PropagationPolicy:
    """
    Return the policy, extended to the standbys if they need the object before a failover.

    The cluster with the data is `home`. It keeps the object even if the policy drops it, because the Pods stay there.
    """
    if is_managed_secret(template):
        return _with_standbys(policy, members, home)
    if _is_prepared(template, policy):
        return _with_standbys(
            replace(policy, failover=Failover(), tolerations=({"operator": "Exists"},)), members, home
        )
    return policy


def can_follow_data(template: Object) -> bool:
    """Return whether a policy for failover with data keeps the object in the cluster that has the data."""
    is_namespaced = bool(template["metadata"].get("namespace"))
    return is_namespaced and group_kind(template) != QUOTA and not is_managed_secret(template)


def _is_prepared(template: Object, policy: PropagationPolicy) -> bool:
    """Return whether an object of an application with data belongs in its standbys too."""
    if not policy.failover.backup_schedule or group_kind(template) not in _PREPARED:
        return False
    return all(selector.is_any_kind or selector.specificity(template) is None for selector in policy.selectors)


def _with_standbys(policy: PropagationPolicy, members: Iterable[Member], home: str) -> PropagationPolicy:
    """Return the policy with all its groups combined, so that standbys have the object before a failover."""
    names = frozenset(member.name for member in members if any(group.matches(member) for group in policy.affinities))
    dropped = {home} - {"", *names}
    is_combined = dropped or (names and len(policy.affinities) > 1)
    groups = (Affinity(names=names | dropped),) if is_combined else policy.affinities
    return replace(policy, affinities=groups, spread=())
