"""
The garbage collector: implements background, foreground and orphan deletion of dependents.

Watches the metadata of every discovered resource, including custom resources. An owner that is missing from the graph
is read from the API server before its dependents are deleted.
Source: kube-controller-manager, pkg/controller/garbagecollector.
"""

import asyncio
import contextlib
import dataclasses
import logging
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from cluster.api.resources import Resource
from cluster.client.controller import Requeue, run_workers
from cluster.client.discovery import preferred_resources, preferred_resources_of
from cluster.client.informer import Informer
from cluster.client.pacing import Pacer
from cluster.client.rest import ApiClient
from cluster.client.workqueue import WorkQueue
from cluster.controller_manager.context import Context
from cluster.controller_manager.garbage_collection.owner_graph import (
    FOREGROUND,
    ORPHAN,
    Node,
    OwnerGraph,
    OwnerRef,
    owners_of,
)
from cluster.machinery.memo import KIB, MIB, Memo
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Conflict, NotFound

log = logging.getLogger(__name__)

DISCOVERY_PERIOD = 30.0  # seconds
DISCOVERY_DELAY = 1.0
"""Seconds between a CRD or APIService change and rediscovery, so that related changes are batched."""
GROUP_LIMIT = 10
"""Up to this many changed API groups are rediscovered one by one, instead of with all other groups."""
SYNC_TIMEOUT = 30.0  # seconds
WORKERS = 20
IGNORED = frozenset({"events", "events.events.k8s.io"})
"""Events are numerous and have no owners or dependents."""
SERVING = frozenset({"customresourcedefinitions.apiextensions.k8s.io", "apiservices.apiregistration.k8s.io"})
"""Resources whose changes can add kinds."""


@dataclass(frozen=True, slots=True)
class OwnerStates:
    """An object's owners by state: `solid` owners exist, and `waiting` owners are in foreground deletion."""

    solid: tuple[OwnerRef, ...]
    gone: tuple[OwnerRef, ...]
    waiting: tuple[OwnerRef, ...]


class InvalidOwner(Exception):
    """A cluster-scoped object references a namespaced owner. The owner cannot be resolved, so the object is kept."""


def propagation(node: Node) -> str:
    """Return the propagation policy for deleting an object, according to its finalizers."""
    if ORPHAN in node.finalizers:
        return "Orphan"
    return "Foreground" if FOREGROUND in node.finalizers else "Background"


