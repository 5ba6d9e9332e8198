"""
Handles deleted templates: turns their copies into tombstones, and deletes the Placement with the last one.

A template counts as deleted only if both the cache and a live GET miss it. The `orphan` and `foregroundDeletion`
finalizers are processed here, because they also apply to the copies in the members. So are those in the manifest of a
custom resource, because its operator runs in the members and never sees the template.
"""

import datetime as dt
import logging
from collections.abc import Callable
from enum import Enum

from msgspec.structs import replace

from cluster.api.resources import SECRETS, Resource
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.carrying.table import is_custom
from cluster.data.applications.writers import declared_finalizers
from cluster.data.deletions.entries import secret_name
from cluster.data.kinds import KEYED_KINDS
from cluster.machinery.objects import Object, key_of, labels_of
from cluster.machinery.status_errors import NotFound, ServiceUnavailable
from cluster.machinery.timestamps import format_time, parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.owners import owners_of
from federation.api.refs import Ref, outliving_key, placement_key, ref_of
from federation.caches.fleet import Fleet
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Templates
from federation.controllers.placement.decide import (
    TransitionInput,
    is_live_namespace,
    merge_tombstones,
    pending_tombstones,
    tombstone_all,
)
from federation.controllers.placement.rollouts.held_dependencies import HeldDependencies
from federation.membership.retention.kept_objects import KEEPS_VOLUMES
from federation.placement.not_propagated import is_propagated
from federation.placement.record import (
    BACKGROUND,
    DELETED,
    FOREGROUND,
    IN_USE,
    MISSING,
    NOT_SELECTED,
    ORPHAN,
    Evicting,
    Record,
    record_of,
)

log = logging.getLogger(__name__)

ORPHAN_FINALIZER, FOREGROUND_FINALIZER = "orphan", "foregroundDeletion"
RECHECK_SECONDS = 1.0  # seconds between checks while the cache lags behind a live GET
IN_USE_SECONDS = 10.0  # seconds between checks of whether a deleted object is still needed
NAMESPACE_WAIT_SECONDS = 5.0
"""Seconds that a terminating namespace waits for reachable members before its tombstones are moved."""


class TemplateState(Enum):
    """The result of a live read of a template."""

    GONE = "gone"
    NOT_PROPAGATED = "left alone"
    """The object exists but is labelled as local."""
    EXISTS = "there"
    """The object exists, and the cache will catch up soon."""


def _may_have_data(ref: Ref) -> bool:
    """Return whether a member may have more than the template: claims, or the keys that a program has written."""
    return ref.kind in ("Namespace", "PersistentVolumeClaim", "StatefulSet", *KEYED_KINDS) or "." in ref.group


