"""What the steps of one failover, restore or declaration share: the current facts, and what they have found out."""

import asyncio
import dataclasses
import logging
import math

from cluster.clock import monotonic
from cluster.data.applications.selection import list_all
from cluster.data.standbys.record import StandbyCopy
from cluster.data.waiting import for_each
from cluster.machinery.objects import Key, Object, name_of
from cluster.problems import Problem
from federation.api.records.operation import Stage
from federation.api.records.reasons import Reason
from federation.applications.decisions.pacing import shared_pause
from federation.applications.decisions.places import Findings
from federation.applications.members.access import FAILURES, PRIORITY_CLASSES, READ_TIMEOUT, Members, describe_failure
from federation.applications.members.replica_holds import hold_replicas
from federation.applications.operations.context import Context, Refusal
from federation.applications.operations.decider import Decider
from federation.applications.operations.handover import replicas_to_hold
from federation.applications.operations.joint_choice import as_group
from federation.applications.standby.fitness import read_replica, what_standby_lacks, what_standby_refuses
from federation.applications.standby.updates import WarmStandbys
from federation.applications.state.data import ApplicationData

log = logging.getLogger(__name__)

POLL_SECONDS, SURVEY_SECONDS = 0.5, 3.0
GLANCE_SECONDS = 5.0
"""The limit for looking for a copy in a cluster that should have none."""


class Decisions:
    """Those for one namespace of the operation."""

    def __init__(self, data: ApplicationData, members: Members, standbys: WarmStandbys, context: Context) -> None:
        self.data, self.members, self.standbys, self.context = data, members, standbys, context
        self.key = Key(context.operation.namespace, context.operation.spec.schedule)
        self.findings = Findings()
        self.others: list[Decisions] = []
        """Those of the group's other parts."""
        self.is_ready = False
        """Nothing but the end of its lease stands before this part's switch."""
        self._surveyed = -math.inf
        self._surveyed_targets: set[str] = set()

    @property
    def shared_pause(self) -> float:
        """The seconds between repetitions of a step that all unfinished operations repeat."""
        return shared_pause(len(self.data.operations))

    def now(self) -> Decider:
        """Raises Refusal."""
        decider, status = self._alone(), self.context.operation.status
        if not self.others:
            return decider
        target = "" if status.stage in (Stage.PLANNING, Stage.WAITING) else status.target
        return dataclasses.replace(as_group(decider, [other._alone() for other in self.others]), group_target=target)

    def _alone(self) -> Decider:
        state, situation = self.data.state_of(self.key), self.data.situation(self.key)
        if state is None or situation is None:
            raise Refusal(f"no policy names a BackupSchedule {self.key.name} in failover.data")
        self.findings.last_healthy |= dict.fromkeys(situation.healthy, situation.now)
        return Decider(self.context.operation, state, situation, self.findings)

    async def show_and_pause(self, hold: Problem | None, message: str = "") -> None:
        """Write to the operation's status what it waits for, and wait a moment."""
        await self.context.save(holds=(hold,) if hold else (), message=message)
        await asyncio.sleep(POLL_SECONDS)

    async def surveyed(self, *, afresh: bool = False) -> Decider:
        """
        Read what each cluster that could take the application has and lacks, unless that was just done.

        The failovers from a lost site share the cached reads of the standby, so they read its Nodes and Pods once.
        Nothing has changed their copies since the loss, and a promotion reads the claims afresh.
        """
        decider = self._alone()
        is_shared = decider.is_automatic and decider.state.cluster not in decider.situation.reachable
        is_shared = is_shared and len(self.data.operations) > 1
        has_new_target = not self._surveyed_targets.issuperset(decider.targets())  # one has just returned
        afresh = has_new_target or (afresh and not is_shared)
        if afresh or monotonic() >= self._surveyed + max(SURVEY_SECONDS, self.shared_pause):
            cached = is_shared or (not afresh and self._surveyed > -math.inf)
            await for_each(decider.targets(), lambda cluster: self._survey(decider, cluster, cached=cached))
            self._surveyed, self._surveyed_targets = monotonic(), set(decider.targets())
        return self.now()

    async def hold_replicas(self) -> Problem | None:
        """Keep the source from promoting replicas. Return why a failover must not go on. A request always does."""
        decider = self.now()
        cluster, volumes = decider.state.cluster, replicas_to_hold(decider)
        if not volumes or self.members.why_read_only(cluster):
            return None
        try:
            async with asyncio.timeout(GLANCE_SECONDS):
                if await hold_replicas(self.members.client(cluster), volumes):
                    return None
            why = f"{cluster} has continued from a replica, and the failover ends when its Pods have left the dead node"
        except FAILURES as error:
            why = f"the federation cannot keep {cluster} from promoting a replica: {describe_failure(error)}"
        if decider.is_automatic:
            return Problem(Reason.NODE_LOST, why, decider.situation.command("restore"))
        log.info("%s continues, although %s", decider.operation.title, why)
        return None

    async def priority_in(self, cluster: str) -> int:
        """Return the highest priority that one of the application's Pods would have."""
        listed: list[Object] = []
        try:
            async with asyncio.timeout(GLANCE_SECONDS):
                listed = await list_all(self.members.client(cluster, cached=True), PRIORITY_CLASSES, "")
        except FAILURES as error:
            log.warning("cannot read the PriorityClasses of %s: %s", cluster, describe_failure(error))
        values = {name_of(each): int(each["value"]) for each in listed}
        default = next((values[name_of(each)] for each in listed if each.get("globalDefault")), 0)
        named = [
            values.get(spec.get("priorityClassName", ""), default) for spec in self.data.pod_specs(self.key, cluster)
        ]
        operated = [pod["spec"].get("priority", 0) for pod in self.data.checks_of(self.key).needs.pods]
        return int(max((*named, *operated), default=default))

    async def _survey(self, decider: Decider, cluster: str, *, cached: bool) -> None:
        state, situation, findings = decider.state, decider.situation, self.findings
        refusal = await what_standby_refuses(self.data, self.members, cluster, state, situation)
        findings.standbys[cluster] = refusal or await what_standby_lacks(
            self.data, self.members, cluster, state, situation, cached=cached
        )
        is_expected = state.standby is not None and state.standby.cluster == cluster
        try:
            async with asyncio.timeout(READ_TIMEOUT if is_expected else GLANCE_SECONDS):
                if any(replica.cluster == cluster and replica.is_running for replica in state.replicas):
                    reading = await read_replica(self.members.client(cluster), state, situation)
                    situation.checks.replicas[cluster] = reading
                if situation.warm_standby is not None and cluster != state.cluster:
                    findings.copies[cluster] = await self._read_copy(decider, cluster, cached=cached)
        except FAILURES as error:
            log.info("%s cannot read cluster %s: %s", decider.operation.title, cluster, describe_failure(error))
            findings.copies.pop(cluster, None)

    async def _read_copy(self, decider: Decider, cluster: str, *, cached: bool) -> tuple[StandbyCopy, str] | None:
        storage, state = self.standbys.storage(self.key, cluster, cached=cached), decider.state
        if (copy := await storage.read()) is None or (state.cluster and copy.origin != state.origin):
            return None
        return self.standbys.current(copy, state), await storage.why_unusable(copy)