class GarbageCollector:
    def __init__(self, context: Context) -> None:
        self._client: ApiClient = context.client
        self._graph = OwnerGraph()
        self._queue: WorkQueue[str] = WorkQueue(
            namespace=lambda uid: node.key.namespace if (node := self._graph.get(uid)) else ""
        )
        self._shared = context.informers
        self._watched: dict[tuple[str, str, str], tuple[Informer, asyncio.Task[None] | None]] = {}
        self._kinds: dict[tuple[str, str], Resource] = {}
        self._former_kinds: Memo[tuple[str, str], Resource] = Memo("former_owner_kinds", 4 * MIB)
        """Kinds that are no longer served. The dependents of their last objects may still have to be collected."""
        self._absent: Memo[tuple[OwnerRef, str], None] = Memo("absent_owners", 512 * KIB)
        """Dangling owner references, each with its namespace ("" for cluster-scoped owners)."""
        self._events = context.events("garbage-collector-controller")
        self._kept: set[str] = set()
        """UIDs of objects with an owner whose kind is not served."""
        self._served = asyncio.Event()
        """Set when the served kinds may have changed."""
        self._changed_groups: set[str] = set()
        self._first_lists = Pacer()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            await self._sync_resources(tasks)
            await self._wait_synced()
            working = run_workers("garbage-collector", self._queue, self._collect, workers=WORKERS)
            tasks.create_task(working, name="garbage collector")
            loop = asyncio.get_running_loop()
            while True:
                due = loop.time() + DISCOVERY_PERIOD
                while 0 < len(groups := await self._wait_changed_groups(due)) <= GROUP_LIMIT and loop.time() < due:
                    await self._sync_resources(tasks, groups)
                await self._sync_resources(tasks)

    # --- discovery and watches ---

    async def _wait_synced(self) -> None:
        """Wait for the first lists. A resource that cannot be listed must not block collection of the others."""
        informers = [informer for informer, _ in self._watched.values()]
        try:
            async with asyncio.timeout(SYNC_TIMEOUT):
                for informer in informers:
                    await informer.wait_synced()
        except TimeoutError:
            late = ", ".join(informer.resource.qualified for informer in informers if not informer.has_synced)
            log.warning("collecting without the resources that could not be listed yet: %s", late)

    async def _wait_changed_groups(self, deadline: float) -> set[str]:
        """Return the API groups whose kinds may have changed, or none at the deadline."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                await self._served.wait()
        await asyncio.sleep(DISCOVERY_DELAY)
        self._served.clear()
        groups, self._changed_groups = self._changed_groups, set()
        return groups

    async def _sync_resources(self, tasks: asyncio.TaskGroup, groups: Collection[str] = ()) -> None:
        """Start and stop the watches of some API groups, or of all."""
        try:
            served, missing = await (
                preferred_resources_of(self._client, groups) if groups else preferred_resources(self._client)
            )
        except ApiError as error:
            log.warning("discovery failed, continuing garbage collection with the known resources: %s", error)
            return
        wanted = {
            (r.group, r.version, r.plural): r
            for r in served
            if {"list", "watch", "delete"} <= r.verbs and r.qualified not in IGNORED
        }
        self._update_kinds(wanted.values(), groups, missing)
        new = wanted.keys() - self._watched.keys()
        if new:
            for uid in self._kept:
                self._queue.add(uid)
            self._kept.clear()
        for key in [key for key in self._watched if (not groups or key[0] in groups) and key not in wanted]:
            if f"{key[0]}/{key[1]}" in missing:
                continue  # discovery failed for this group, which may still exist
            informer, task = self._watched.pop(key)
            if task is not None:
                task.cancel()
            for obj in informer.list():
                self._on_delete(obj)
        for key in new:
            shared = self._shared.existing(wanted[key])
            if shared is not None:  # reuse the shared informer
                self._connect(shared)
                self._watched[key] = (shared, None)
                continue
            informer = Informer(self._client, wanted[key], metadata_only=True)
            self._connect(informer)
            self._watched[key] = (
                informer,
                tasks.create_task(self._follow(informer), name=f"gc {wanted[key].qualified}"),
            )

    def _update_kinds(self, served: Iterable[Resource], groups: Collection[str], missing: Collection[str]) -> None:
        current = {(resource.api_version, resource.kind): resource for resource in served}
        for key, resource in list(self._kinds.items()):
            was_discovered = not groups or resource.group in groups
            if was_discovered and key not in current and f"{resource.group}/{resource.version}" not in missing:
                self._former_kinds.put(key, self._kinds.pop(key))
        self._kinds |= current

    async def _follow(self, informer: Informer) -> None:
        """Run an informer. The first lists take turns, so that they leave connections for the collector's requests."""
        async with asyncio.TaskGroup() as tasks, self._first_lists.turn():
            tasks.create_task(informer.run())
            await informer.wait_synced()

    def _connect(self, informer: Informer) -> None:
        resource = informer.resource

        def changed(obj: Object) -> None:
            before = self._graph.get(obj["metadata"]["uid"])
            node = self._graph.put(resource, obj)
            if node.waits_for_dependents or node.orphans_dependents or not self._graph.has_solid_owners(node):
                self._queue.add(node.uid)
            # A removed reference may unblock the former owner's foreground deletion.
            for owner in before.owners if before is not None else ():
                if owner not in node.owners:
                    self._enqueue_if_waiting(owner.uid)
            if node.waits_for_dependents:
                for dependent in self._graph.dependents(node.uid):
                    self._queue.add(dependent.uid)

        informer.add_handler(changed, lambda _, new: changed(new), self._on_delete)
        if resource.qualified in SERVING:
            informer.add_handler(self._note_group, lambda _, new: self._note_group(new), self._note_group)

    def _note_group(self, definition: Object) -> None:
        # A CRD is named PLURAL.GROUP, and an APIService VERSION.GROUP.
        self._changed_groups.add(definition["metadata"]["name"].partition(".")[2])
        self._served.set()

    def _on_delete(self, obj: Object) -> None:
        self._forget(obj["metadata"]["uid"])

    def _forget(self, uid: str) -> None:
        node = self._graph.get(uid)
        if node is not None:
            self._note_absent(node.reference, node.key.namespace)
        dependents, owners = self._graph.remove(uid)
        for dependent in dependents:
            self._queue.add(dependent)
        for owner in owners:
            self._enqueue_if_waiting(owner)

    def _enqueue_if_waiting(self, uid: str) -> None:
        node = self._graph.get(uid)
        if node is not None and node.waits_for_dependents:
            self._queue.add(uid)

    def _note_absent(self, owner: OwnerRef, namespace: str) -> None:
        self._absent.put((dataclasses.replace(owner, blocks=False), namespace), None)

    # --- deciding ------------------------------------------------------------------------------------------

    async def _collect(self, uid: str) -> Requeue | None:
        node = self._graph.get(uid)
        if node is None:
            return None
        if node.orphans_dependents:
            await self._orphan_dependents(node)
            return None
        if node.waits_for_dependents:
            return await self._finish_foreground(node)
        if node.being_deleted or self._graph.has_solid_owners(node):
            return None
        latest = await self._latest(node)
        if latest is None:
            self._forget(uid)
            return None
        node = self._graph.put(node.resource, latest)
        try:
            states = await self._classify_owners(node)
        except InvalidOwner as error:
            log.info("%s %s is kept: %s", node.resource.qualified, node.key, error)
            self._report_invalid_owner(node, str(error))
            return None
        if states.solid:
            if states.gone or states.waiting:
                await self._drop_owners(node, {o.uid for o in (*states.gone, *states.waiting)})
            return None
        dependents = self._graph.dependents(uid)
        if states.waiting and dependents:
            if any(dependent.waits_for_dependents for dependent in dependents):
                latest = await self._unblock_owners(node, latest)  # break a possible ownership cycle
            await self._delete(node, latest, "Foreground")  # the waiting owner must also wait for these dependents
        elif states.waiting or states.gone:
            await self._delete(node, latest, propagation(node))
        return None

    async def _classify_owners(self, node: Node) -> OwnerStates:
        solid, gone, waiting = [], [], []
        for owner in node.owners:
            state = await self._state_of(owner, node)
            if state is None:
                gone.append(owner)
            elif state:
                waiting.append(owner)
            else:
                solid.append(owner)
        return OwnerStates(tuple(solid), tuple(gone), tuple(waiting))

    async def _state_of(self, owner: OwnerRef, dependent: Node) -> bool | None:
        """Return None if the owner is deleted, else whether it is waiting for dependents. Raises InvalidOwner."""
        known = self._graph.get(owner.uid)
        if known is not None and known.matches_reference(owner, dependent.key.namespace):
            return known.waits_for_dependents
        plain = dataclasses.replace(owner, blocks=False)
        if (plain, "") in self._absent or (plain, dependent.key.namespace) in self._absent:
            return None
        resource = self._kinds.get((owner.api_version, owner.kind)) or await self._find_owner_resource(owner)
        if resource is None:
            self._kept.add(dependent.uid)
            raise NotFound(
                f"{dependent.resource.qualified} {dependent.key} is owned by a {owner.api_version} {owner.kind} "
                f"{owner.name}, whose kind is not served; keeping the object"
            )
        if resource.namespaced and not dependent.key.namespace:
            raise InvalidOwner(
                f"ownerRef [{owner.api_version}/{owner.kind}, name: {owner.name}, uid: {owner.uid}] is namespaced, "
                "and cannot own a cluster-scoped object"
            )
        namespace = dependent.key.namespace if resource.namespaced else ""
        try:
            live = await self._client.get(resource, owner.name, namespace=namespace)
        except NotFound:
            self._note_absent(owner, namespace)
            if known is not None and known.key.namespace not in ("", dependent.key.namespace):
                detail = f"does not exist in namespace {namespace!r}; cross-namespace owner references are not allowed"
                self._report_invalid_owner(
                    dependent, f"{owner.api_version}/{owner.kind} {owner.name} ({owner.uid}) {detail}"
                )
            return None
        if live["metadata"]["uid"] != owner.uid:
            self._note_absent(owner, namespace)
            return None
        being_deleted = bool(live["metadata"].get("deletionTimestamp"))
        return being_deleted and FOREGROUND in (live["metadata"].get("finalizers") or ())

    def _report_invalid_owner(self, node: Node, message: str) -> None:
        involved = {
            "apiVersion": node.resource.api_version,
            "kind": node.resource.kind,
            "metadata": {"namespace": node.key.namespace, "name": node.key.name, "uid": node.uid},
        }
        self._events.record(involved, "Warning", "OwnerRefInvalidNamespace", message)

    async def _find_owner_resource(self, owner: OwnerRef) -> Resource | None:
        """Find the owner's resource when the reference uses a non-preferred version or a kind that was removed."""
        group = owner.api_version.rpartition("/")[0]
        for (api_version, kind), resource in self._kinds.items():
            if kind == owner.kind and api_version.rpartition("/")[0] == group:
                return resource
        return self._former_kinds.get((owner.api_version, owner.kind))

    async def _latest(self, node: Node) -> Object | None:
        try:
            live = await self._client.get(node.resource, node.key.name, namespace=node.key.namespace)
        except NotFound:
            return None
        return live if live["metadata"]["uid"] == node.uid else None

    # --- acting --------------------------------------------------------------------------------------------

    async def _delete(self, node: Node, classified: Object, policy: str) -> None:
        """Delete the object, unless its owners changed since it was classified; then raise Conflict to retry."""
        preconditions = {"uid": node.uid, "resourceVersion": classified["metadata"]["resourceVersion"]}
        try:
            try:
                await self._delete_if(node, preconditions, policy)
            except Conflict:
                live = await self._latest(node)
                if live is not None and owners_of(live) != owners_of(classified):
                    raise
                # The owners are unchanged. A frequently updated object must still be collected.
                await self._delete_if(node, {"uid": node.uid}, policy)
        except NotFound:
            self._forget(node.uid)
            return
        log.info("collected %s %s (%s)", node.resource.qualified, node.key, policy)

    async def _delete_if(self, node: Node, preconditions: Mapping[str, str], policy: str) -> None:
        options = {"preconditions": preconditions, "propagationPolicy": policy}
        await self._client.delete(node.resource, node.key.name, namespace=node.key.namespace, options=options)

    async def _unblock_owners(self, node: Node, latest: Object) -> Object:
        """Clear blockOwnerDeletion on all of the object's owner references."""
        owners = [{**o, "blockOwnerDeletion": False} for o in latest["metadata"].get("ownerReferences") or ()]
        patch = {
            "metadata": {
                "uid": node.uid,
                "resourceVersion": latest["metadata"]["resourceVersion"],
                "ownerReferences": owners,
            }
        }
        return await self._client.patch(node.resource, node.key.name, patch, namespace=node.key.namespace)

    async def _drop_owners(self, node: Node, uids: set[str]) -> None:
        """Remove the given owner references from an object."""
        live = await self._latest(node)
        if live is None:
            return
        kept = [o for o in live["metadata"].get("ownerReferences") or () if o["uid"] not in uids]
        patch = {
            "metadata": {
                "uid": node.uid,
                "resourceVersion": live["metadata"]["resourceVersion"],
                "ownerReferences": kept,
            }
        }
        await self._client.patch(node.resource, node.key.name, patch, namespace=node.key.namespace)

    async def _orphan_dependents(self, node: Node) -> None:
        for dependent in self._graph.dependents(node.uid):
            await self._drop_owners(dependent, {node.uid})
        await self._remove_finalizer(node, ORPHAN)

    async def _finish_foreground(self, node: Node) -> Requeue | None:
        """Remove the foreground finalizer once no blocking dependent is left."""
        blocking = [
            d
            for d in self._graph.dependents(node.uid)
            if node.key.namespace in ("", d.key.namespace) and any(o.uid == node.uid and o.blocks for o in d.owners)
        ]
        if blocking:
            for dependent in blocking:
                if not dependent.being_deleted:
                    self._queue.add(dependent.uid)
            return None
        for dependent in self._graph.dependents(node.uid):
            self._queue.add(dependent.uid)
        await self._remove_finalizer(node, FOREGROUND)
        return None

    async def _remove_finalizer(self, node: Node, finalizer: str) -> None:
        live = await self._latest(node)
        if live is None:
            return
        kept = [f for f in live["metadata"].get("finalizers") or () if f != finalizer]
        patch = {
            "metadata": {
                "uid": node.uid,
                "resourceVersion": live["metadata"]["resourceVersion"],
                "finalizers": kept,
            }
        }
        await self._client.patch(node.resource, node.key.name, patch, namespace=node.key.namespace)
