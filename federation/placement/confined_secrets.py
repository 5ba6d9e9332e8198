"""Keeps a repository's keys and a certificate in the clusters that may run the objects that use them. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from cluster.api.acme.names import is_managed_secret
from cluster.data.repositories.repository import PASSWORD
from cluster.machinery.objects import Object, name_of
from federation.placement.affinity import Affinity
from federation.placement.dependencies import dependencies_of
from federation.placement.members import Member
from federation.placement.policies import PropagationPolicy
from federation.placement.workloads import BACKUP_SCHEDULE

_SERVERS = (("networking.k8s.io", "Ingress"), ("gateway.networking.k8s.io", "Gateway"))
USER_KINDS = (BACKUP_SCHEDULE, *_SERVERS)
User = tuple[Object, PropagationPolicy]


def user_kinds(secret: Object) -> Sequence[tuple[str, str]]:
    """Return the kinds whose objects decide where the Secret goes, if they refer to it."""
    return _SERVERS if is_managed_secret(secret) else (BACKUP_SCHEDULE,)


def is_key(secret: Object) -> bool:
    """Return whether the Secret has a certificate of the federation or the password of a repository."""
    return is_managed_secret(secret) or PASSWORD in (secret.get("data") or {})


def secrets_of(user: Object) -> list[str]:
    return [reference.name for reference in dependencies_of(user) if reference.kind == "Secret"]


def confined(
    secret: Object, policy: PropagationPolicy, users: Sequence[User], members: Iterable[Member], assigned: Iterable[str]
) -> PropagationPolicy | None:
    """
    Return the policy for a Secret, or None if its own `policy` applies.

    It goes to all groups of its users' policies, so that a standby has it before a failover. Without a user, it stays
    in the clusters to which it is `assigned`: a Secret is usually created before its first user.
    """
    if not (users or is_key(secret)):
        return None
    is_named = any(selector.name and selector.specificity(secret) is not None for selector in policy.selectors)
    has_failover = any(own.failover.backup_schedule == name_of(user) for user, own in users)
    if (is_named and not has_failover) or (not users and policy.namespace):
        return None
    groups = [group for _, own in users for group in own.affinities]
    names = frozenset(member.name for member in members if any(group.matches(member) for group in groups))
    if not users:
        names = frozenset(assigned)
    unused = Affinity(refusal="no BackupSchedule, Ingress or Gateway needs the Secret there")
    affinities = (Affinity(names=names) if names else unused,)
    return replace(policy, affinities=affinities, spread=(), tolerations=({"operator": "Exists"},))
