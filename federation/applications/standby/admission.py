"""Asks a standby whether it would accept an application, and asks again when either of them has changed."""

import asyncio
import base64
import contextlib
import logging
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from cluster.api.pod_security import REFUSAL, label_command
from cluster.api.resources import NAMESPACES, PODS, SECRETS, SERVICES, Resource, named
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic
from cluster.data.applications.carrying.table import RBAC
from cluster.data.applications.changes.saved_objects import SavedObjects, was_federated
from cluster.data.applications.objects import HELM_NAMESPACE, cleaned
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, DEFINITIONS, SCHEDULES, title_of
from cluster.machinery.objects import Key, Object, annotations_of, labels_of, name_of
from cluster.machinery.status_errors import Forbidden, NotFound
from cluster.problems import Problem
from cluster.wording import pluralize
from federation.api.records.reasons import Reason
from federation.api.records.reported import as_message
from federation.api.records.state import DataState
from federation.api.refs import Ref, group_of, ref_of
from federation.applications.decisions.refusals import REFUSED
from federation.applications.decisions.situation import Situation
from federation.applications.dry_runs.planned import Planned, federated, operated_pod
from federation.applications.dry_runs.prerequisites import copy_command
from federation.applications.dry_runs.references import fixed_addresses, unserved_ingresses
from federation.applications.dry_runs.refusals import Refusal
from federation.applications.dry_runs.target import ask
from federation.applications.members.access import ADMISSION_KINDS, FAILURES, READ_TIMEOUT, Members, describe_failure
from federation.applications.state.data import ApplicationData
from federation.applications.state.unapplied import why_stuck
from federation.placement.dependencies import dependencies_of
from federation.placement.record import Record
from federation.placement.reports import APPLIED, NO_REPORT, Report
from federation.placement.volumes.patterns import matches

log = logging.getLogger(__name__)

ACCEPTED_SECONDS, REFUSED_SECONDS = 900.0, 60.0
"""How long an answer counts while nothing is seen to change. No object shows what a webhook will say."""
_ASK_TIMEOUT = 4 * READ_TIMEOUT
_MAX_PROBLEMS = 5
_PLACEHOLDER = base64.b64encode(b"{}").decode()
_OF_RELEASES = ((RBAC, "ClusterRole"), (RBAC, "ClusterRoleBinding"))
_OPTIONAL_CLASSES = {"IngressClass": named("ingressclasses.networking.k8s.io")}


class _Placed(NamedTuple):
    template: Object
    record: Record
    report: Report
    """That of the standby."""


def unanswered(cluster: str, why: str) -> Problem:
    message = f"it is not known whether standby {cluster} accepts the application: {why}"
    return Problem(Reason.STANDBY_NOT_CHECKED, as_message(message))


