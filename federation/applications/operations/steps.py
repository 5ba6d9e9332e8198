"""The steps of a failover, a restore and a declaration. They change workloads only through orders."""

import asyncio
import contextlib
import datetime as dt
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial

from cluster.clock import monotonic, utc_now
from cluster.data.applications.scheduling.crowding import Crowding
from cluster.data.waiting import for_each
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time, parse_time
from cluster.problems import Problem
from cluster.shares.turns import Slots
from federation.api.records.operation import Stage, Type
from federation.api.records.orders import Switch
from federation.api.records.reasons import Reason
from federation.api.records.state import Place
from federation.applications.decisions.availability import needs_failover, why_not_started
from federation.applications.decisions.points import describe_point, image_warnings
from federation.applications.members.access import FAILURES, Members, describe_failure
from federation.applications.members.requests import accept_partial_restores, inspect_repository
from federation.applications.operations.context import Context, Refusal, Step
from federation.applications.operations.continuing import Continuation
from federation.applications.operations.decider import NO_STANDBY, Decider
from federation.applications.operations.decisions import POLL_SECONDS, Decisions
from federation.applications.operations.from_point import FromPoint
from federation.applications.operations.handover import contact_with_source, instead_of_switch, may_cancel
from federation.applications.operations.joint_choice import STAYS, Verdict, decide_together
from federation.applications.operations.last_writes import LastWrites
from federation.applications.operations.parts import labeled, run_together
from federation.applications.operations.switching import switch, wait_for_fence
from federation.applications.operations.table import DONE, Event, Outcome
from federation.applications.standby.updates import WarmStandbys
from federation.applications.state.data import ApplicationData
from federation.applications.status.losses import describe_restore
from federation.membership.member_clients import MemberError
from federation.placement.volumes.patterns import missing_claims

log = logging.getLogger(__name__)

START_TIME = dt.timedelta(minutes=15)
"""How long the application has to become ready. A database may have a long log to replay."""
_SAVING = (Stage.STOPPING, Stage.BACKING_UP)


@contextlib.asynccontextmanager
async def open_steps(
    data: ApplicationData, members: Members, standbys: WarmStandbys, slots: Mapping[str, Slots], context: Context
) -> AsyncIterator[Mapping[Stage, Step]]:
    shared = [Decisions(data, members, standbys, each) for each in context.parts()]
    for decisions in shared:
        decisions.others = [other for other in shared if other is not decisions]
    steps = _Steps(context, [_Part(decisions, slots) for decisions in shared])
    yield {
        Stage.PLANNING: steps.plan,
        Stage.WAITING: steps.wait,
        Stage.STOPPING: partial(steps.run_each, _Part.stop),
        Stage.BACKING_UP: partial(steps.run_each, _Part.save),
        Stage.RESTORING: steps.restore,
        Stage.SWITCHING: steps.switch,
        Stage.STARTING: steps.start,
    }


