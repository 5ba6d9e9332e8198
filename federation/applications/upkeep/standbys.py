"""The recurring work in an application's standbys: checks, drills and warm copies."""

import asyncio
from collections.abc import Iterable

from cluster.machinery.objects import Key
from cluster.problems import Problem
from federation.api.records.operation import Operation, Stage, Type
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState, DrillReport
from federation.applications.decisions.places import ADVISORY
from federation.applications.decisions.refusals import refused_start
from federation.applications.decisions.situation import Checks, Situation
from federation.applications.decisions.standby import warm_cluster
from federation.applications.members.access import FAILURES, READ_TIMEOUT, describe_failure
from federation.applications.standby.admission import Admission, unanswered
from federation.applications.standby.fitness import what_standby_lacks
from federation.applications.standby.room import check_room
from federation.applications.upkeep.drills import delete_drill, keep_drill
from federation.applications.upkeep.job import RETRY, STANDBY_SECONDS, Job, Tools
from federation.applications.upkeep.source import inspect

FITNESS_SECONDS, DRILL_SECONDS = 15.0, 10.0
REPOSITORY_SECONDS, REPOSITORY_RETRY = 6 * 3600.0, 300.0  # seconds


def _standbys(state: DataState, situation: Situation) -> list[str]:
    return [name for name in situation.candidates if name != state.cluster]


class CheckStandby(Job):
    """Finds what the standby lacks, and asks its API server what it would refuse."""

    gives_way = True

    def __init__(self, tools: Tools, key: Key, cluster: str) -> None:
        super().__init__(tools, key, cluster)
        self._admission = Admission(tools.data, tools.members, key, cluster)

    @property
    def takes_turns(self) -> bool:
        return not self.is_routine

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        trigger = situation.checks.needs, situation.declared, situation.source(state) is None, state.is_busy
        return [(name, (trigger, name in situation.growing)) for name in _standbys(state, situation)]

    async def run(self, state: DataState, situation: Situation) -> float:
        if state.is_busy or (situation.source(state) is None and state.cluster in situation.reachable):
            return RETRY
        problem = await what_standby_lacks(
            self.data, self.tools.members, self.cluster, state, situation, cached=self.is_routine
        )
        checks, cluster = self.checks, self.cluster
        if problem is None or problem.reason != Reason.REPOSITORY_NOT_CHECKED:
            await check_room(self.data, self.tools.members, state.cluster, cluster, situation, cached=self.is_routine)
        known = checks.refusals.setdefault(cluster, (unanswered(cluster, "it has not answered yet"),))
        checks.standbys[cluster] = refused_start(known) or problem  # the dry runs may take long
        checks.refusals[cluster] = await self._admission.problems(state, situation, cached=self.is_routine)
        checks.standbys[cluster] = problem = refused_start(checks.refusals[cluster]) or problem
        return FITNESS_SECONDS if problem is None or problem.reason in ADVISORY else 2 * RETRY

    def forget(self, checks: Checks) -> None:
        checks.standbys.pop(self.cluster, None)
        checks.refusals.pop(self.cluster, None)
        checks.room.pop(self.cluster, None)


