"""
The federation objects that syncs read: templates, Placements, override policies and Clusters.

Shared by all syncs in a process. Each change is read once and dispatched to the affected syncs.
"""

import asyncio
import math
from collections.abc import Iterator
from typing import Protocol

from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Key, Object
from federation.api.refs import Ref, outliving_key, placement_key, ref_of_template
from federation.api.resources import (
    CLUSTER_OVERRIDE_POLICIES,
    CLUSTER_PLACEMENTS,
    OVERRIDE_POLICIES,
    PLACEMENTS,
)
from federation.caches.templates import MAX_BACKOFF, Change, Templates
from federation.placement.assignments import clusters_of, references_cluster
from federation.placement.policies import OverridePolicy, override_policy_of, overrides_for
from federation.placement.workloads import BACKUP_SCHEDULE

PRIORITY_SECONDS = 5.0
"""Seconds for which an object that a user changed has priority, including resulting Placement changes."""
SYNCS_PER_ITERATION = 32


class Listener(Protocol):
    """The callbacks of a sync. They must not block."""

    def changed(self, ref: Ref, *, urgent: bool) -> None:
        """Enqueue one object, with priority if a user is waiting for it."""

    def member_changed(self) -> None:
        """Handle a change to the Cluster object."""

    def store_listed(self) -> None:
        """Handle a change that a list found instead of a watch, as all changes of a restored store are."""

    def everything_changed(self) -> None:
        """Enqueue every object at low priority."""