class _Steps:
    """The steps of the whole operation. An application in one namespace has one part."""

    def __init__(self, context: Context, parts: Sequence["_Part"]) -> None:
        self._context, self._parts = context, parts

    def _active(self) -> list["_Part"]:
        stage = self._context.operation.status.stage
        return [part for part in self._parts if stage not in part.context.operation.status.skipped]

    async def run_each(self, step: Callable[["_Part"], Awaitable[Outcome]]) -> Outcome:
        return await run_together([(part.context, partial(step, part)) for part in self._active()])

    async def plan(self) -> Outcome:
        """Check all parts, and then lock them. Two operations on one group ask for the same lock first."""
        if (outcome := await self.run_each(_Part.check)) != DONE:
            return outcome
        for part in sorted(self._parts, key=lambda part: part.decisions.key):
            await part.lock()
        return DONE

    async def wait(self) -> Outcome:
        """Wait for a way to continue, and save that choice. Nothing is stopped or revoked before that."""
        for part in self._parts:
            await part.forget_choice()
        while True:
            if self._context.operation.spec.type != Type.DECLARE:
                await for_each(self._parts, lambda part: part.decisions.surveyed())
            decided = decide_together([part.decisions.now() for part in self._parts])
            verdicts = dict(zip(self._parts, decided, strict=True))
            for part, (decider, verdict) in verdicts.items():
                await part.context.save(**contact_with_source(decider, verdict)._asdict())
            for part, (_, verdict) in verdicts.items():
                if isinstance(verdict, Outcome) and verdict.event not in (Event.DONE, Event.SOURCE_READY):
                    return labeled(part.context, verdict)
            verdicts |= await self._hold_replicas(verdicts)
            ready = [
                (part.context, partial(part.begin, decider, verdict))
                for part, (decider, verdict) in verdicts.items()
                if not isinstance(verdict, Problem)
            ]
            if len(ready) == len(verdicts):
                return await run_together(ready)
            for part, (decider, verdict) in verdicts.items():
                await part.show_wait(decider, verdict)
            await asyncio.sleep(POLL_SECONDS)

    async def _hold_replicas(
        self, verdicts: Mapping["_Part", tuple[Decider, Verdict]]
    ) -> dict["_Part", tuple[Decider, Verdict]]:
        """Hold the source's replicas if the next stage stops Pods or switches. Return the verdict that this changes."""
        own = [verdict for _, verdict in verdicts.values()]
        only_restores = self._context.operation.spec.type != Type.DECLARE and all(each in (DONE, STAYS) for each in own)
        for part in () if only_restores or any(isinstance(each, Problem) for each in own) else self._parts:
            if problem := await part.decisions.hold_replicas():
                return {part: (verdicts[part][0], problem)}
        return {}

    async def restore(self) -> Outcome:
        active = self._active()
        for part in self._parts:
            part.decisions.is_ready = part not in active
        outcome = await self.run_each(lambda part: part.continuation.run())
        for part in active if outcome == DONE and self._parts[1:] else ():  # it may have been done for a long time
            decider = part.decisions.now()
            if change := decider.interruption() or decider.why_back():
                return labeled(part.context, change)
        return outcome

    async def switch(self) -> Outcome:
        """Order all switches in one write, and let nothing end the operation before all have taken effect."""
        active = self._active()
        warnings = await for_each(active, lambda part: wait_for_fence(part.context, [part.decisions.key.name]))
        for part, warning in zip(active, warnings, strict=True):
            part.why_target_unfenced = warning
            part.why_unfenced = part.decisions.data.evidence(part.decisions.key).cannot_fence
        switches = {part.context.operation.namespace: part.context.operation.status.order.switch for part in active}
        while not all(switches.values()):
            for part in self._parts:
                if outcome := instead_of_switch(part.decisions.now()):
                    return labeled(part.context, outcome)
            switches = {part.context.operation.namespace: await part.proven_switch() for part in active}
        await switch(self._context, {name: each for name, each in switches.items() if each})
        for part in (part for part in self._parts if part not in active):
            await part.context.save(switch_time=part.context.operation.status.switch_time or format_time(utc_now()))
        return await self.run_each(_Part.finish_switch)

    async def start(self) -> Outcome:
        """Wait until the application is ready. The message stays that of the switch."""
        switched = self._context.operation.status.message
        until = parse_time(max(part.context.operation.status.switch_time for part in self._parts)) + START_TIME
        shown = monotonic()
        while True:
            waits: dict[_Part, Problem] = {}
            for part in self._parts:
                if isinstance(verdict := part.why_not_started(until, switched), Outcome):
                    return labeled(part.context, verdict)
                waits |= {part: verdict} if verdict else {}
            if not waits:
                return Outcome(Event.DONE, switched)
            if monotonic() >= shown + self._parts[0].decisions.shared_pause:
                shown = monotonic()
                for part in self._parts:
                    await part.context.save(holds=(waits[part],) if part in waits else ())
            await self._context.save(message=switched)
            await for_each(waits, _Part.relieve_crowding)
            await asyncio.sleep(POLL_SECONDS)


