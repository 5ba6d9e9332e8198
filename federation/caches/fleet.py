"""The planner's view of the member clusters, including how long each has been unreachable. Read-only."""

import datetime as dt
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from cluster.client.informer import Informer
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from cluster.machinery.tolerations import tolerates
from federation.api.refs import Ref
from federation.membership.health import PENDING, SUSPECT
from federation.membership.unschedulable import shortages_of
from federation.placement.members import UNREACHABLE, Member, member_of
from federation.placement.policies import PropagationPolicy

LEAVING = "Leaving"
LIMIT_HOLDS = dt.timedelta(minutes=5)
RECOVERY_DISTRUST = dt.timedelta(seconds=60)
"""How long a recovered cluster's Pod status is distrusted. Longer than it takes to detect a lost node."""
CAPACITY_WAIT = dt.timedelta(seconds=10)
"""How long new workloads wait for a new member to report its capacity, if others have reported theirs."""
JOINING = dt.timedelta(seconds=30)
"""How long a member counts as new. Meanwhile, new workloads also wait `CAPACITY_WAIT` for it to become Ready."""
NO_NODES_TOLERATION = dt.timedelta(seconds=30)
"""How long a cluster without ready nodes is tolerated. Equals the default toleration for an unreachable one."""
Clock = Callable[[], dt.datetime]


@dataclass(frozen=True, slots=True)
class _Limit:
    replicas: int
    until: dt.datetime | None = None
    """When the limit expires. None while Pods are still pending."""


