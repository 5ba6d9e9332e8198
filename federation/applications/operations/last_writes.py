"""
The stages Stopping and BackingUp: stop the application in its source, and save what it has written last.

A source with dead nodes saves the claims on its other nodes. Only fencing stops the Pods on the dead ones, and those
of an operator that has no KindRule.
"""

import asyncio
import logging

from cluster.clock import monotonic, utc_now
from cluster.data.safeguards import Safeguard
from cluster.data.standbys.record import StandbyCopy
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time
from federation.api.records.operation import Type
from federation.api.records.state import Kind, Place, ReportedBackup
from federation.api.refs import Ref
from federation.applications.decisions.deleted_claims import reinstalled_claims
from federation.applications.decisions.points import undoing_cluster
from federation.applications.members.access import FAILURES, describe_failure
from federation.applications.members.site import Site
from federation.applications.members.volumes import bring_back
from federation.applications.members.workloads import Workloads, why_written, without_stranded
from federation.applications.operations.decider import Decider
from federation.applications.operations.decisions import Decisions
from federation.applications.operations.handover import after_failed_handover, revocation_while_stopping, without_source
from federation.applications.operations.table import DONE, Event, Outcome
from federation.membership.member_clients import MemberError

log = logging.getLogger(__name__)

STOP_SECONDS = 300.0
"""Seconds for the Pods to end."""
UNDO_COPY_SECONDS = 60.0
"""Seconds for a last copy that only serves to undo a restore."""
OBJECTS_SECONDS = 20.0
"""Seconds for the last backup of a namespace without claims, if the operation may continue without it."""
REBIND_SECONDS = 60.0
"""Seconds for each step of giving a claim another volume."""
RETRY_SECONDS = 10.0
"""A last copy is tried again for this long, which is enough to notice that a cluster has stopped responding."""