class _Part:
    """What the steps do in one namespace."""

    def __init__(self, decisions: Decisions, slots: Mapping[str, Slots]) -> None:
        self.decisions, self.context, self._data, self._key = (
            decisions,
            decisions.context,
            decisions.data,
            decisions.key,
        )
        self._last_writes, self.continuation = LastWrites(decisions), Continuation(decisions, slots)
        self._points, self._crowding = FromPoint(decisions), Crowding(decisions.key.namespace, self._neighbors)
        self.why_unfenced = self.why_target_unfenced = ""
        """What was known about the source and the target just before the switch."""

    async def check(self) -> Outcome:
        """Find the point or the backup that was asked for. Raises Refusal."""
        context, spec = self.context, self.context.operation.spec
        decider = self.decisions.now()
        if why := decider.objection():
            raise Refusal(why)
        if spec.at and not decider.state.is_stateless:
            await context.save(point=await self._points.find(spec.at))
        operation = context.operation
        if spec.type == Type.RESTORE and (operation.backup or not (decider.state.cluster or operation.copy)):
            await self._require_backup(self.decisions.now())
        return DONE

    async def lock(self) -> None:
        spec = self.context.operation.spec
        await self._cancel_lock_owner()
        await self.context.lock_data([spec.schedule])
        await self.context.save(source=self.decisions.now().state.cluster, target=spec.target)

    async def _require_backup(self, decider: Decider) -> None:
        """Find the backup and save it in the status, so that no application is stopped for a wrong name."""
        if not (targets := decider.targets()):
            raise Refusal(NO_STANDBY.message)
        schedule, name = self._data.rendered(self._key, targets[0]), decider.operation.backup
        try:
            found = await inspect_repository(
                self.context.member(targets[0]),
                schedule,
                "request",
                backup=name,
                without_claims=decider.situation.has_no_claims,
            )
        except (ApiError, MemberError) as error:
            log.info("cannot look for the backup in %s before the restore: %s", targets[0], error)
            return
        if found.error or found.backup is None:
            raise Refusal(found.error or f"the repository has no backup {name or 'of the application'}")
        if missing := missing_claims(decider.operation.spec.claims, found.backup.claims):
            raise Refusal(f"backup {found.backup.name} lacks claim {missing[0]}")
        await self.context.save(backup=found.backup)

    async def _cancel_lock_owner(self) -> None:
        while (owner := (state := self.decisions.now().state).operation) and may_cancel(self.context.operation, state):
            await self.context.cancel(owner)
            await asyncio.sleep(POLL_SECONDS)

    async def forget_choice(self) -> None:
        context = self.context
        await context.order(restore=None, final_backup="", stops_application=False)
        await context.save(is_source_stopped=False, dead_nodes=(), final_backup="", final_copy="", is_decided=False)
        await context.save(is_group_fenced=False, skipped=())

    async def show_wait(self, decider: Decider, verdict: Verdict) -> None:
        await self.context.save(choice=None if decider.operation.spec.type == Type.DECLARE else decider.expected())
        await self.context.save(holds=(verdict,) if isinstance(verdict, Problem) else (), message="")

    async def begin(self, decider: Decider, verdict: Place | Outcome) -> Outcome:
        """Save the choice, and in a group, the common target and the stages that this part leaves out."""
        context = self.context
        if isinstance(verdict, Place):
            dead_nodes = decider.state.unready_nodes if decider.state.stranded_claims else ()
            await context.save(choice=verdict, target=verdict.cluster, dead_nodes=dead_nodes)
            return await self._stage(verdict.cluster)
        if decider.group_target:
            skipped = {DONE: _SAVING, STAYS: (*_SAVING, Stage.RESTORING, Stage.SWITCHING)}.get(verdict, ())
            await context.save(target=decider.group_target, skipped=skipped)
        if not decider.state.cluster and decider.operation.spec.type == Type.RESTORE:
            await context.order(stops_application=True)
        return Outcome(verdict.event)

    async def _stage(self, cluster: str) -> Outcome:
        """Send the chosen recovery point, if any, to the cluster. The application runs until it has arrived."""
        if (point := self.context.operation.copy) is not None:
            try:
                await self._points.stage(point, cluster)
            except FAILURES as error:
                return Outcome(Event.FAILED, f"{cluster} cannot get {describe_point(point)}: {describe_failure(error)}")
        return Outcome(Event.SOURCE_READY)

    async def stop(self) -> Outcome:
        outcome = await self._last_writes.stop()
        if outcome.event is Event.ABANDONED and self.decisions.others:  # they still save their claims
            await self.context.save(skipped=_SAVING)
        return outcome

    async def save(self) -> Outcome:
        """
        Save the last writes, and confirm that the chosen backup still exists. Raises Refusal.

        A scheduled backup can have made it expire, but none runs after the last one. If only the restore noticed that,
        the application could no longer start again on its own claims.
        """
        if (outcome := await self._last_writes.save()) != DONE:
            return outcome
        decider = self.decisions.now()
        name, is_in_place = decider.operation.backup, decider.operation.status.target == decider.state.cluster
        if name and is_in_place and all(each["name"] != name for each in decider.situation.status.get("backups", ())):
            await self._require_backup(decider)  # the status does not list all backups
        return DONE

    async def proven_switch(self) -> Switch | None:
        """Return the switch, or else show for a moment which proof it lacks. A new leader has to get that again."""
        status = self.context.operation.status
        if isinstance(proof := self.decisions.now().proof(), Problem):
            await self.decisions.show_and_pause(proof)
            return None
        return Switch(status.target, proof, status.restored, status.backup, status.generation)

    async def finish_switch(self) -> Outcome:
        context = self.context
        status, state = context.operation.status, self.decisions.now().state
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
        unfenced = "" if status.is_source_stopped else self.why_unfenced
        parts = (
            text or f"the claims in {status.target} are the current data",
            unfenced,
            self.why_target_unfenced,
            *images,
        )
        return Outcome(Event.DONE, "; ".join(filter(None, parts)))

    def _neighbors(self) -> set[str]:
        status = self.context.operation.status
        return self._data.namespaces_that_left(status.source, status.target)

    async def relieve_crowding(self) -> None:
        with contextlib.suppress(MemberError):  # the wait shows that the target has no client
            await self._crowding.relieve(self.context.member(self.context.operation.status.target))

    def why_not_started(self, until: dt.datetime, switched: str) -> Outcome | Problem | None:
        """Return the end of the operation, or what it waits for. `switched` is the message of the switch."""
        decider = self.decisions.now()
        state, situation = decider.state, decider.situation
        if state.cluster != decider.operation.status.target or state.operation is None or state.operation.is_void:
            return Outcome(Event.FAILED, "the federation's store was restored meanwhile")
        if not (why := why_not_started(state, situation)):
            return None
        if situation.now > until or needs_failover(state, situation):
            return Outcome(Event.FAILED, f"{state.cluster} has the data, but {why} ({switched})")
        return Problem(Reason.STARTING, why, until=format_time(until))
