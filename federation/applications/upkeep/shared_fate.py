"""Notices that the federation or the bucket would be lost with the cluster that has the data."""

import asyncio
from collections.abc import Iterable

from cluster.machinery.objects import Key
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.decisions.findings import Finding
from federation.applications.decisions.situation import Checks, Situation
from federation.applications.members.access import FAILURES, READ_TIMEOUT, describe_failure
from federation.applications.members.addresses import read_shared_fate
from federation.applications.upkeep.job import RETRY, STANDBY_SECONDS, Job, Tools


class CheckSharedFate(Job):
    gives_way = True

    def __init__(self, tools: Tools, key: Key, cluster: str) -> None:
        super().__init__(tools, key, cluster)
        self._has_result = False
        self._record_unchecked("it has only just begun")

    def _record_unchecked(self, why: str) -> None:
        message = f"the federation has not checked what would be lost with {self.cluster}: {why}"
        self.checks.shared_fate = (Finding(Reason.NOT_CHECKED, message),)

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        return [(state.cluster, (situation.repository, set(situation.candidates), situation.source(state) is None))]

    async def run(self, state: DataState, situation: Situation) -> float:
        members, source = self.tools.members, situation.source(state)
        if source is None or (cluster := self.data.clusters.get(Key("", self.cluster))) is None:
            return RETRY
        # A member that cannot be read has a reason of its own, and its Cluster still has some of its addresses.
        member = None if source.error else members.client(self.cluster, cached=True)
        standbys = [members.client(name, cached=True) for name in situation.candidates if name != self.cluster]
        try:
            async with asyncio.timeout(READ_TIMEOUT):
                found = await read_shared_fate(situation.installation, cluster, member, standbys, situation.repository)
        except FAILURES as error:
            if not self._has_result:
                self._record_unchecked(describe_failure(error))
            return RETRY
        self.checks.shared_fate, self._has_result = tuple(found), True
        return STANDBY_SECONDS

    def forget(self, checks: Checks) -> None:
        checks.shared_fate = ()