class Tombstones:
    def __init__(
        self,
        client: ApiClient,
        templates: Templates,
        store: PlacementStore,
        fleet: Fleet,
        held: HeldDependencies,
        clock: Callable[[], dt.datetime],
    ) -> None:
        self._client, self._templates, self._store, self._fleet, self._clock = client, templates, store, fleet, clock
        self._held = held
        self.observed_deletions: set[Ref] = set()
        """Templates whose deletion was observed, kept until their Placement records it."""

    def namespace_of(self, ref: Ref) -> Object | None:
        return self._templates.get(Ref("", "Namespace", "", ref.namespace)) if ref.namespace else None

    def is_namespace_terminating(self, ref: Ref) -> bool:
        """Return whether the object's namespace is terminating."""
        namespace = self.namespace_of(ref)
        return namespace is not None and bool(namespace["metadata"].get("deletionTimestamp"))

    # Deleted templates.

    async def gone(self, ref: Ref) -> tuple[Record | None, float | None]:
        """
        Advance the Placement of an object that is no longer a template.

        Return the resulting record (None if deleted) and the seconds until the next check.
        """
        stored, moved = self._store.get(ref), self._store.outliving(ref)
        if stored is None:
            return (await self._prune(moved), None) if moved is not None else (None, None)
        before = record_of(stored)
        after = before
        if before.clusters or before.evicting or is_live_namespace(before):
            live = await self._read_live(ref, before)
            if live is TemplateState.EXISTS:
                return before, RECHECK_SECONDS
            why = NOT_SELECTED if live is TemplateState.NOT_PROPAGATED else self._deletion_reason(ref)
            after = await self._while_in_use(ref, before) or await self._tombstoned(ref, before, why)
        record = await self._store_or_delete(stored, before, after, keeps=self._has_retained_claims(ref, after))
        if record is not None and record.tombstones and self.is_namespace_terminating(ref):
            return await self._move(ref, stored, record)
        return record, IN_USE_SECONDS if after.evicting else None

    def _has_retained_claims(self, ref: Ref, record: Record) -> bool:
        """Return whether the Placement must stay, so that a StatefulSet that is created again finds its claims."""
        has_namespace = ref.namespace == "default" or self.namespace_of(ref) is not None
        if record.volumes is None or not has_namespace or self.is_namespace_terminating(ref):
            return False
        return record.volumes.is_retained and any(home.cluster in self._fleet.members for home in record.volumes.homes)

    async def _tombstoned(self, ref: Ref, before: Record, why: str, propagation: str = BACKGROUND) -> Record:
        """The API server records a deletion that can be undone before it deletes, so a live read finds that."""
        is_kept = False
        if why == DELETED and (before.clusters or before.evicting) and _may_have_data(ref):
            entry = await get_or_none(self._client, SECRETS, secret_name(before.uid), SYSTEM_NAMESPACE)
            is_kept = entry is not None and KEEPS_VOLUMES in labels_of(entry)
        return tombstone_all(before, why, self._clock(), propagation, is_kept=is_kept, members=self._fleet.members)

    async def _while_in_use(self, ref: Ref, before: Record) -> Record | None:
        """Return the Placement with all copies left as they are, if an earlier revision of a workload needs them."""
        is_held = any(eviction.reason == IN_USE for eviction in before.evicting)
        user = None if self.is_namespace_terminating(ref) else await self._held.user_of(ref, is_held=is_held)
        if user is None:
            return None
        since = {eviction.cluster: eviction.since for eviction in before.evicting}
        holders = {*since, *(assignment.cluster for assignment in before.clusters)} & self._fleet.members.keys()
        now, title = format_time(self._clock()), f"{user.kind} {user.name}"
        kept = (Evicting(name, None, since.get(name, now), IN_USE, used_by=title) for name in sorted(holders))
        return replace(before, clusters=(), evicting=tuple(kept), passed_over=(), rollout=None)

    def _deletion_reason(self, ref: Ref) -> str:
        return DELETED if ref in self.observed_deletions or self.is_namespace_terminating(ref) else MISSING

    async def _read_live(self, ref: Ref, before: Record) -> TemplateState:
        """Read the template from the API server. Raises ApiError if its existence cannot be determined."""
        resource = self._templates.resource_of(ref) or await self._find_kind(ref)
        if resource is None:
            return TemplateState.GONE  # the kind was removed with all its objects
        try:
            live = await self._client.get(resource, ref.name, namespace=ref.namespace)
        except NotFound:
            return TemplateState.GONE
        live = {**live, "apiVersion": resource.api_version, "kind": resource.kind}
        namespace = self.namespace_of(ref)
        if not is_propagated(live) or (ref.namespace not in ("", "default") and namespace is None):
            return TemplateState.NOT_PROPAGATED
        return TemplateState.GONE if live["metadata"]["uid"] != before.uid else TemplateState.EXISTS

    async def _find_kind(self, ref: Ref) -> Resource | None:
        served, missing = await preferred_resources(self._client)
        if any(group_version.rpartition("/")[0] == ref.group for group_version in missing):
            raise ServiceUnavailable(f"cannot determine whether {ref} exists: its API group is unavailable")
        return next((resource for resource in served if (resource.group, resource.kind) == (ref.group, ref.kind)), None)

    async def _store_or_delete(
        self, stored: Object, before: Record, after: Record, *, keeps: bool = False
    ) -> Record | None:
        """Store the Placement without completed tombstones, or delete it if nothing remains."""
        inputs = TransitionInput(now=self._clock(), members=self._fleet.members, reports=self._store.reports(stored))
        after = replace(after, tombstones=pending_tombstones(after, inputs))
        if after.empty and not keeps:
            await self._store.delete(stored)
            return None
        if after != before:
            await self._store.write(key_of(stored), stored, after)
        return after

    # Terminating namespaces.

    async def _move(self, ref: Ref, stored: Object, record: Record) -> tuple[Record | None, float | None]:
        """Move tombstones that block a namespace's deletion to a ClusterPlacement."""
        now = self._clock()
        waited = min((now - parse_time(tombstone.since)).total_seconds() for tombstone in record.tombstones)
        answering = any(self._is_ready(tombstone.cluster) for tombstone in record.tombstones)
        if answering and waited < NAMESPACE_WAIT_SECONDS:
            return record, NAMESPACE_WAIT_SECONDS - waited
        moved = self._store.outliving(ref)
        known = record_of(moved).tombstones if moved is not None else ()
        outliving = replace(record, tombstones=merge_tombstones(known, record.tombstones))
        if moved is None or record_of(moved) != outliving:
            await self._store.write(outliving_key(ref), moved, outliving)
        newest = self._store.get(ref)
        if newest is not None:
            await self._store.delete(newest)
        return outliving, None

    def _is_ready(self, cluster: str) -> bool:
        member = self._fleet.members.get(cluster)
        return member is not None and member.ready

    async def _prune(self, moved: Object) -> Record | None:
        record = record_of(moved)
        return await self._store_or_delete(moved, record, record)

    # Terminating templates.

    async def deleting(self, ref: Ref, template: Object) -> tuple[Record | None, float | None]:
        """Process the finalizers that no controller of the federation removes. With only others, nothing changes."""
        finalizers = template["metadata"].get("finalizers") or ()
        stored = self._store.get(ref)
        if ORPHAN_FINALIZER in finalizers:
            record = await self._finalize_deletion(ref, stored, ORPHAN)
            await self._release_dependents(ref, template["metadata"]["uid"])
            await self._remove_finalizers(ref, template, ORPHAN_FINALIZER)
            return record, None
        if FOREGROUND_FINALIZER in finalizers:
            record = await self._finalize_deletion(ref, stored, FOREGROUND)
            if record is None or not any(self._reachable(tombstone.cluster) for tombstone in record.tombstones):
                await self._remove_finalizers(ref, template, FOREGROUND_FINALIZER)
            return record, None
        if is_custom(template) and (resource := self._templates.resource_of(ref)) is not None:
            live = await get_or_none(self._client, resource, ref.name, ref.namespace)  # with its field managers
            if live is not None and live["metadata"].get("deletionTimestamp") and (own := declared_finalizers(live)):
                await self._remove_finalizers(ref, live, *own)
        return (record_of(stored) if stored is not None else None), None

    async def _release_dependents(self, owner: Ref, uid: str) -> None:
        """Remove an owner from the ownerReferences of its dependents, so that they are not garbage collected."""
        for dependent in list(self._templates.list(owner.namespace)):
            kept = [reference for reference in owners_of(dependent) if reference["uid"] != uid]
            if len(kept) == len(owners_of(dependent)):
                continue
            ref = ref_of(dependent)
            if (resource := self._templates.resource_of(ref)) is not None:
                change = {"ownerReferences": kept, "resourceVersion": dependent["metadata"]["resourceVersion"]}
                await self._client.patch(resource, ref.name, {"metadata": change}, namespace=ref.namespace)

    async def _finalize_deletion(self, ref: Ref, stored: Object | None, propagation: str) -> Record | None:
        if stored is None:
            return None
        before = record_of(stored)
        kept = await self._while_in_use(ref, before) if propagation != ORPHAN else None
        after = kept or await self._tombstoned(ref, before, DELETED, propagation)
        inputs = TransitionInput(now=self._clock(), members=self._fleet.members, reports=self._store.reports(stored))
        after = replace(after, tombstones=pending_tombstones(after, inputs))
        if after != before:
            await self._store.write(placement_key(ref), stored, after)
        return after

    def _reachable(self, cluster: str) -> bool:
        member = self._fleet.members.get(cluster)
        return member is not None and member.reachable

    async def _remove_finalizers(self, ref: Ref, template: Object, *finalizers: str) -> None:
        """Remove finalizers. Removing the last one deletes the template."""
        resource = self._templates.resource_of(ref)
        if resource is None:
            return
        metadata = template["metadata"]
        left = [entry for entry in metadata.get("finalizers") or () if entry not in finalizers]
        change = {"metadata": {"finalizers": left, "resourceVersion": metadata["resourceVersion"]}}
        try:
            await self._client.patch(resource, ref.name, change, namespace=ref.namespace)
        except NotFound:
            log.debug("%s was already deleted", ref)
