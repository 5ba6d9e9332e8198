"""Reads an application in the cluster with its data, and before its first start, reads its repository."""

import asyncio
import contextlib
from collections.abc import Iterable
from dataclasses import replace

from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.api.resources import LEASES, NODES, PODS, SECRETS
from cluster.client.rest import get_or_none
from cluster.clock import monotonic
from cluster.data.applications.selection import list_all
from cluster.data.backups.history.continuity import Break
from cluster.data.kinds import SCHEDULES, UNDELETING, WORKLOADS
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import parse_time
from cluster.settings import CONTROL_PLANE_LABEL
from federation.api.records.state import DataState
from federation.applications.decisions.pacing import shared_pause
from federation.applications.decisions.situation import Checks, Inspection, Situation
from federation.applications.inventory.local_pods import claims_of_local_pods
from federation.applications.inventory.source import Source, assess, serving_nodes, with_only_master
from federation.applications.members.access import FAILURES, READ_TIMEOUT, describe_failure
from federation.applications.members.replica_holds import release_replicas
from federation.applications.members.requests import inspect_repository
from federation.applications.upkeep.job import CLAIMS_SECONDS, STANDBY_SECONDS, TICK, Job
from federation.membership.retention.marks import is_retained
from federation.membership.retention.unmerged import is_unmerged, unmark
from federation.placement.volumes.patterns import claims_of, matches, may_have_data

INSPECTION_TIMEOUT = 900.0  # seconds


async def inspect(job: Job, origin: str = "", *, without_claims: bool = False) -> Inspection:
    try:
        async with asyncio.timeout(INSPECTION_TIMEOUT):
            schedule = job.data.rendered(job.key, job.cluster)
            await job.member.get(SECRETS, schedule["spec"]["repository"]["secretName"], namespace=job.key.namespace)
            return await inspect_repository(job.member, schedule, "check", origin=origin, without_claims=without_claims)
    except FAILURES as error:
        return Inspection(error=describe_failure(error))


class FindFirstBackup(Job):
    needs_data = False

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        is_waiting = state.is_new and not situation.with_claims and not situation.operations
        return [(cluster, None) for cluster in situation.candidates[:1] if is_waiting]

    async def run(self, state: DataState, situation: Situation) -> float:
        self.checks.first[self.cluster] = inspection = await inspect(self)
        waited = (situation.now - parse_time(situation.schedule["metadata"]["creationTimestamp"])).total_seconds()
        return min(STANDBY_SECONDS, max(TICK, waited / 4)) if inspection.error else STANDBY_SECONDS

    def forget(self, checks: Checks) -> None:
        checks.first = {name: replace(each, is_present=False) for name, each in checks.first.items() if each.backup}


