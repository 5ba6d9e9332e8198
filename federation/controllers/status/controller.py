"""
Aggregates the member reports in each Placement into the template's own status.

This makes `kubectl rollout status`, `kubectl wait` and `helm --wait` work as they do on a single cluster. The
aggregation logic is in federation.placement.status.aggregate.
"""

import asyncio
from collections.abc import Callable, Collection

from cluster.client.controller import run_workers
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from federation.api.refs import Ref, placement_key, ref_of, ref_of_template
from federation.caches.kind_rule_index import KindRuleIndex
from federation.caches.templates import Change, Templates
from federation.controllers.priority_queue import PriorityQueue
from federation.membership.health import UNREACHABLE
from federation.placement.assignments import references_cluster
from federation.placement.status.aggregate import SUMMED, Reported, aggregate
from federation.placement.status.extra_replicas import without_extra_replicas
from federation.placement.status.rollout_progress import outdated_clusters, with_progress, without_updated_pods

WORKERS = 8
CACHE_LAG_SECONDS = 2.0  # seconds after which the cache is expected to include a status write
APPLIED = "Applied"


class StatusController:
    """Writes aggregated template statuses. The caller runs the informers."""

    def __init__(
        self,
        client: ApiClient,
        templates: Templates,
        placements: Informer,
        cluster_placements: Informer,
        clusters: Informer,
        rules: KindRuleIndex,
    ) -> None:
        self._client, self._templates, self._clusters, self._rules = client, templates, clusters, rules
        self._lost: set[str] = set()
        """Unreachable clusters."""
        self._placements, self._cluster_placements = placements, cluster_placements
        self._queue: PriorityQueue[Ref] = PriorityQueue(base_backoff=0.1, max_backoff=30.0)
        self._newest: dict[Ref, Object] = {}
        """Response to the last write, kept until the cache catches up."""
        self._without_status: set[tuple[str, str]] = set()
        """Kinds without a status subresource."""

        self._listeners: list[Callable[[Ref], None]] = []

    def listen(self, listener: Callable[[Ref], None]) -> None:
        """Register a callback for each status write."""
        self._listeners.append(listener)

    async def run(self) -> None:
        """Run until cancelled."""
        await self._templates.wait_synced()
        for informer in (self._placements, self._cluster_placements):
            await informer.wait_synced()
            informer.add_handler(self._on_placement_change, self._placement_changed)
        await self._clusters.wait_synced()
        self._clusters.add_handler(
            self._cluster_changed, lambda _, new: self._cluster_changed(new), self._on_cluster_delete
        )
        await self._rules.wait_synced()
        self._rules.listen(self._rule_changed)
        self._templates.listen(self._template_changed)
        await run_workers("template-status", self._queue, self._reconcile, workers=WORKERS)

    def _on_placement_change(self, placement: Object) -> None:
        self._queue.add(ref_of_template(placement))

    def _placement_changed(self, old: Object, new: Object) -> None:
        if not json_equal(_member_entries(old), _member_entries(new)) or old["spec"] != new["spec"]:
            self._queue.add(ref_of_template(new))

    def _cluster_changed(self, cluster: Object) -> None:
        """Reaggregate immediately when a cluster becomes unreachable or recovers, to drop or restore its Pods."""
        name = cluster["metadata"]["name"]
        if _is_lost(cluster) == (name in self._lost):
            return
        (self._lost.discard if name in self._lost else self._lost.add)(name)
        for placement in (*self._placements.list(), *self._cluster_placements.list()):
            ref = ref_of_template(placement)
            counts = (ref.group, ref.kind) in SUMMED or self._rules.of(ref.group, ref.kind).summed
            if counts and references_cluster(placement, name):
                self._queue.add(ref)

    def _on_cluster_delete(self, cluster: Object) -> None:
        self._lost.discard(cluster["metadata"]["name"])

    def _rule_changed(self, kind: tuple[str, str]) -> None:
        for template in self._templates.list_kind(*kind):
            self._queue.add(ref_of(template))

    def _template_changed(self, ref: Ref, change: Change) -> None:
        if change in (Change.DELETED, Change.MISSING):
            self._newest.pop(ref, None)
        elif change is Change.CHANGED:
            self._without_status.discard((ref.group, ref.kind))  # the CRD may have gained a status subresource
            self._queue.add(ref)

    async def _reconcile(self, ref: Ref) -> None:
        placement = (self._placements if ref.namespace else self._cluster_placements).get(placement_key(ref))
        template, resource = self.template(ref), self._templates.resource_of(ref)
        if placement is None or template is None or resource is None or (ref.group, ref.kind) in self._without_status:
            return
        if placement["spec"]["template"].get("uid") != template["metadata"]["uid"]:
            return  # not planned yet
        status = aggregate(template, reports_of(placement, template, self._lost), self._rules.of(ref.group, ref.kind))
        if status is None:
            return
        status = with_progress(template, placement, status)
        patch = changes(template.get("status") or {}, without_extra_replicas(template, placement, status))
        if not patch:
            return
        body = {"metadata": {"uid": template["metadata"]["uid"]}, "status": patch}
        try:
            response = await self._client.patch(
                resource, ref.name, body, namespace=ref.namespace, subresource="status", patch_type="merge"
            )
        except NotFound:
            if self.template(ref) is not None:
                self._without_status.add((ref.group, ref.kind))
            return
        self._newest[ref] = response
        for listener in self._listeners:
            listener(ref)
        asyncio.get_running_loop().call_later(CACHE_LAG_SECONDS, self.template, ref)

    def template(self, ref: Ref) -> Object | None:
        """Return the template, including the controller's last write if the cache does not have it yet."""
        read, newest = self._templates.get(ref), self._newest.get(ref)
        if read is None or newest is None or read["metadata"]["uid"] != newest["metadata"]["uid"]:
            self._newest.pop(ref, None)
            return read
        if _version(read) >= _version(newest):
            del self._newest[ref]
            return read
        return newest


