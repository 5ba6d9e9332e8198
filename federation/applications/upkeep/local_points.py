"""Reads what the estimate of a restore needs from the application's nodes: their recovery points and their load."""

from collections.abc import Iterable

from cluster.data.applications.selection import list_all
from cluster.data.copies.instant.copies import InstantCopies, Listing
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS
from cluster.data.standbys.seeds import may_have_copies_of
from cluster.data.waiting import for_each
from cluster.machinery.objects import name_of
from federation.api.records.state import DataState, Kind
from federation.applications.decisions.points import next_slowdown
from federation.applications.decisions.situation import Checks, Situation
from federation.applications.upkeep.job import Job

POINT_SECONDS = 30.0


class ReadLocalPoints(Job):
    gives_way = True

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        has_points = any(point.source == Kind.COPY for point in state.points)
        return [(state.cluster, state.origin)] if has_points else []

    async def run(self, state: DataState, situation: Situation) -> float:
        copies, checks = InstantCopies(self.member, self.key.namespace), self.checks

        async def read(claim: str) -> Listing:
            try:
                return await copies.listing(claim)
            except BackupError:  # a restore could not use its copies either
                return Listing([])

        present = list(map(name_of, await list_all(self.member, CLAIMS, self.key.namespace)))
        points, lacking, slowdowns = {point.name for point in state.points if point.cluster}, set[str](), [1.0]
        for claim in state.claim_nodes:
            listings = await for_each([other for other in present if may_have_copies_of(other, claim)], read)
            lacking |= points.difference(*(listing.names for listing in listings))
            slowdowns += [listing.slowdown for listing in listings]
        checks.remote_points, checks.slowdown = frozenset(lacking), next_slowdown(checks.slowdown, max(slowdowns))
        return POINT_SECONDS

    def forget(self, checks: Checks) -> None:
        checks.remote_points, checks.slowdown = None, 1.0
