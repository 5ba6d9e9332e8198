"""Renders one object for a member cluster, compares it with the live copy and applies it."""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from msgspec import structs

from cluster.api.resources import Resource
from cluster.client.metrics import Counter
from cluster.clock import monotonic
from cluster.data.applications.finished_jobs import final_status, is_finished_job
from cluster.machinery.objects import Object
from federation.api.refs import Ref, group_of
from federation.applications.members.restores import POLL_SECONDS
from federation.controllers.member_sync import drift_backoff
from federation.controllers.member_sync.context import LastSync, SyncContext
from federation.controllers.member_sync.decide import (
    NAMESPACE,
    Action,
    Adopt,
    Apply,
    Create,
    Fail,
    Fetch,
    Missing,
    ObservedState,
    Rendered,
    SyncedState,
    Verify,
    Wait,
    decide,
)
from federation.controllers.member_sync.guards.field_support import FieldSupport
from federation.controllers.member_sync.guards.write_guard import WriteGuard
from federation.controllers.member_sync.rendering import render_for_member
from federation.controllers.member_sync.replacement import Replacing
from federation.controllers.member_sync.waiting import ForDeletionsAllowed, ForKind, ForObject
from federation.controllers.member_sync.writes import AdoptionConflict
from federation.member_copies.copies import Copy, first_difference, owners_of
from federation.member_copies.member_fields import programs_of
from federation.placement.assignments import CONFLICT, FAILED, PENDING, ClusterAssignment, cluster_assignment
from federation.placement.dependencies import dependencies_of
from federation.placement.dropped_fields import allows_dropped_fields, describe_drop, dropped_fields
from federation.placement.finished_jobs import shows_result
from federation.placement.record import DELETED
from federation.placement.secret_uses import SECRET
from federation.placement.workloads import BACKUP_SCHEDULE, is_finished, pod_template

CONFLICT_RECHECK_SECONDS = (
    60.0  # seconds between rechecks of conflicting objects, which are unmanaged and so not watched
)
CLAIM_RECHECK_SECONDS = 5.0
REPLACEMENT_RECHECK_SECONDS, DELETION_RECHECK_SECONDS = 1.0, 5.0
DRIFTS = Counter(
    "hanse_federation_drift_corrections_total", "Changes in member clusters that were reverted.", ("cluster",)
)
CONFLICTS = Counter("hanse_federation_conflicts_total", "Conflicts with unmanaged objects in members.", ("cluster",))