class ReadSource(Job):
    _unreadable_since: float | None = None
    _basis: tuple[object, float] = None, 0.0
    """What the last reading depended on, and until when it counts."""

    @classmethod
    def wanted(cls, state: DataState, situation: Situation) -> Iterable[tuple[str, object]]:
        """The member's reports are prompt, so a change in them is a reason to read it immediately."""
        ready = [each.ready for each in situation.workloads]
        reports = ready, situation.fresh_replicas, situation.silence(state).dead, situation.evidence.is_withdrawn
        return [(state.cluster, (state.origin, state.claims, state.deleted, reports))]

    async def run(self, state: DataState, situation: Situation) -> float:
        (before, until), self._basis = self._basis, (None, 0.0)
        ready, is_withdrawn = situation.reported_ready, situation.evidence.is_withdrawn
        try:
            version = self.tools.members.version(self.cluster, self.key.namespace) if self.is_routine else object()
            taken = self.data.claims_in(self.key.namespace)
            basis = version, state, situation.declared, situation.fresh_replicas, taken, ready, is_withdrawn
            if basis == before and monotonic() < until:
                self._basis = before, until
                return CLAIMS_SECONDS
            async with asyncio.timeout(READ_TIMEOUT):
                source = await self._read_and_unmark(state, situation)
                if source.lost or (source.undeleted and self.is_routine):  # this can start a failover
                    self.is_routine = False
                    was_undeleting = await self._is_undeleting()
                    source = await self._read_and_unmark(state, situation)
                    if source.lost and (was_undeleting or await self._is_undeleting()):
                        source = replace(source, lost=())
        except FAILURES as error:
            self._unreadable_since = self._unreadable_since or monotonic()
            source = _as_reported(state, situation, describe_failure(error))
            is_brief = monotonic() - self._unreadable_since < READ_TIMEOUT
            if is_brief or self.cluster not in situation.healthy:
                source = replace(situation.source(state) or replace(source, lost=()), error=source.error)
        else:
            self._unreadable_since, self._basis = None, (basis, monotonic() + STANDBY_SECONDS)
            if source.needs.pods or not state.operated:  # a stopped application still needs nodes for its Pods
                self.checks.needs = source.needs
        self.checks.source = replace(
            source, fresh_replicas=situation.fresh_replicas, reported_ready=ready, was_withdrawn=is_withdrawn
        )
        is_starting = any(operation.is_starting for operation in situation.operations)
        return max(TICK, shared_pause(len(self.data.operations))) if is_starting else CLAIMS_SECONDS

    async def _is_undeleting(self) -> bool:
        """A claim whose deletion the member undoes is missing for a moment. A failover would lack its last writes."""
        return await get_or_none(self.member, LEASES, UNDELETING, self.key.namespace) is not None

    async def _read_and_unmark(self, state: DataState, situation: Situation) -> Source:
        """Read the application, and remove the marks of an earlier or a canceled failover."""
        member, schedule = self.member, Object()
        inventory = await self.data.inventory(self.key, member, state, situation)
        with contextlib.suppress(NotFound):
            schedule = await member.get(SCHEDULES, self.key.name, namespace=self.key.namespace)
        for claim in (entry.manifest for entry in inventory.claims.values()):
            is_current = not (is_retained(claim) or state.stopped or claim["metadata"].get("deletionTimestamp"))
            if is_unmerged(claim) and is_current:
                await unmark(member, claim)
        held = [each.manifest for each in inventory.claims.values() if each.record and each.record.is_held]
        if held and self._keeps_data():
            await release_replicas(member, [claim["spec"]["volumeName"] for claim in held], self._keeps_data)
        source = assess(inventory, state, situation.declared, schedule, self.data.claims_in(self.key.namespace))
        source = replace(source, unmanaged=await self._used_locally(self._without_federated(source.unmanaged)))
        source, nodes = replace(source, is_published=self._is_published()), serving_nodes(inventory, situation.declared)
        master = await self._read_only_master() if len(nodes) > 1 or situation.peers else ""
        return with_only_master(source, inventory, situation.declared, master)

    def _keeps_data(self) -> bool:
        """Return whether no operation is taking the application out of this cluster, and the cluster accepts writes."""
        state, situation = self.data.state_of(self.key), self.data.situation(self.key)
        if state is None or situation is None or self.tools.members.why_read_only(self.cluster):
            return False
        return state.cluster == self.cluster and not (state.is_busy or situation.acting)

    def _without_federated(self, claims: tuple[str, ...]) -> tuple[str, ...]:
        """Leave out the claims of workloads that a user has taken out of the application with another policy."""
        workloads = filter(may_have_data, self.data.templates.list(self.key.namespace)) if claims else ()
        patterns = {pattern for workload in workloads for pattern in claims_of(workload)}
        return tuple(name for name in claims if not matches(name, patterns))

    async def _used_locally(self, claims: tuple[str, ...]) -> tuple[str, ...]:
        """Leave out the claims of workloads that are being deleted."""
        kinds = (PODS, *WORKLOADS) if claims else ()
        objects = [obj for kind in kinds for obj in await list_all(self.member, kind, self.key.namespace)]
        return tuple(sorted(claims_of_local_pods(objects).intersection(claims)))

    async def _read_only_master(self) -> str:
        masters = await list_all(self.member, NODES, selector=CONTROL_PLANE_LABEL)
        return name_of(masters[0]) if len(masters) == 1 else ""

    def _is_published(self) -> bool:
        """Return whether the namespace has an address that the federation would probe."""
        namespace, listed = self.key.namespace, self.data.templates.list_kind
        routes = (("networking.k8s.io", "Ingress"), (HTTP_ROUTES.group, HTTP_ROUTES.kind))
        has_route = any(any(listed(group, kind, namespace)) for group, kind in routes)
        return has_route or any(each["spec"].get("type") == "LoadBalancer" for each in listed("", "Service", namespace))

    def forget(self, checks: Checks) -> None:
        checks.source = None


def _as_reported(state: DataState, situation: Situation, error: str) -> Source:
    """An agent without a tunnel only reports the schedule's status, which does not say which claim is lost."""
    saved = state.backup.claims if state.backup else ()
    is_gone = situation.condition("Continuous").get("reason") in (Break.LOST, Break.MISSING, Break.REPLACED)
    return Source(
        origin=state.origin,
        error=error,
        lost=saved if is_gone and len(saved) == 1 and matches(saved[0], situation.required) else (),
    )
