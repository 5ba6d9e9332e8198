"""The steps of a failover, a restore and a declaration. They change workloads only through orders."""

import asyncio
import contextlib
import datetime as dt
import logging
from collections.abc import AsyncIterator, Mapping

from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem
from cluster.shares.turns import Slots
from federation.failover.applications.data import ApplicationData
from federation.failover.choice.availability import PROBE_TIME, why_not_started
from federation.failover.choice.points import describe_point, image_warnings
from federation.failover.choice.transitions import needs_failover
from federation.failover.inventory.patterns import missing_claims
from federation.failover.members.access import FAILURES, Members, describe_failure
from federation.failover.members.requests import accept_partial_restores, inspect_repository
from federation.failover.operations.context import Context, Refusal, Step
from federation.failover.operations.continuing import Continuation
from federation.failover.operations.decider import NO_STANDBY, Decider
from federation.failover.operations.decisions import POLL_SECONDS, Decisions
from federation.failover.operations.from_point import FromPoint
from federation.failover.operations.last_writes import LastWrites
from federation.failover.operations.table import DONE, Event, Outcome
from federation.failover.records.operation import Stage, Type
from federation.failover.records.orders import Switch
from federation.failover.records.reasons import Reason
from federation.failover.records.state import Place
from federation.failover.standby.updates import WarmStandbys
from federation.failover.status.losses import describe_restore
from federation.membership.member_clients import MemberError

log = logging.getLogger(__name__)

START_TIME = dt.timedelta(minutes=15)
"""How long the application has to become ready. A database may have a long log to replay."""


@contextlib.asynccontextmanager
async def open_steps(
    data: ApplicationData, members: Members, standbys: WarmStandbys, slots: Mapping[str, Slots], context: Context
) -> AsyncIterator[Mapping[Stage, Step]]:
    decisions = Decisions(data, members, standbys, context)
    steps, last_writes = _Steps(decisions), LastWrites(decisions)
    yield {
        Stage.PLANNING: steps.plan,
        Stage.WAITING: steps.wait,
        Stage.STOPPING: last_writes.stop,
        Stage.BACKING_UP: last_writes.save,
        Stage.RESTORING: Continuation(decisions, slots).run,
        Stage.SWITCHING: steps.switch,
        Stage.STARTING: steps.start,
    }