class LastWrites:
    def __init__(self, decisions: Decisions) -> None:
        self._decisions, self._data, self._context = decisions, decisions.data, decisions.context
        self._key, self._show_and_pause = decisions.key, decisions.show_and_pause

    async def stop(self) -> Outcome:
        """Stop the application, and wait until no Pod that can be reached writes to its claims."""
        context, deadline = self._context, monotonic() + STOP_SECONDS
        status = context.operation.status
        await context.order(stops_application=True)
        if revocation := revocation_while_stopping(self._decisions.now()):
            await context.save(**revocation._asdict())
        while not (outcome := without_source(decider := self._decisions.now())):
            cluster, why = decider.state.cluster, "" if decider.is_stopped_by_fencing else await self._end_pods(decider)
            if not why and decider.state.stopped:
                if not status.dead_nodes:
                    await context.save(is_source_stopped=True, last_contact=format_time(utc_now()))
                return DONE
            if monotonic() > deadline:
                return after_failed_handover(decider, f"in {cluster}, {why}")
            await self._show_and_pause(None, f"stopping the application in {cluster}" + f": {why}" * bool(why))
        return outcome

    async def _end_pods(self, decider: Decider) -> str:
        """Delete the Pods that have no workload or wait for one on a dead node, and return what still runs."""
        state, namespace = decider.state, self._key.namespace
        site, workloads = Site(state.cluster, namespace, self._context.member), self._data.stoppable(self._key)
        dead_nodes = state.unready_nodes if decider.operation.status.dead_nodes else ()
        try:
            unstopped = await site.why_not_stopped(workloads)  # first, so that no Pod is created after the listing
            running = await site.workloads(dead_nodes) if dead_nodes else Workloads((), await site.pods())
            refs = [Ref(resource.group, resource.kind, namespace, name) for resource, name, _ in workloads]
            await site.delete_stuck_pods(running, refs)
            await site.delete_spawned_pods(running, state.claim_nodes)
            if not unstopped and (source := decider.situation.source(state)):
                await site.delete_jobs_without(source.lost)
            pods = without_stranded(running.listed, state.stranded_claims if dead_nodes else ())
            return unstopped or why_written(pods, state.claims or state.claim_nodes, dead_nodes)
        except (ApiError, MemberError):  # its agent may have no tunnel
            return self._data.why_not_reported_stopped(self._key, state.cluster)

    async def save(self) -> Outcome:
        """Save the stopped application's claims in the place that the operation has chosen."""
        decider, operation = self._decisions.now(), self._context.operation
        state, choice = decider.state, operation.status.choice
        if operation.status.dead_nodes and choice is not None:
            return await self._save_reachable_claims(decider, choice)
        if state.is_stateless or decider.situation.has_lost_claims(state) or not operation.status.is_source_stopped:
            return DONE
        if outcome := await self._bring_back_kept_claims(decider):
            return outcome
        if choice is not None and choice.uses_copy and (point := operation.copy):
            return await self._save_for_undoing(cluster) if (cluster := undoing_cluster(state, point)) else DONE
        if choice is not None and choice.uses_copy:
            return await self._hand_over_copy(choice.cluster)
        if isinstance(backup := await self._take_last_backup(), Outcome):
            return backup
        unread = backup.earlier.keys() - (choice.earlier if choice else ())
        is_intact = self._decisions.now().situation.condition("Continuous").get("status") != "False"
        if unread and is_intact and not (decider.waives(Safeguard.LAST_WRITES) or operation.goes_back):
            # Its node has just died.
            return Outcome(Event.FAILED, f"the last backup in {state.cluster} could not read claim {min(unread)}")
        await self._context.save(final_backup=backup.name)
        return DONE

    async def _bring_back_kept_claims(self, decider: Decider) -> Outcome | None:
        """Give reinstalled claims their kept volumes, which have later writes than any backup or copy."""
        state, operation = decider.state, decider.operation
        if operation.spec.type != Type.RESTORE or operation.goes_back:
            return None
        try:
            for deleted in reinstalled_claims(state, decider.situation):
                if not operation.spec.claims or deleted.name in operation.spec.claims:
                    await bring_back(self._context.member(state.cluster), self._key, deleted, REBIND_SECONDS)
        except FAILURES as error:
            return after_failed_handover(decider, f"in {state.cluster}, {describe_failure(error)}")
        return None

    async def _save_reachable_claims(self, decider: Decider, choice: Place) -> Outcome:
        """Bring the place up to date. The later writes of a restore to a time stay in the old claims."""
        is_replicated = choice.source == Kind.REPLICA and not choice.earlier
        if decider.operation.goes_back or is_replicated:
            return DONE
        if choice.source != Kind.COPY:
            return result if isinstance(result := await self._take_last_backup(), Outcome) else DONE
        if isinstance(copy := await self._send_last_copy(choice.cluster), Outcome):
            return copy
        await self._context.save(final_copy=copy.name)
        return DONE

    async def _take_last_backup(self) -> ReportedBackup | Outcome:
        context, order = self._context, self._context.operation.status.order
        token = order.final_backup or f"{context.operation.uid[:8]}-{utc_now():%Y%m%d%H%M%S}"
        # A result that was there before is about an earlier spec, unless this step is being repeated.
        before = {} if order.final_backup else self._decisions.now().situation.condition("Ready")
        await context.order(final_backup=token)
        deadline = monotonic() + OBJECTS_SECONDS
        while not (outcome := without_source(decider := self._decisions.now())):
            situation, cluster = decider.situation, decider.state.cluster
            if (backup := situation.reported("lastBackup")) is not None and backup.request == token:
                return backup
            if (backup := situation.reported("unrelatedBackup")) is not None and backup.request == token:
                return DONE if decider.may_give_up_writes else decider.after_unrelated(backup)
            ready = situation.condition("Ready")
            if ready.get("status") == "False" and ready.get("observedGeneration") != before.get("observedGeneration"):
                return after_failed_handover(
                    decider, f"the last backup in {cluster} has failed: {ready.get('message')}"
                )
            if situation.has_no_claims and decider.may_give_up_writes and monotonic() > deadline:
                return after_failed_handover(
                    decider, f"the last backup in {cluster} has not ended within {OBJECTS_SECONDS:.0f} s"
                )
            await self._show_and_pause(None, f"{cluster} is taking a last backup")
        return outcome

    async def _save_for_undoing(self, cluster: str) -> Outcome:
        """Try to send a last copy to the standby. Without one, the newer data is still in the claims set aside."""
        try:
            async with asyncio.timeout(UNDO_COPY_SECONDS):
                copy = await self._update_standby(self._decisions.now(), cluster)
        except TimeoutError:
            copy = "it takes too long"
        if isinstance(copy, str):
            log.info("%s has no last copy: %s", self._context.operation.title, copy)
        await self._context.save(final_copy="" if isinstance(copy, str) else copy.name)
        return DONE

    async def _hand_over_copy(self, cluster: str) -> Outcome:
        if not isinstance(outcome := await self._send_last_copy(cluster), Outcome):
            return DONE
        if outcome.event is Event.ABANDONED:  # it continues without the last writes, from any place
            await self._context.save(choice=None)
        return outcome

    async def _send_last_copy(self, cluster: str) -> StandbyCopy | Outcome:
        """Give the standby a copy that the application can start from, and outlast a cluster that is slow."""
        deadline = monotonic() + RETRY_SECONDS
        while not (outcome := without_source(decider := self._decisions.now())):
            copy, standby = await self._update_standby(decider, cluster), self._data.checks_of(self._key).warm
            why = copy if isinstance(copy, str) else standby and standby.obstacle
            if not isinstance(copy, str) and not why:
                return copy
            if any(map(self._decisions.now().is_slow, (decider.state.cluster, cluster))):
                deadline = monotonic() + RETRY_SECONDS
            if monotonic() > deadline:
                return after_failed_handover(decider, f"the last copy to {cluster} has failed: {why}")
            await self._show_and_pause(None, f"trying the last copy to {cluster} again: {why}")
        return outcome

    async def _update_standby(self, decider: Decider, cluster: str) -> StandbyCopy | str:
        """Send a new copy, and return it, or else why there is none."""
        began, standbys = utc_now(), self._decisions.standbys
        await self._context.save(message=f"{decider.state.cluster} is sending a last copy to {cluster}")
        try:
            await standbys.update(self._key, cluster, decider.state, decider.situation)
            copy = await standbys.storage(self._key, cluster).read()
        except FAILURES as error:
            return describe_failure(error)
        if copy is not None and copy.time >= began:
            return copy
        standby = self._data.checks_of(self._key).warm
        return (standby.message if standby else "") or "the standby has no new copy"
