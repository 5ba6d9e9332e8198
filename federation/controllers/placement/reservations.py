"""
Reserves capacity that is assigned but not yet visible in member facts, so that a burst cannot overcommit a member.

A reservation starts with the plan. It ends when the member runs the replicas and has collected its facts again, which
happens every thirty seconds. Pure; the time is passed in.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import groupby
from types import MappingProxyType

from federation.api.refs import Ref
from federation.placement.members import NO_DEMAND, Demand, Member
from federation.placement.plans import Assignment

SEEN_AFTER = 60.0
"""Seconds after which a member's facts include the replicas that it reported ready: two collection periods."""


@dataclass(slots=True)
class _Reservation:
    seen: int
    """Replicas assumed to be included in the member's facts."""
    target: int
    demand: Demand
    kept: float | None = None
    """When the member reported all replicas ready."""


class Reservations:
    def __init__(self) -> None:
        self._by_cluster: dict[str, dict[Ref, _Reservation]] = {}

    def less(self, members: Iterable[Member], now: float) -> list[Member]:
        """Return the members with reserved capacity subtracted."""
        return [self._subtract_reserved(member, now) for member in members]

    def reserve(
        self,
        ref: Ref,
        before: Iterable[Assignment],
        after: Iterable[Assignment],
        demand: Demand = NO_DEMAND,
        beyond: Mapping[str, int] = MappingProxyType({}),
    ) -> None:
        """
        Reserve capacity for a new plan. After a scale-down, capacity is freed only when the facts show it.

        `beyond` has the replicas that each cluster still runs in excess of its previous assignment.
        """
        previous = {assignment.cluster: assignment.replicas or 0 for assignment in before}
        for cluster, more in beyond.items():
            previous[cluster] = previous.get(cluster, 0) + more
        gets = {assignment.cluster: assignment.replicas or 0 for assignment in after}
        for cluster in previous.keys() | gets.keys():
            reservations = self._by_cluster.setdefault(cluster, {})
            known = reservations.get(ref)
            seen, target = known.seen if known is not None else previous.get(cluster, 0), gets.get(cluster, 0)
            if target <= seen:
                reservations.pop(ref, None)
            elif known is None or known.target != target or known.demand != demand:
                reservations[ref] = _Reservation(seen, target, demand)

    def kept(self, ref: Ref, cluster: str, now: float) -> None:
        """Record that the member reports its assignment as ready."""
        known = self._by_cluster.get(cluster, {}).get(ref)
        if known is not None and known.kept is None:
            known.kept = now

    def forget(self, ref: Ref) -> None:
        for cluster, reservations in list(self._by_cluster.items()):
            reservations.pop(ref, None)
            if not reservations:
                del self._by_cluster[cluster]

    def has_reservation(self, ref: Ref) -> bool:
        return any(ref in reservations for reservations in self._by_cluster.values())

    def _subtract_reserved(self, member: Member, now: float) -> Member:
        reservations = self._by_cluster.get(member.name)
        if not reservations:
            return member
        for ref in [
            ref
            for ref, reservation in reservations.items()
            if reservation.kept is not None and now - reservation.kept > SEEN_AFTER
        ]:
            del reservations[ref]
        for demand, alike in groupby(reservations.values(), key=lambda reservation: reservation.demand):
            member = member.less(sum(active.target - active.seen for active in alike), demand)
        return member