class Admission:
    """One standby's answer about one application."""

    def __init__(self, data: ApplicationData, members: Members, key: Key, cluster: str) -> None:
        self._data, self._members, self._key, self._cluster = data, members, key, cluster
        self._answer = data.checks_of(key).refusals.get(cluster, ())
        self._basis: object = None
        self._until = 0.0
        self._failing_since: float | None = None
        self._has_fixed_address = False
        self._forbidden: set[str] = set()

    async def problems(self, state: DataState, situation: Situation, *, cached: bool) -> tuple[Problem, ...]:
        """Return what the standby refuses, or why that is not known. An answer outlasts a brief failure."""
        try:
            async with asyncio.timeout(_ASK_TIMEOUT):
                await self._update(state, situation, cached=cached)
        except FAILURES as error:
            self._failing_since = self._failing_since or monotonic()
            if self._basis is None or monotonic() - self._failing_since >= READ_TIMEOUT:
                refused = (each for each in self._answer if each.reason in REFUSED)
                return (*refused, unanswered(self._cluster, describe_failure(error)))
        else:
            self._failing_since = None
        return self._answer

    async def _update(self, state: DataState, situation: Situation, *, cached: bool) -> None:
        await self._read_carried(state, situation, cached=cached)
        placed, last_read = list(self._placed()), situation.checks.carried.get(self._cluster, ())
        carried = [Planned(obj, is_operated=obj["kind"] == PODS.kind) for obj in last_read]
        # What a program writes may change all the time, so only the periodic repetition looks at its contents.
        compared = [each.obj if each.ref.kind in (CLAIMS.kind, PODS.kind) else each.ref for each in carried]
        own = [self._version_of(each, state) for each in placed], compared, state.cluster, state.operated
        if monotonic() >= self._until:
            self._forbidden.clear()
        basis = own, await self._standby_version(placed)
        if basis == self._basis and monotonic() < self._until:
            return
        planned = [*carried, *self._rendered(placed, state)]
        if self._has_fixed_address != any(fixed_addresses(each.obj) for each in planned):
            self._has_fixed_address = not self._has_fixed_address
            basis = own, await self._standby_version(placed)
        member = self._members.client(self._cluster)
        if await get_or_none(member, NAMESPACES, self._key.namespace) is None:
            refusals = [Refusal(f"does not have namespace {self._key.namespace}", is_certain=False)]
        else:
            refusals = await ask(member, self._key.namespace, planned)
        if state.cluster in situation.healthy and (source := situation.source(state)) and not source.error:
            objects = [each.obj for each in planned]
            refusals += await unserved_ingresses(self._members.client(state.cluster), member, objects)
        stuck = ((each.template, why_stuck(each.report)) for each in placed if not each.record.follows)
        refusals += [Refusal(f"has not accepted {title_of(template)}: {why}") for template, why in stuck if why]
        self._answer = await self._as_problems(refusals, state, situation)
        self._basis, self._until = basis, monotonic() + (REFUSED_SECONDS if self._answer else ACCEPTED_SECONDS)

    # What a failover would create.

    def _placed(self) -> Iterator[_Placed]:
        """Yield what follows the data, and what it needs or is prepared for it and is not yet in the standby."""
        data, (namespace, name) = self._data, self._key
        schedule = data.store.record(Ref(SCHEDULES.group, SCHEDULES.kind, namespace, name))
        shared = (each for kind in _OF_RELEASES for each in data.templates.list_kind(*kind))
        shared = (each for each in shared if annotations_of(each).get(HELM_NAMESPACE) == namespace)
        others, needed = [], set[Ref]()
        for template in (*data.templates.list(namespace), *shared):
            stored, record = data.store.get(ref := ref_of(template)), data.store.record(ref)
            if stored is None or record is None or template["metadata"].get("deletionTimestamp"):
                continue
            placed = _Placed(template, record, data.store.reports(stored).get(self._cluster, NO_REPORT))
            if record.follows.schedule == name if record.follows else record is schedule:
                needed.update(Ref(group_of(each.api_version), *each[1:]) for each in dependencies_of(template))
                yield placed
            elif not record.follows and not record.data:
                others.append(placed)
        for each in others:
            ref, is_assigned = ref_of(each.template), any(one.cluster == self._cluster for one in each.record.clusters)
            is_own = not ref.namespace or (schedule is not None and each.record.policy == schedule.policy)
            if (ref in needed or (is_own and is_assigned)) and not (is_assigned and each.report.state == APPLIED):
                yield each

    def _version_of(self, placed: _Placed, state: DataState) -> object:
        """Return what an object's rendering depends on. Its status does not count, except for a Job's end."""
        template, record, report = placed
        metadata = template["metadata"]
        generation = None if template["kind"] == "Job" else metadata.get("generation")
        shares = [(each.replicas, each.scaled) for each in record.clusters if each.cluster == state.cluster]
        marks = labels_of(template), annotations_of(template), record.conflict_resolution, why_stuck(report)
        overrides = self._data.index.overrides_hash(template)
        return metadata["uid"], generation or metadata.get("resourceVersion"), marks, shares, overrides

    def _rendered(self, placed: Sequence[_Placed], state: DataState) -> Iterator[Planned]:
        member = self._data.fleet.members[self._cluster]
        for template, record, report in placed:
            if record.follows or not why_stuck(report):
                planned = federated(template, record, state.cluster, member, self._data.index.overrides_for(template))
                yield replace(planned, obj=_without_values(planned.obj), is_operated=bool(state.operated))

    async def _read_carried(self, state: DataState, situation: Situation, *, cached: bool) -> None:
        """Read the claims, the saved objects and the operators' Pods. An unreadable source has its own warning."""
        if (source := situation.source(state)) is None or source.error or state.cluster not in situation.healthy:
            return
        namespace, pods = self._key.namespace, set(map(name_of, situation.checks.needs.pods))
        has_replica = any(replica.cluster == self._cluster for replica in state.replicas)
        replicated = (state.replicated or state.claims) if has_replica else ()
        names = {name for name in source.intact if not matches(name, replicated)}
        try:
            async with asyncio.timeout(READ_TIMEOUT):
                client = self._members.client(state.cluster, cached=cached)
                claims = [claim for claim in await list_all(client, CLAIMS, namespace) if name_of(claim) in names]
                schedule = self._data.rendered(self._key, self._cluster)
                saved = await SavedObjects.of(schedule["spec"]).read(client, namespace)
                running = await list_all(client, PODS, namespace) if pods else []
        except FAILURES as error:
            log.info("cannot read what travels with the data of %s: %s", self._key, describe_failure(error))
            return
        situation.checks.carried[self._cluster] = [
            *(cleaned(claim, namespace) for claim in claims),
            *(_without_values(cleaned(obj, namespace)) for obj in saved if not was_federated(obj)),
            *(operated_pod(pod).obj for pod in running if name_of(pod) in pods),
        ]

    # What the standby's answer depends on.

    async def _standby_version(self, placed: Sequence[_Placed]) -> object:
        """Return a value that changes with the standby's rules. Watches keep these reads from reaching it."""
        member, namespace = self._data.fleet.members[self._cluster], self._key.namespace
        client = self._members.client(self._cluster, cached=True)
        kinds = {self._data.templates.resource_of(ref_of(each.template)) for each in placed}
        custom = sorted(kind.qualified for kind in kinds if kind and "." in kind.group)
        reads = [(NAMESPACES, "", namespace), *((DEFINITIONS, "", name) for name in custom)]
        reads += [(kind, namespace * kind.namespaced, "") for kind in ADMISSION_KINDS if kind != NAMESPACES]
        reads += [(SERVICES, "", "")] * self._has_fixed_address
        served = (read for read in reads if member.serves(read[0].api_version, read[0].kind))
        return member.version, member.labels, member.kinds, [await self._versions(client, *read) for read in served]

    async def _versions(self, client: ApiClient, kind: Resource, namespace: str, name: str) -> list[object]:
        """A kind that the federation may not list is left to the periodic repetition."""
        if kind.qualified in self._forbidden:
            return []
        selector = f"metadata.name={name}" if name else ""
        try:
            listed = await client.list(kind, namespace=namespace, field_selector=selector, metadata_only=True)
        except (Forbidden, NotFound):
            self._forbidden.add(kind.qualified)
            return []
        entries = (each["metadata"] for each in listed.get("items") or ())
        return [
            (each["uid"], (kind.group == "apps" and each.get("generation")) or each["resourceVersion"])
            for each in entries
        ]

    # The answer.

    async def _as_problems(
        self, refusals: Sequence[Refusal], state: DataState, situation: Situation
    ) -> tuple[Problem, ...]:
        problems = []
        for refusal in sorted(refusals, key=lambda each: (not each.is_certain, not each.prevents_start)):
            if not refusal.is_certain:
                problems.append(unanswered(self._cluster, f"it {refusal.message}"))
            elif await self._matters(refusal.missing, state, situation):
                problems.append(self._as_problem(refusal, state))
        if len(problems) > _MAX_PROBLEMS:
            more = f"standby {self._cluster} has {pluralize(len(problems) - _MAX_PROBLEMS, 'more objection')}"
            problems[_MAX_PROBLEMS:] = [Problem(problems[_MAX_PROBLEMS].reason, more)]
        return tuple(problems)

    async def _matters(self, missing: Ref | None, state: DataState, situation: Situation) -> bool:
        """The StorageClass of the data has its own reason, and some Ingress controllers need no class object."""
        if missing is None:
            return True
        if (kind := _OPTIONAL_CLASSES.get(missing.kind)) and state.cluster in situation.healthy:
            with contextlib.suppress(*FAILURES):  # the class then counts as needed
                return await get_or_none(self._members.client(state.cluster), kind, missing.name) is not None
        return missing.kind != "StorageClass" or missing.name not in situation.checks.needs.storage_classes

    def _as_problem(self, refusal: Refusal, state: DataState) -> Problem:
        """A definition alone would not start an operator's Pods, so copying it is not offered."""
        message, subject = f"standby {self._cluster} {refusal.message}", refusal.subject
        if subject is not None and any(each.startswith(f"{subject.kind} ") for each in state.operated):
            return Problem(Reason.STANDBY_CANNOT_START, as_message(f"{message}; install its operator there"))
        reason = Reason.STANDBY_CANNOT_START if refusal.prevents_start else Reason.STANDBY_REFUSES
        if f'{REFUSAL} "baseline:' in message:
            return Problem(reason, as_message(message), label_command(self._key.namespace))
        return Problem(reason, as_message(message), copy_command(refusal, state.cluster, self._cluster))


def _without_values(obj: Object) -> Object:
    """Return a Secret with placeholders, because a standby may not be meant to see it before a failover."""
    if (obj["apiVersion"], obj["kind"]) != (SECRETS.api_version, SECRETS.kind):
        return obj
    return {**obj, "data": dict.fromkeys(obj.get("data") or (), _PLACEHOLDER)}