class Fleet:
    """Tracks members from the Cluster informer. No member counts as lost while `isolated` returns True."""

    def __init__(self, clusters: Informer, isolated: Callable[[], bool], clock: Clock) -> None:
        self._isolated, self._clock = isolated, clock
        self.members: dict[str, Member] = {}
        self.changes = 0
        """Number of times that a member was added, removed or changed."""
        self.planned_while_isolated = False
        """A plan was computed during isolation and must be recomputed when isolation ends."""
        self._unreachable_since: dict[str, dt.datetime] = {}
        self._recovered_since: dict[str, dt.datetime] = {}
        self._no_nodes_since: dict[str, dt.datetime] = {}
        """Reachable members that have no ready node."""
        self._capacity_unknown_since: dict[str, dt.datetime] = {}
        """Ready members that have not reported their capacity yet."""
        self._joining_since: dict[str, dt.datetime] = {}
        """New members that have not answered yet, or that miss probes."""
        self._tainted_since: dict[str, list[tuple[Object, dt.datetime]]] = {}
        self._limits: dict[Ref, dict[str, _Limit]] = {}
        self._on_limits: Callable[[Ref], None] = lambda _: None
        self._listeners: list[Callable[[Member | None, Member | None], None]] = []
        clusters.add_handler(self._on_update, lambda _, new: self._on_update(new), self._on_delete)

    def listen(self, listener: Callable[[Member | None, Member | None], None]) -> None:
        """Register a callback that receives the old and new member. None means that it does not exist."""
        self._listeners.append(listener)

    @property
    def leaving(self) -> frozenset[str]:
        return frozenset(name for name, member in self.members.items() if member.phase == LEAVING)

    def isolated(self) -> bool:
        """Return whether the federation is isolated. If so, affected objects are replanned when that ends."""
        isolated = self._isolated()
        self.planned_while_isolated = self.planned_while_isolated or isolated
        return isolated

    def on_limits(self, listener: Callable[[Ref], None]) -> None:
        """Register a callback for each workload whose replica limit in a member changes."""
        self._on_limits = listener

    def limits(self, ref: Ref) -> dict[str, int]:
        """Return the maximum replicas of a workload in each cluster where its Pods are unschedulable."""
        known = self._limits.get(ref)
        if not known:
            return {}
        now = self._clock()
        for name in [name for name, limit in known.items() if limit.until is not None and limit.until < now]:
            del known[name]
        if not known:
            del self._limits[ref]
        return {name: limit.replicas for name, limit in known.items()}

    def unfit(self, ref: Ref) -> frozenset[str]:
        """Return the clusters in which none of a workload's Pods can run."""
        return frozenset({*self._no_nodes_since, *(name for name, limit in self.limits(ref).items() if not limit)})

    def note_limit(self, ref: Ref, name: str, replicas: int) -> None:
        """Record that a member can run at most this many replicas of a workload, for `LIMIT_HOLDS`."""
        self._limits.setdefault(ref, {})[name] = _Limit(replicas, self._clock() + LIMIT_HOLDS)

    def unconfirmed(self, names: Iterable[str]) -> tuple[frozenset[str], float | None]:
        """
        Return the clusters that are not ready or have just recovered, and the seconds until the last is trusted.

        A recovered cluster reports its old Pod status until it has heard from its nodes.
        """
        names = [name for name in names if name in self.members]
        away = frozenset(name for name in names if not self.members[name].ready)
        now = self._clock()
        ends = {
            name: self._recovered_since[name] + RECOVERY_DISTRUST for name in names if name in self._recovered_since
        }
        left = {name: (end - now).total_seconds() for name, end in ends.items() if end > now}
        return away | left.keys(), max(left.values(), default=None)

    def idle(self, names: Iterable[str], at_least_seconds: int = 0) -> tuple[frozenset[str], float | None]:
        """
        Return the clusters that have had no ready nodes for too long, and the seconds until the next one qualifies.
        """
        now, tolerated = self._clock(), max(NO_NODES_TOLERATION, dt.timedelta(seconds=at_least_seconds))
        ends = {name: self._no_nodes_since[name] + tolerated for name in names if name in self._no_nodes_since}
        left = [(end - now).total_seconds() for end in ends.values() if end > now]
        return frozenset(name for name, end in ends.items() if end <= now), min(left, default=None)

    def seconds_until_capacity_known(self, policy: PropagationPolicy) -> float | None:
        """
        Return how long to wait for the policy's new members to report capacity, or None if there is no need.

        Otherwise the first member to report would get and keep all replicas. If none has reported, all are equal.
        """
        if not self._capacity_unknown_since:
            return None
        ready = (member for member in self.members.values() if member.ready)
        selected = [member for member in ready if any(group.matches(member) for group in policy.affinities)]
        ends = [
            self._capacity_unknown_since[member.name] + CAPACITY_WAIT
            for member in selected
            if member.capacity.nodes is None
        ]
        if not ends or len(ends) == len(selected):
            return None
        left = (max(ends) - self._clock()).total_seconds()
        return left if left > 0 else None

    def awaits_new_member(self, policy: PropagationPolicy) -> bool:
        """Return whether the policy selects a member that has just joined and is likely to be Ready in a moment."""
        return any(
            since + CAPACITY_WAIT > self._clock() and group.matches(self.members[name])
            for name, since in self._joining_since.items()
            for group in policy.affinities
        )

    def lost(self, policy: PropagationPolicy, held: Collection[str]) -> tuple[frozenset[str], float | None]:
        """
        Return the clusters whose toleration has expired under this policy, and the seconds until the next expires.
        """
        if self.isolated():
            return frozenset(), None
        names, again = set(), None
        for name in held:
            left = self._seconds_left(name, policy)
            if left is None:
                continue
            if left <= 0:
                names.add(name)
            else:
                again = left if again is None else min(again, left)
        return frozenset(names), again

    def _seconds_left(self, name: str, policy: PropagationPolicy) -> float | None:
        """Return the seconds until the toleration expires, or None if none applies or it is unlimited."""
        member = self.members.get(name)
        if member is None:
            return None
        now, ends = self._clock(), []
        if member.phase == UNREACHABLE and name in self._unreachable_since and not member.suspends_failover:
            ends.append(self._unreachable_since[name] + dt.timedelta(seconds=policy.failover.toleration_seconds))
        for taint, since in self._tainted_since.get(name, ()):
            seconds = tolerated_seconds(policy.tolerations, taint)
            if seconds is not None:
                ends.append(since + dt.timedelta(seconds=seconds))
        return min((end - now).total_seconds() for end in ends) if ends else None

    def _on_update(self, cluster: Object) -> None:
        new = member_of(cluster)
        old = self.members.get(new.name)
        self.members[new.name] = new
        if old is not None and old.phase == UNREACHABLE and new.reachable:
            self._recovered_since[new.name] = self._clock()
        if new.ready and new.capacity.nodes is None:
            self._capacity_unknown_since.setdefault(new.name, self._clock())
        else:
            self._capacity_unknown_since.pop(new.name, None)
        if new.ready and new.capacity.nodes == 0:
            self._no_nodes_since.setdefault(new.name, self._clock())
        else:
            self._no_nodes_since.pop(new.name, None)
        self._note_since(new, cluster)
        self._note_limits(new.name, shortages_of(cluster))
        if old != new:
            self._notify(old, new)

    def _note_since(self, member: Member, cluster: Object) -> None:
        now = self._clock()
        created = cluster["metadata"].get("creationTimestamp")
        if member.phase in (PENDING, SUSPECT) and created and parse_time(created) + JOINING > now:
            self._joining_since.setdefault(member.name, now)
        else:
            self._joining_since.pop(member.name, None)
        self._unreachable_since.pop(member.name, None)
        if member.phase == UNREACHABLE:
            self._unreachable_since[member.name] = _offline_since(cluster) or now
        before = self._tainted_since.pop(member.name, [])
        noted = []
        for taint in member.taints:
            if taint.get("effect") != "NoExecute":
                continue
            known = next((since for known_taint, since in before if known_taint == taint), now)
            noted.append((taint, parse_time(taint["timeAdded"]) if taint.get("timeAdded") else known))
        if noted:
            self._tainted_since[member.name] = noted

    def _note_limits(self, name: str, short: Mapping[Ref, int]) -> None:
        """Update a member's limits. Resolved ones are kept for a while, so that moved replicas do not bounce back."""
        for ref, known in self._limits.items():
            limit = known.get(name)
            if limit is not None and limit.until is None and ref not in short:
                known[name] = replace(limit, until=self._clock() + LIMIT_HOLDS)
        for ref, replicas in short.items():
            known = self._limits.setdefault(ref, {})
            before, known[name] = known.get(name), _Limit(replicas)
            if before is None or before.replicas != replicas:
                self._on_limits(ref)

    def _on_delete(self, cluster: Object) -> None:
        name = cluster["metadata"]["name"]
        old = self.members.pop(name, None)
        self._unreachable_since.pop(name, None)
        self._recovered_since.pop(name, None)
        self._capacity_unknown_since.pop(name, None)
        self._no_nodes_since.pop(name, None)
        self._joining_since.pop(name, None)
        self._tainted_since.pop(name, None)
        for known in self._limits.values():
            known.pop(name, None)
        if old is not None:
            self._notify(old, None)

    def _notify(self, old: Member | None, new: Member | None) -> None:
        self.changes += 1
        for listener in self._listeners:
            listener(old, new)


def tolerated_seconds(tolerations: Sequence[Object], taint: Object) -> int | None:
    """Return the shortest tolerationSeconds for a NoExecute taint, or None if it is untolerated or unlimited."""
    fitting = [
        toleration["tolerationSeconds"]
        for toleration in tolerations
        if tolerates(toleration, taint) and "tolerationSeconds" in toleration
    ]
    return min(fitting, default=None)


def with_kind(members: Mapping[str, Member], ref: Ref, api_version: str, going_to: Collection[str]) -> list[Member]:
    """Return the members, treating those that will receive the kind's CRD as already serving the kind."""
    return [
        replace(
            member,
            kinds={**(member.kinds or {}), api_version: frozenset({*member.kinds.get(api_version, ()), ref.kind})},
        )
        if name in going_to and member.kinds is not None and not member.serves(api_version, ref.kind)
        else member
        for name, member in members.items()
    ]


def _offline_since(cluster: Object) -> dt.datetime | None:
    for condition in (cluster.get("status") or {}).get("conditions") or ():
        if condition["type"] == "Offline" and condition["status"] == "True" and condition.get("lastTransitionTime"):
            return parse_time(condition["lastTransitionTime"])
    return None