class Sources:
    """The informers that syncs read from. They may be shared with other controllers, and the caller runs them."""

    def __init__(
        self,
        templates: Templates,
        placements: Informer,
        cluster_placements: Informer,
        clusters: Informer,
        overrides: Informer,
        cluster_overrides: Informer,
    ) -> None:
        self.templates = templates
        self.placements, self.cluster_placements = placements, cluster_placements
        self.clusters = clusters
        self._overrides = (overrides, cluster_overrides)
        self._listeners: dict[str, Listener] = {}
        self._policies: list[OverridePolicy] | None = None
        self._outliving: set[Ref] = set()
        """Namespaced objects with tombstones in a ClusterPlacement. There are few, and the lookup is frequent."""
        self._edited: dict[Ref, float] = {}
        """Times of recent user changes, oldest first."""
        self._turns = asyncio.Semaphore(SYNCS_PER_ITERATION)
        templates.listen(self._template_changed)
        for informer in (placements, cluster_placements):
            informer.add_handler(self._placement_added, self._placement_changed, self._placement_gone)
        for informer in self._overrides:
            informer.add_handler(
                self._override_changed, lambda _, new: self._override_changed(new), self._override_changed
            )
        clusters.add_handler(self._cluster_changed, lambda _, new: self._cluster_changed(new))

    async def wait_synced(self) -> None:
        await self.templates.wait_synced()
        for informer in (self.placements, self.cluster_placements, self.clusters, *self._overrides):
            await informer.wait_synced()

    def listen(self, cluster: str, listener: Listener) -> None:
        self._listeners[cluster] = listener

    def forget(self, cluster: str) -> None:
        self._listeners.pop(cluster, None)

    async def wait_turn(self) -> None:
        """
        Limit how many objects all syncs together start in one iteration of the event loop.

        Otherwise an iteration takes seconds with 100 members, and their probes time out. A turn does not include any
        request, so a slow member delays no other.
        """
        async with self._turns:
            await asyncio.sleep(0)

    # Reading.

    def template(self, ref: Ref) -> Object | None:
        return self.templates.get(ref)

    def schedules_in(self, namespace: str) -> Iterator[Object]:
        return self.templates.list_kind(*BACKUP_SCHEDULE, namespace)

    def snapshot(self, ref: Ref, name: str) -> Object | None:
        """Return the snapshot of an earlier revision of a ConfigMap or Secret."""
        return self.templates.stored(ref._replace(name=name))

    def is_recently_edited(self, ref: Ref) -> bool:
        """Return whether a user changed the object within the last few seconds."""
        return monotonic() - self._edited.get(ref, -math.inf) <= PRIORITY_SECONDS

    def resource(self, ref: Ref) -> Resource | None:
        """Return the resource in the version that the federation reads."""
        return self.templates.resource_of(ref)

    def placements_of(self, ref: Ref) -> list[Object]:
        """Return the object's Placements, starting with tombstones that outlived their namespace."""
        placements = []
        if ref in self._outliving:
            placements.append(self.cluster_placements.get(outliving_key(ref)))
        placements.append((self.placements if ref.namespace else self.cluster_placements).get(placement_key(ref)))
        return [placement for placement in placements if placement is not None]

    def placement(self, home: Key) -> Object | None:
        return (self.placements if home.namespace else self.cluster_placements).get(home)

    def refs_for(self, cluster: str) -> Iterator[Ref]:
        """Yield every object whose Placement references the cluster."""
        for informer in (self.cluster_placements, self.placements):
            for placement in informer.list():
                if references_cluster(placement, cluster):
                    yield ref_of_template(placement)

    def overrides_for(self, template: Object) -> tuple[OverridePolicy, ...]:
        if self._policies is None:
            self._policies = [override_policy_of(obj) for informer in self._overrides for obj in informer.list()]
        return overrides_for(template, self._policies) if self._policies else ()

    def cluster(self, name: str) -> Object | None:
        return self.clusters.get(Key("", name))

    # Event dispatch.

    def _template_changed(self, ref: Ref, change: Change) -> None:
        urgent = change in (Change.CHANGED, Change.DELETED)
        if urgent:
            self._note_edit(ref)
        self._note_list(listed=not urgent)
        for placement in self.placements_of(ref):
            self._notify(ref, clusters_of(placement), urgent=urgent)

    def _note_list(self, *, listed: bool = False) -> None:
        if listed or any(
            informer.catching_up for informer in (self.placements, self.cluster_placements, *self._overrides)
        ):
            for listener in self._listeners.values():
                listener.store_listed()

    def _note_edit(self, ref: Ref) -> None:
        now = monotonic()
        self._edited.pop(ref, None)
        self._edited[ref] = now
        while now - self._edited[oldest := next(iter(self._edited))] > PRIORITY_SECONDS:
            del self._edited[oldest]

    def _placement_added(self, placement: Object) -> None:
        ref = ref_of_template(placement)
        if ref.namespace and not placement["metadata"].get("namespace"):
            self._outliving.add(ref)
        informer = self.placements if placement["metadata"].get("namespace") else self.cluster_placements
        self._notify(ref, clusters_of(placement), urgent=not informer.catching_up)

    def _placement_changed(self, old: Object, new: Object) -> None:
        if old["metadata"]["uid"] == new["metadata"]["uid"] and json_equal(old["spec"], new["spec"]):
            return
        ref = ref_of_template(new)
        # A joining member changes thousands of Placements. A user's edit must not queue behind them.
        self._notify(ref, clusters_of(old) | clusters_of(new), urgent=self.is_recently_edited(ref))

    def _placement_gone(self, placement: Object) -> None:
        ref = ref_of_template(placement)
        if not placement["metadata"].get("namespace"):
            self._outliving.discard(ref)
        self._notify(ref, clusters_of(placement), urgent=True)

    def _notify(self, ref: Ref, clusters: set[str], *, urgent: bool) -> None:
        self._note_list()
        for cluster in clusters:
            listener = self._listeners.get(cluster)
            if listener is not None:
                listener.changed(ref, urgent=urgent)

    def _override_changed(self, _policy: Object) -> None:
        self._policies = None
        self._note_list()
        for listener in self._listeners.values():
            listener.everything_changed()

    def _cluster_changed(self, cluster: Object) -> None:
        listener = self._listeners.get(cluster["metadata"]["name"])
        if listener is not None:
            listener.member_changed()


def informers(client: ApiClient) -> dict[str, Informer]:
    """Create the informers that `Sources` needs in addition to templates and Clusters, keyed by argument name."""
    return {
        "placements": Informer(client, PLACEMENTS, last_backoff=MAX_BACKOFF),
        "cluster_placements": Informer(client, CLUSTER_PLACEMENTS, last_backoff=MAX_BACKOFF),
        "overrides": Informer(client, OVERRIDE_POLICIES, last_backoff=MAX_BACKOFF),
        "cluster_overrides": Informer(client, CLUSTER_OVERRIDE_POLICIES, last_backoff=MAX_BACKOFF),
    }
