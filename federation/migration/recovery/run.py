"""
Ends the hold on writes after a restore, by adopting what the members run or by overwriting it with the store.

Either way, Placements start from the replicas that run, so that no workload runs twice. The hold ends last, so an
interrupted run has changed no workload and can be repeated.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from itertools import groupby
from typing import TypeVar

from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, Invalid, NotFound
from cluster.machinery.timestamps import format_time
from federation.api.refs import Ref, placement_key, placement_resource
from federation.api.resources import CLUSTERS
from federation.controllers.assignments import clusters_of
from federation.controllers.member_sync.copies import copy_of
from federation.controllers.member_sync.guards.stale_store import relink_patch
from federation.controllers.member_sync.rendering import release_patch
from federation.membership.ownership.mark import read_mark, sequence_of, set_sequence
from federation.membership.retention.marks import DEFINITION, NAMESPACE
from federation.membership.retention.protect import remove_copy
from federation.migration.recovery.compare import Comparison
from federation.migration.recovery.content import differs
from federation.migration.recovery.survey import Survey
from federation.placement.dependencies import rank
from federation.placement.record import NOT_SELECTED
from federation.placement.rollout.phases import Phase
from federation.placement.rollout.state import rollout_of
from federation.placement.workloads import AUTOSCALER

T = TypeVar("T")

ADOPT, OVERWRITE = "adopt", "overwrite"
RETRY_SECONDS, POLL_SECONDS = 60.0, 0.2
SETTLE_SECONDS = 1.0
"""Seconds for the controllers to receive the changed templates, and later the rewritten Placements."""
CONCURRENCY = 8


class Contradiction(Exception):
    """The members have different versions of these objects, so none can be adopted. Nothing was changed."""

    def __init__(self, refs: Sequence[Ref]) -> None:
        super().__init__(", ".join(map(str, refs)))
        self.refs = refs


async def adopt(federation: ApiClient, surveyed: Survey, *, prefer: Sequence[str] = ()) -> None:
    """Change the store to match the members. Raises Contradiction or ApiError."""
    running = [obj for obj in surveyed.objects if obj.copies]
    wanted = {obj.ref: obj.adopted(prefer) for obj in running}
    if contradictory := [ref for ref, template in wanted.items() if template is None]:
        raise Contradiction(contradictory)

    stored: dict[Ref, Object] = {}

    async def store(comparison: Comparison) -> None:
        if comparison.template is None or differs(comparison.template, wanted[comparison.ref]):
            stored[comparison.ref] = await _store(federation, comparison, wanted[comparison.ref] or {})

    async def link(comparison: Comparison) -> None:
        rollout = rollout_of((comparison.placement or {"spec": {}})["spec"].get("rollout"))
        is_changed = comparison.ref in stored or (rollout is not None and rollout.phase != Phase.COMPLETE)
        await _link(
            federation,
            surveyed,
            comparison,
            stored.get(comparison.ref) or comparison.template or {},
            is_changed=is_changed,
        )

    await _in_order(running, store)
    await asyncio.sleep(SETTLE_SECONDS if stored else 0)  # no Placement shows when a Secret's change has been seen
    await _in_order(running, link)
    await _in_order(
        _deleted(surveyed.objects), lambda obj: _delete_template(federation, obj, "Background"), reverse=True
    )
    await _end_hold(federation, surveyed)


async def overwrite(federation: ApiClient, surveyed: Survey, *, prune: bool = False) -> None:
    """Let the store win. Unknown copies stay as unmanaged objects, or are deleted with `prune`. Raises ApiError."""

    async def drop(comparison: Comparison) -> None:
        for name, live in comparison.copies.items():
            member = surveyed.held[name]
            if prune:
                await remove_copy(member, comparison.resource, live["metadata"], "was pruned after a restore")
            else:
                await _retried(partial(_release, member, comparison), Conflict)

    known = [obj for obj in surveyed.objects if obj.copies and obj.template is not None]
    await _in_order(known, lambda obj: _link(federation, surveyed, obj, obj.template or {}, is_changed=False))
    await _in_order([obj for obj in surveyed.objects if obj.template is None], drop, reverse=True)
    await _end_hold(federation, surveyed)


def _deleted(objects: Sequence[Comparison]) -> list[Comparison]:
    """Return the templates to delete, without Namespaces and CRDs whose deletion would take other templates along."""
    kept = [obj for obj in objects if not obj.was_deleted()]
    needed = {Ref(*NAMESPACE, "", obj.ref.namespace) for obj in kept}
    needed |= {Ref(*DEFINITION, "", obj.resource.qualified) for obj in kept}
    return [obj for obj in objects if obj.was_deleted() and obj.ref not in needed]


async def _in_order(
    objects: Iterable[Comparison], action: Callable[[Comparison], Awaitable[None]], *, reverse: bool = False
) -> None:
    """Process the objects in the order of creation. An autoscaler precedes the workload whose replicas it owns."""

    def order(comparison: Comparison) -> int:
        kind = ("", "ConfigMap") if comparison.ref[:2] == AUTOSCALER else comparison.ref[:2]
        return rank({"apiVersion": f"{kind[0]}/v1".lstrip("/"), "kind": kind[1]})

    for _, group in groupby(sorted(objects, key=order, reverse=reverse), key=order):
        batch = list(group)
        for start in range(0, len(batch), CONCURRENCY):
            await asyncio.gather(*map(action, batch[start : start + CONCURRENCY]))


async def _retried(attempt: Callable[[], Awaitable[T]], *errors: type[ApiError]) -> T:
    deadline = monotonic() + RETRY_SECONDS
    while True:
        try:
            return await attempt()
        except errors:
            if monotonic() > deadline:
                raise
        await asyncio.sleep(POLL_SECONDS)


# Templates.


async def _store(federation: ApiClient, comparison: Comparison, template: Object) -> Object:
    async def update() -> Object:
        present = await federation.get(comparison.resource, comparison.ref.name, namespace=comparison.ref.namespace)
        version = {"resourceVersion": present["metadata"]["resourceVersion"]}
        return await federation.update(comparison.resource, {**template, "metadata": template["metadata"] | version})

    if comparison.template is not None:
        try:
            return await _retried(update, Conflict)
        except Invalid:  # an immutable field differs, because the object was recreated after the backup
            await _check_creatable(federation, comparison, template := _as_new(template))
            await _delete_template(federation, comparison, "Orphan")
    # A new CRD is not served immediately, and the previous template may still be terminating.
    transient = (NotFound,) if comparison.template is None else (AlreadyExists,)
    return await _retried(partial(federation.create, comparison.resource, template), *transient)


def _as_new(template: Object) -> Object:
    kept = ("name", "namespace", "labels", "annotations")
    return {**template, "metadata": {name: value for name, value in template["metadata"].items() if name in kept}}


async def _check_creatable(federation: ApiClient, comparison: Comparison, template: Object) -> None:
    """Raise Invalid if the template is invalid in itself, before its predecessor is deleted."""
    with contextlib.suppress(AlreadyExists):
        await federation.create(comparison.resource, template, params={"dryRun": "All"})


async def _delete_template(federation: ApiClient, comparison: Comparison, propagation: str) -> None:
    options = {
        "propagationPolicy": propagation,
        "preconditions": {"uid": (comparison.template or {})["metadata"]["uid"]},
    }
    with contextlib.suppress(NotFound):
        await federation.delete(
            comparison.resource, comparison.ref.name, namespace=comparison.ref.namespace, options=options
        )


# Copies and Placements.


async def _release(member: ApiClient, comparison: Comparison) -> None:
    with contextlib.suppress(NotFound):
        live = await member.get(comparison.resource, comparison.ref.name, namespace=comparison.ref.namespace)
        await member.patch(
            comparison.resource, comparison.ref.name, release_patch(live), namespace=comparison.ref.namespace
        )


async def _link(
    federation: ApiClient, surveyed: Survey, comparison: Comparison, template: Object, *, is_changed: bool
) -> None:
    """Make the copies those of the template, and make the Placement assign what runs."""
    metadata = template["metadata"]
    for name, live in comparison.copies.items():
        copy = copy_of(live)
        if copy.template_uid != metadata["uid"] or copy.template_generation > (metadata.get("generation") or 0):
            patch = relink_patch(copy.uid, metadata["uid"])
            await surveyed.held[name].patch(
                comparison.resource, comparison.ref.name, patch, namespace=comparison.ref.namespace
            )
    if is_changed or comparison.running != comparison.recorded:
        await _retried(
            lambda: _start_from_running(federation, comparison, template, is_changed=is_changed), NotFound, Conflict
        )


async def _start_from_running(
    federation: ApiClient, comparison: Comparison, template: Object, *, is_changed: bool
) -> None:
    """Rewrite the Placement. The placement controller then plans from it, and moves only what the policy requires."""
    resource, key = placement_resource(comparison.ref), placement_key(comparison.ref)
    placement = await federation.get(resource, key.name, namespace=key.namespace)
    spec, metadata = placement["spec"], template["metadata"]
    planned = spec["template"]
    if planned.get("uid") != metadata["uid"] or (planned.get("generation") or 0) < (metadata.get("generation") or 0):
        raise Conflict(
            f"{comparison.ref} has not been placed; check that the federation's controller manager is running"
        )
    held, now = comparison.surroundings.held, format_time(utc_now())
    evicting = [entry for entry in spec.get("evicting") or () if entry["name"] not in {*held, *comparison.running}]
    tombstones = [entry for entry in spec.get("tombstones") or () if entry["cluster"] not in held]
    # Since the survey, the controller may have assigned the object to a member that is not held.
    others = (
        clusters_of(placement)
        - {*held, *comparison.running}
        - clusters_of({"spec": {"evicting": evicting, "tombstones": tombstones}})
    )
    tombstones += [
        {"cluster": name, "uid": metadata["uid"], "why": NOT_SELECTED, "since": now} for name in sorted(others)
    ]
    lists = {
        "clusters": [comparison.running[name] for name in sorted(comparison.running)],
        "evicting": evicting,
        "tombstones": tombstones,
    }
    # The members already run the adopted revision, so there is nothing to roll out.
    dropped = {"where", "displaced", *lists, *(["rollout"] if is_changed else [])}
    wanted = {name: value for name, value in spec.items() if name not in dropped}
    await federation.update(
        resource, {**placement, "spec": wanted | {name: entries for name, entries in lists.items() if entries}}
    )


async def _end_hold(federation: ApiClient, surveyed: Survey) -> None:
    async def end(name: str) -> None:
        mark, cluster = await read_mark(surveyed.held[name]), await federation.get(CLUSTERS, name)
        await set_sequence(federation, cluster, max(mark.sequence if mark else 0, sequence_of(cluster)) + 1)

    await asyncio.sleep(SETTLE_SECONDS if surveyed.held else 0)
    for name in surveyed.held:
        await _retried(partial(end, name), Conflict)