def reports_of(placement: Object, template: Object, lost: Collection[str] = ()) -> list[Reported]:
    """Return the reports of all assigned and evicting clusters. `lost` names the unreachable ones."""
    entries = {item["name"]: item for item in (placement.get("status") or {}).get("clusters") or ()}
    metadata = template["metadata"]
    reports, outdated = [], outdated_clusters(placement)
    spec = placement["spec"]
    planned = [(item["name"], False) for item in spec.get("clusters") or ()]
    for name, staying in (*planned, *((item["name"], True) for item in spec.get("evicting") or ())):
        entry = entries.get(name, {})
        same_uid = entry.get("uid", "") == metadata["uid"]
        current = same_uid and entry.get("state") == APPLIED and entry.get("observed") == metadata.get("generation")
        status = entry.get("status") if same_uid else None
        if name in outdated:
            status = without_updated_pods(status)
            # A suspended cluster observes nothing. Its old Pods show that the rollout is unfinished.
            suspended = spec.get("suspended") or name in (spec.get("suspendedIn") or ())
            current = current or bool(suspended and spec["template"].get("generation") == metadata.get("generation"))
        reports.append(Reported(name, status, entry.get("generation") or 0, current, staying, name in lost))
    return reports


def _is_lost(cluster: Object) -> bool:
    """Return whether the cluster is unreachable. No cluster is while the federation is isolated."""
    status = cluster.get("status") or {}
    isolated = any(
        condition["type"] == "Isolated" and condition["status"] == "True"
        for condition in status.get("conditions") or ()
    )
    return status.get("phase") == UNREACHABLE and not isolated


def changes(before: Object, after: Object) -> Object:
    """Return the JSON merge patch from `before` to `after`, which is empty if they are equal."""
    patch: Object = {name: None for name in before if name not in after}
    for name, value in after.items():
        old = before.get(name)
        if isinstance(value, dict) and isinstance(old, dict):
            if below := changes(old, value):
                patch[name] = below
        elif not json_equal(old, value) or name not in before:
            patch[name] = value
    return patch


def _member_entries(placement: Object) -> object:
    return (placement.get("status") or {}).get("clusters")


def _version(obj: Object) -> int:
    """Return the resourceVersion, which is numeric on the federation API server."""
    return int(obj["metadata"]["resourceVersion"])