class _Steps:
    def __init__(self, decisions: Decisions) -> None:
        self._decisions, self._data, self._context = decisions, decisions.data, decisions.context
        self._key, self._show_and_pause, self._points = decisions.key, decisions.show_and_pause, FromPoint(decisions)

    async def plan(self) -> Outcome:
        context, spec = self._context, self._context.operation.spec
        decider = self._decisions.now()
        if why := decider.objection():
            raise Refusal(why)
        if spec.at:
            await context.save(point=await self._points.find(spec.at))
        operation = context.operation
        if spec.type == Type.RESTORE and (operation.backup or not (decider.state.cluster or operation.copy)):
            await self._require_backup(self._decisions.now())
        await self._cancel_lock_owner()
        await context.lock_data([spec.schedule])
        await context.save(source=decider.state.cluster, target=spec.target)
        return DONE

    async def _require_backup(self, decider: Decider) -> None:
        """Find the backup and save it in the status, so that no application is stopped for a wrong name."""
        if not (targets := decider.targets()):
            raise Refusal(NO_STANDBY.message)
        schedule, name = self._data.rendered(self._key, targets[0]), decider.operation.backup
        try:
            found = await inspect_repository(self._context.member(targets[0]), schedule, "request", backup=name)
        except (ApiError, MemberError) as error:
            log.info("cannot look for the backup in %s before the restore: %s", targets[0], error)
            return
        if found.error or (found.backup is None and not found.is_outdated):
            raise Refusal(found.error or f"the repository has no backup {name or 'of the application'}")
        if found.backup and (missing := missing_claims(decider.operation.spec.claims, found.backup.claims)):
            raise Refusal(f"backup {found.backup.name} lacks claim {missing[0]}")
        await self._context.save(backup=found.backup)

    async def _cancel_lock_owner(self) -> None:
        """Cancel the operation that has the data, unless it is a move. A failover cancels only one that is starting."""
        own = self._context.operation
        while (owner := (state := self._decisions.now().state).operation) is not None and owner.uid != own.uid:
            if owner.type == Type.MOVE or (own.spec.type == Type.FAILOVER and state.is_busy):
                return
            await self._context.cancel(owner)
            await asyncio.sleep(POLL_SECONDS)

    async def wait(self) -> Outcome:
        """Wait for a way to continue, and save that choice. Nothing is stopped or revoked before that."""
        context, is_declared = self._context, self._context.operation.spec.type == Type.DECLARE
        await context.order(restore=None, final_backup="", stops_application=False)
        await context.save(is_source_stopped=False, dead_nodes=(), final_backup="", final_copy="", is_decided=False)
        while True:
            decider = self._decisions.now() if is_declared else await self._decisions.surveyed()
            verdict, status = decider.interruption() or decider.before_restoring(), context.operation.status
            contact = max(status.last_contact, decider.situation.contact(decider.state))
            has_answered = any(hold.reason == Reason.APPLICATION_ANSWERS for hold in status.holds)
            if has_answered and verdict not in status.holds and utc_now() - parse_time(status.start_time) > PROBE_TIME:
                contact = format_time(utc_now())
            await context.save(last_contact=contact, is_decided=is_declared and decider.is_source_gone)
            if isinstance(verdict, Place):
                dead_nodes = decider.state.unready_nodes if decider.state.stranded_claims else ()
                await context.save(choice=verdict, target=verdict.cluster, dead_nodes=dead_nodes)
                return await self._stage(verdict.cluster)
            if isinstance(verdict, Outcome):
                if not decider.state.cluster and decider.operation.spec.type == Type.RESTORE:
                    await context.order(stops_application=True)
                return verdict
            await context.save(choice=None if is_declared else decider.expected())
            await self._show_and_pause(verdict)

    async def _stage(self, cluster: str) -> Outcome:
        """Send the chosen recovery point, if any, to the cluster. The application runs until it has arrived."""
        if (point := self._context.operation.copy) is not None:
            try:
                await self._points.stage(point, cluster)
            except FAILURES as error:
                return Outcome(Event.FAILED, f"{cluster} cannot get {describe_point(point)}: {describe_failure(error)}")
        return Outcome(Event.SOURCE_READY)

    async def switch(self) -> Outcome:
        context = self._context
        status, decider = context.operation.status, self._decisions.now()
        if status.order.switch is None:
            if (outcome := decider.interruption()) and outcome.event == Event.FAILED:
                return outcome
            await context.order(switch=Switch(1, status.target, status.restored, status.backup, status.generation))
        await context.switch(status.target)
        state = self._decisions.now().state
        if state.origin in context.operation.spec.replaces or state.cluster != status.target:
            return Outcome(Event.FAILED, "the federation's store was restored meanwhile")
        if context.operation.spec.type == Type.DECLARE:
            try:
                await accept_partial_restores(context.member(status.target), self._key.namespace, state.claims)
            except (ApiError, MemberError) as error:  # the schedule's status then names the claim and the remedy
                log.warning("cannot accept the claims of %s in %s: %s", self._key, status.target, error)
        await context.save(switch_time=status.switch_time or format_time(utc_now()))
        text = describe_restore(status.restored) if status.restored else ""
        back_to = status.restored.lost_since if status.restored and context.operation.goes_back else ""
        images = image_warnings(state, back_to) if back_to else ()
        unfenced = "" if status.is_source_stopped else decider.situation.evidence.cannot_fence
        parts = (text or f"the claims in {status.target} are the current data", unfenced, *images)
        return Outcome(Event.DONE, "; ".join(filter(None, parts)))

    async def start(self) -> Outcome:
        """Wait until the application is ready. The message stays that of the switch."""
        status = self._context.operation.status
        until, switched = parse_time(status.switch_time) + START_TIME, status.message
        while True:
            decider = self._decisions.now()
            state, situation = decider.state, decider.situation
            if state.cluster != status.target or state.operation is None or state.operation.is_void:
                return Outcome(Event.FAILED, "the federation's store was restored meanwhile")
            if not (why := why_not_started(state, situation)):
                return Outcome(Event.DONE, switched)
            if situation.now > until or needs_failover(state, situation):
                return Outcome(Event.FAILED, f"{state.cluster} has the data, but {why} ({switched})")
            await self._show_and_pause(Problem(Reason.STARTING, why, until=format_time(until)), switched)