class CheckRepository(Job):
    """Lets the standby open the repository, which takes a Pod."""

    gives_way = can_wait = True

    @property
    def takes_turns(self) -> bool:
        return True

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        if state.is_stateless:  # a failover restores nothing
            return []
        repository, has_claims = situation.schedule["spec"]["repository"], bool(state.backup and state.backup.claims)
        # A busy standby that misses a probe keeps its result. Otherwise it would get a Pod for each application.
        slow = situation.checks.repositories.keys() - {state.cluster, *situation.healthy, *situation.silent}
        return [
            (name, (repository, has_claims, situation.has_no_claims, name in situation.with_nodes))
            for name in (*_standbys(state, situation), *sorted(slow))
        ]

    async def run(self, state: DataState, situation: Situation) -> float:
        results, backup = self.checks.repositories, state.backup
        if self.cluster not in situation.checks.standbys or situation.operations:
            return RETRY
        # A new application's first backup is empty.
        if backup is None or not backup.origin or ((situation.required or state.claim_nodes) and not backup.claims):
            return RETRY
        if situation.checks.standbys[self.cluster] is not None:  # that problem comes first
            results.pop(self.cluster, None)
            return RETRY
        if self.cluster not in situation.with_nodes:
            why = f"standby {self.cluster} has no node, so it has not tried to open the repository"
            results[self.cluster] = Problem(Reason.REPOSITORY_NOT_CHECKED, why)
            return REPOSITORY_SECONDS
        inspection = await inspect(self, backup.origin, without_claims=situation.has_no_claims)
        if not (inspection.error or inspection.backup) and backup.origin != state.origin:
            return STANDBY_SECONDS  # the first backup of the new origin may have made it expire
        why = inspection.error or ("" if inspection.backup else "the repository has no backup")
        results[self.cluster] = (
            Problem(Reason.STANDBY_CANNOT_RESTORE, f"in standby {self.cluster}, {why}") if why else None
        )
        return REPOSITORY_RETRY if why else REPOSITORY_SECONDS

    def forget(self, checks: Checks) -> None:
        checks.repositories.pop(self.cluster, None)


class KeepDrill(Job):
    gives_way = True

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        return [(each.cluster, (each.is_ended, not state.operation)) for each in state.drills]

    async def run(self, state: DataState, situation: Situation) -> float:
        cluster = self.cluster
        try:
            async with asyncio.timeout(READ_TIMEOUT):
                if why := self.tools.members.why_read_only(cluster):
                    report = DrillReport(cluster, obstacle=why)
                elif any(entry.cluster == cluster and not entry.is_ended for entry in state.drills):
                    report = await keep_drill(self.data, self.member, cluster, state, situation)
                else:
                    await delete_drill(self.member, self.key)
                    report = DrillReport(cluster, is_ended=True)
        except FAILURES as error:
            report = DrillReport(cluster, obstacle=describe_failure(error))
        self.checks.drills[cluster] = report
        return DRILL_SECONDS

    def forget(self, checks: Checks) -> None:
        checks.drills.pop(self.cluster, None)

    async def clean_up(self) -> None:
        await delete_drill(self.member, self.key)


def _has_source(state: DataState, situation: Situation) -> bool:
    return state.standby is not None and state.cluster in situation.reachable and not state.is_incomplete


class UpdateStandby(Job):
    gives_way = True

    @property
    def takes_turns(self) -> bool:
        return not self.is_routine

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        warm = warm_cluster(state, situation) if _has_source(state, situation) else ""

        def leaves_standby(operation: Operation) -> bool:
            """While a failover waits for a dead node, the other nodes' claims still change."""
            if operation.spec.type == Type.MOVE:
                return operation.spec.target != warm
            if Stage.SWITCHING in operation.status.skipped:  # it is a part of a group that stays
                return True
            may_wait = state.stranded_claims or (operation.spec.group and operation.spec.type == Type.FAILOVER)
            return bool(may_wait) and operation.status.stage in (None, Stage.PLANNING, Stage.WAITING)

        is_free = warm and all(map(leaves_standby, situation.acting))
        # A request to a node that has died ends only at its timeout, and the other claims must not wait for that.
        return [(warm, (state.origin, situation.warm_standby, state.stranded_claims))] if is_free else []

    async def run(self, state: DataState, situation: Situation) -> float:
        return await self.tools.standbys.update(self.key, self.cluster, state, situation, is_routine=self.is_routine)


class CleanStandby(Job):
    gives_way = can_wait = True

    @property
    def takes_turns(self) -> bool:
        return True

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        if not _has_source(state, situation) or situation.acting or not situation.is_whole(state):
            return []
        others = sorted(set(situation.reachable) - {warm_cluster(state, situation)})
        return [(name, (state.origin, not situation.warm_standby)) for name in others]

    async def run(self, state: DataState, situation: Situation) -> float:
        return await self.tools.standbys.clean(self.key, self.cluster, state, situation)