class Applier:
    """Applies objects for one member sync."""

    def __init__(self, context: SyncContext, fields: FieldSupport, guard: WriteGuard) -> None:
        self._context, self._fields, self._guard = context, fields, guard
        self._drifts: dict[Ref, drift_backoff.DriftBackoff] = {}

    def forget(self, ref: Ref) -> None:
        self._drifts.pop(ref, None)

    async def sync(self, ref: Ref, part: ClusterAssignment) -> None:
        """Sync one assigned object to the member. Raises ApiError."""
        context = self._context
        template = context.sources.template(ref)
        if template is None:
            return  # deleted or not yet cached; the placement controller handles it
        resource = self._resource_for(ref, part, template)
        if resource is None:
            return
        member = context.member()
        if member is None:
            return
        overrides, snapshot = context.sources.overrides_for(template), partial(context.sources.snapshot, ref)
        rendered = render_for_member(template, part, member, overrides, snapshot)
        if part.assignment is not None and is_finished_job(template) and not shows_result(template, part.assignment):
            # If the copy that ran was deleted in the member, the one that replaces it only shows the result.
            ended = replace(part, assignment=structs.replace(part.assignment, replicas=0))
            result = render_for_member(template, ended, member, overrides, snapshot)
            if (known := context.known(ref)) is Missing.UNSEEN:
                known = await context.fetch(ref, resource)
            if result is not None and (not isinstance(known, Copy) or known.deleting or known.hash == result.hash):
                part, rendered = ended, result
        if rendered is not None and not rendered.fault:
            schedules = context.sources.schedules_in(ref.namespace)
            rendered = replace(rendered, is_program=programs_of(rendered.obj, schedules))
        if (ref.group, ref.kind) != BACKUP_SCHEDULE or not await self._restores(ref, part, template, rendered):
            await self._sync_copy(ref, part, template, resource, rendered)

    async def _restores(self, ref: Ref, part: ClusterAssignment, template: Object, rendered: Rendered | None) -> bool:
        """Start or end a schedule's VolumeRestore. Return True if the schedule itself must not be written."""
        context = self._context
        if self._guard.blocks_writes():
            context.waiting.add(ref, ForDeletionsAllowed())
            return part.restore is not None
        if part.restore is None:
            await context.writer.restores.end(ref, is_abandoned=False)
            return False
        context.memory.pop(ref, None)
        if rendered is None or rendered.fault or part.suspended or part.tombstones:
            return bool(part.tombstones) or part.is_location_unknown  # otherwise the reason is reported as for any copy
        if (needed := self._missing_dependency(ref, template)) is not None:
            context.report(ref, part, PENDING, f"waiting for {needed}")
        else:
            context.report_restore(
                part,
                *await context.writer.restores.run(
                    ref, rendered.obj, part.restore, any_origin=part.is_location_unknown
                ),
            )
        context.queue.add_after(ref, POLL_SECONDS)
        return True

    async def _sync_copy(
        self, ref: Ref, part: ClusterAssignment, template: Object, resource: Resource, rendered: Rendered | None
    ) -> None:
        context = self._context
        known = context.known(ref)
        if isinstance(known, Copy) and known.stopped:
            context.memory.pop(ref, None)  # the end of the backup is no drift
        memory = context.memory.get(ref)
        action: Action = Fetch()
        for _ in range(2):
            action = decide(part, rendered, known, memory.settled if memory else None)
            if not isinstance(action, Fetch):
                break
            known = await context.fetch(ref, resource)
        if isinstance(action, Create | Apply | Verify | Adopt) and self._guard.blocks_writes():
            context.waiting.add(ref, ForDeletionsAllowed())
            if self._guard.hold is not None:
                context.memory.pop(ref, None)
                context.report(ref, part, PENDING, self._guard.hold.message)
            return
        is_new = isinstance(action, Create | Apply | Adopt) and not (isinstance(known, Copy) and known.managed)
        creates = isinstance(action, Create)
        if is_new and (needed := self._missing_dependency(ref, template) if creates else self._unvacated(ref)):
            context.waiting.add(ref, ForObject(needed))
            context.report(ref, part, PENDING, f"waiting for {needed}")
            return
        if isinstance(action, Create) and (missing := await context.writer.restores.missing_claim(ref, part.claims)):
            context.report(ref, part, PENDING, f"waiting for a restore, because the cluster lacks claim {missing}")
            context.mark_attempted(ref)
            context.queue.add_after(ref, CLAIM_RECHECK_SECONDS)
            return
        if isinstance(known, Copy) and known.deleting and not known.managed:  # no informer reports its end
            context.queue.add_after(ref, DELETION_RECHECK_SECONDS)
        match action:
            case Wait(why):
                if why:
                    context.report(ref, part, PENDING, why)
                    context.mark_attempted(ref)
            case Fail(why):
                context.report(ref, part, FAILED, why)
                context.mark_attempted(ref)
            case _ if rendered is not None and not rendered.fault:
                if not await self._refuses_fields(ref, part, template, resource, rendered, action):
                    await self._execute(ref, part, template, resource, rendered, known, action)
            case _:
                pass  # leave the copy unchanged

    async def _refuses_fields(
        self,
        ref: Ref,
        part: ClusterAssignment,
        template: Object,
        resource: Resource,
        rendered: Rendered,
        action: Action,
    ) -> bool:
        """Report and return True if the write would start Pods without fields that the member does not support."""
        writes = isinstance(action, Create) or action in (Apply(), Adopt(overwrite=True))
        if not writes or pod_template(rendered.obj) is None or allows_dropped_fields(template):
            return False
        context, version = self._context, self._context.version()
        fields = await self._fields.unsupported(resource, rendered.obj, version)
        if not fields:
            return False
        overrides = next(
            (placement["spec"].get("overridesHash") for placement in context.sources.placements_of(ref)[-1:]), None
        )
        applied_with = {"generation": part.generation, "overridesHash": overrides, "kubernetesVersion": version}
        dropped = {"fields": fields, **{name: value for name, value in applied_with.items() if value}}
        context.memory.pop(ref, None)  # otherwise the next status of the old copy would be reported as Applied
        context.report(ref, part, FAILED, describe_drop(fields, version), dropped)
        context.mark_attempted(ref)
        return True

    def _resource_for(self, ref: Ref, part: ClusterAssignment, template: Object) -> Resource | None:
        """Return the member's resource once its informer has synced. Otherwise make the object wait."""
        context = self._context
        wanted = context.sources.resource(ref)
        if wanted is None or wanted.api_version != template["apiVersion"]:
            return None  # the preferred version just changed; another event follows
        resource = context.served.resource(wanted)
        if resource is not None:
            if context.is_cached(ref, resource):
                return resource
            if context.served.is_slow((ref.group, ref.kind)):
                context.report(ref, part, PENDING, f"cannot list {ref.kind} objects in the cluster")
            return None
        context.waiting.add(ref, ForKind(ref.group, ref.kind))
        if context.served.known:
            context.report(ref, part, PENDING, self._not_served_message(template))
        elif context.served.silent:
            context.report(ref, part, PENDING, "API discovery in the cluster is not responding")
        return None

    def _not_served_message(self, template: Object) -> str:
        kind, version = template["kind"], template["apiVersion"]
        group = group_of(version)
        others = [
            f"{group}/{served_version}" if group else served_version
            for served_version in self._context.served.versions((group, kind))
        ]
        if others:
            return f"the cluster serves {kind} in {', '.join(others)} and not in {version}"
        return f"the cluster does not serve {kind} in {version}"

    def _unvacated(self, ref: Ref) -> Ref | None:
        """Return the object's namespace if the member may still have the claims of a deleted one with that name."""
        context, namespace = self._context, Ref(*NAMESPACE, "", ref.namespace)
        parts = (cluster_assignment(placement, context.name) for placement in context.sources.placements_of(namespace))
        return namespace if any(each.why == DELETED for part in parts for each in part.tombstones) else None

    def _missing_dependency(self, ref: Ref, template: Object) -> Ref | None:
        """Return a dependency that must be created in the member first: the namespace, then objects that Pods use."""
        context = self._context
        if namespace := self._unvacated(ref):
            return namespace
        for needed in _dependencies(ref, template):
            if needed in context.tried or isinstance(context.served.copy(needed), Copy):
                continue
            if context.sources.template(needed) is None:
                continue
            placements = context.sources.placements_of(needed)
            if any(cluster_assignment(placement, context.name).assignment for placement in placements):
                return needed
            if needed[:2] == SECRET and not any(placement["spec"].get("policy") for placement in placements):
                return needed  # it is about to follow, and a Pod would start without one that is optional
        return None

    async def _execute(
        self,
        ref: Ref,
        part: ClusterAssignment,
        template: Object,
        resource: Resource,
        rendered: Rendered,
        known: ObservedState,
        action: Action,
    ) -> None:
        context = self._context
        copy = known if isinstance(known, Copy) else None
        try:
            match action:
                case Apply(drift=True) if not self._may_correct(ref, part, rendered, copy):
                    return
                case Create() | Apply():
                    response = await context.writer.put(action, resource, rendered, part.generation, copy)
                    copy = context.served.wrote(ref, response)
                case Verify() if copy is not None:
                    if not await context.writer.verify(resource, rendered, copy):
                        DRIFTS.inc(context.name)
                        response = await context.writer.put(Apply(), resource, rendered, part.generation, copy)
                        copy = context.served.wrote(ref, response)
                case Adopt():
                    response = await context.writer.adopt(action, resource, rendered, part.generation)
                    copy = context.served.wrote(ref, response)
                case _:
                    pass
        except AdoptionConflict as conflict:
            CONFLICTS.inc(context.name)
            context.report(ref, part, CONFLICT, str(conflict))
            context.mark_attempted(ref)
            context.queue.add_after(ref, CONFLICT_RECHECK_SECONDS)
            return
        except Replacing as step:
            context.report(ref, part, PENDING, str(step))
            context.queue.add_after(ref, REPLACEMENT_RECHECK_SECONDS)
            return
        if copy is not None and copy.managed and part.assignment is not None:
            if shows_result(template, part.assignment) and not is_finished({"status": copy.status_object()}):
                response = await context.writer.set_status(resource, ref, copy.uid, final_status(template))
                copy = context.served.wrote(ref, response)
            self._record_synced(ref, part, rendered, copy)

    def _may_correct(self, ref: Ref, part: ClusterAssignment, rendered: Rendered, copy: Copy | None) -> bool:
        """Record a drift correction and return True, unless repeated changes to the field call for a backoff."""
        context = self._context
        live = copy.full_object() if copy is not None else None
        field = (first_difference(rendered.obj, live) if live is not None else "") or "a field"
        now = monotonic()
        before = self._drifts.get(ref)
        if before is not None and before.field == field and now < before.until:
            context.report(
                ref, part, CONFLICT, drift_backoff.message(before, owners_of(live, field) if live is not None else "")
            )
            context.queue.add_after(ref, before.until - now)
            return False
        self._drifts[ref] = drift_backoff.after_correction(before, field, now)
        DRIFTS.inc(context.name)
        return True

    def _record_synced(self, ref: Ref, part: ClusterAssignment, rendered: Rendered, copy: Copy) -> None:
        context, live, before = self._context, copy.full_object(), self._context.memory.get(ref)
        message = before.message if before is not None else ""
        if live is not None:
            fields = dropped_fields(rendered.obj, live)
            message = describe_drop(fields, context.version()) if fields else ""
        copy.body = None
        settled = SyncedState(copy.uid, rendered.hash, copy.fingerprint)
        memory = self._context.memory[ref] = LastSync(
            settled, part.home, part.uid, part.generation, message, part.release.step
        )
        if not part.tombstones:
            self._context.report_applied(memory, copy)
        self._context.mark_attempted(ref)


def _dependencies(ref: Ref, template: Object) -> Iterator[Ref]:
    if ref.namespace:
        yield Ref(*NAMESPACE, "", ref.namespace)
    for dependency in dependencies_of(template):
        yield Ref(group_of(dependency.api_version), dependency.kind, dependency.namespace, dependency.name)
