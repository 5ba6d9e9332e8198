"""
Writes the results of all member syncs to Placement statuses, as a single writer.

Gone, and the Applied that completes a Placement, are written immediately together with any other pending entries. An
earlier Applied waits briefly for the other members and is written at most once per second. Other changes to a Placement
are written at most twice per second, and unchanged statuses are skipped. Agents write their own entries, so each write
carries a resourceVersion and is retried on conflict.
"""

import asyncio
import logging
from collections.abc import Mapping

from cluster.client.controller import run_workers
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_time
from cluster.wording import pluralize
from federation.api.resources import CLUSTER_PLACEMENTS, CLUSTERS, PLACEMENTS
from federation.controllers.member_sync.deletion_brake import CONFIRM
from federation.controllers.member_sync.reports import MemberStatus
from federation.controllers.priority_queue import PriorityQueue
from federation.placement.assignments import APPLIED, GONE, clusters_of
from federation.placement.dropped_fields import is_drop_current
from federation.placement.status.scheduled import SCHEDULED, is_scheduled, scheduled_condition

log = logging.getLogger(__name__)

URGENT_DELAY = 0.02  # seconds to batch urgent reports, which arrive one member at a time
APPLIED_DELAY, APPLIED_INTERVAL = (
    0.2,
    1.0,
)  # seconds that a first Applied waits for others, and after the previous write
NORMAL_DELAY = 0.5  # minimum seconds between non-urgent writes of one Placement
WORKERS = 8
TRIES = 5


class StatusReporter:
    """Batches and writes Placement statuses. Call `run` in a task. Not thread-safe."""

    def __init__(self, client: ApiClient, placements: Informer, cluster_placements: Informer) -> None:
        self.client = client
        self._placements, self._cluster_placements = placements, cluster_placements
        self._found: dict[Key, dict[str, MemberStatus | None]] = {}
        self._written: dict[Key, float] = {}
        """Time of the last write of each recently written Placement."""
        self._newest: dict[Key, Object] = {}
        """Response to the last write, kept until the informer catches up."""
        self._queue: PriorityQueue[Key] = PriorityQueue(base_backoff=0.2, max_backoff=30.0)
        self._used: asyncio.Queue[str] = asyncio.Queue()
        """Clusters whose deletion confirmation has been consumed."""

    async def run(self) -> None:
        """Run until cancelled."""
        for informer in (self._placements, self._cluster_placements):
            informer.add_handler(self._note_schedule, lambda _, new: self._on_placement_observed(new), self._forget)
        async with asyncio.TaskGroup() as tasks:
            work = run_workers("placement-status", self._queue, self._write, workers=WORKERS)
            tasks.create_task(work, name="status of placements")
            tasks.create_task(self._clear_confirmations(), name="confirmations of deletions")

    def report(self, home: Key, cluster: str, member_status: MemberStatus | None) -> None:
        """Queue a status entry without blocking. None removes the cluster's entry."""
        base = self._base(home)
        if base is None:
            return
        before = _entry(base, cluster)
        if member_status is not None and self._is_settled(home, base) and member_status.is_in(before):
            return
        pending = self._found.setdefault(home, {})
        pending[cluster] = member_status
        since = asyncio.get_running_loop().time() - self._written.get(home, 0.0)
        if (
            member_status is None
            or member_status.state not in (APPLIED, GONE)
            or _already_reported(before, member_status)
        ):
            self._queue.add_after(home, max(URGENT_DELAY, NORMAL_DELAY - since))
        elif member_status.state == GONE or _are_all_applied(base, pending):
            self._queue.add_after(home, URGENT_DELAY)
        else:
            self._queue.add_after(home, max(APPLIED_DELAY, APPLIED_INTERVAL - since))

    def confirmation_used(self, cluster: str) -> None:
        """Remove the deletion confirmation annotation from the Cluster after the deletions are complete."""
        self._used.put_nowait(cluster)

    # Writing.

    async def _clear_confirmations(self) -> None:
        while True:
            cluster = await self._used.get()
            patch = {"metadata": {"annotations": {CONFIRM: None}}}
            try:
                await self.client.patch(CLUSTERS, cluster, patch, patch_type="merge")
            except NotFound:
                log.info("cluster %s left before its confirmation was removed", cluster)
            except ApiError as error:
                log.warning("cluster %s: cannot remove annotation %s; remove it manually: %s", cluster, CONFIRM, error)

    async def _write(self, home: Key) -> None:
        statuses = self._found.pop(home, {})
        base = self._base(home)
        try:
            for attempt in range(TRIES):
                if base is None:
                    return
                status = status_with(base, statuses, format_time(utc_now()))
                if json_equal(status, base.get("status") or {}):
                    return
                try:
                    await self._send(home, base, status)
                except Conflict:
                    if attempt == TRIES - 1:
                        raise
                    base = await self._read(home)
                else:
                    return
        except ApiError:
            # Reports that arrived in the meantime are newer.
            self._found[home] = {**statuses, **self._found.get(home, {})}
            raise

    async def _send(self, home: Key, base: Object, status: Object) -> None:
        metadata = {"resourceVersion": base["metadata"]["resourceVersion"], "uid": base["metadata"]["uid"]}
        resource = PLACEMENTS if home.namespace else CLUSTER_PLACEMENTS
        patch = {"metadata": metadata, "status": status}
        try:
            response = await self.client.patch(
                resource, home.name, patch, namespace=home.namespace, patch_type="merge", subresource="status"
            )
        except NotFound:
            return
        loop = asyncio.get_running_loop()
        cached = self._cached_placement(home)
        if cached is None or _version(cached) < _version(response):  # otherwise the watch event arrived first
            self._newest[home] = response
        self._written[home] = loop.time()
        loop.call_later(2 * NORMAL_DELAY, self._written.pop, home, None)

    async def _read(self, home: Key) -> Object | None:
        resource = PLACEMENTS if home.namespace else CLUSTER_PLACEMENTS
        return await get_or_none(self.client, resource, home.name, home.namespace)

    # Cache.

    def _cached_placement(self, home: Key) -> Object | None:
        return (self._placements if home.namespace else self._cluster_placements).get(home)

    def _base(self, home: Key) -> Object | None:
        cached = self._cached_placement(home)
        newest = self._newest.get(home)
        if newest is None or cached is None or newest["metadata"]["uid"] != cached["metadata"]["uid"]:
            return cached
        return newest if _version(newest) > _version(cached) else cached

    def _is_settled(self, home: Key, placement: Object) -> bool:
        """Return whether the status describes the current spec, and no write of it is pending or in progress."""
        observed = (placement.get("status") or {}).get("observedGeneration")
        is_current = observed == placement["metadata"].get("generation")
        return is_current and home not in self._found and not self._queue.is_worked_on(home)

    def _note_schedule(self, placement: Object) -> None:
        """Enqueue a Placement whose Scheduled condition is outdated. No sync reports on an unplaced object."""
        conditions = (placement.get("status") or {}).get("conditions") or ()
        message = next((condition["status"] for condition in conditions if condition["type"] == SCHEDULED), "True")
        if (message == "True") != is_scheduled(placement["spec"]):
            self._queue.add_after(key_of(placement), URGENT_DELAY)

    def _on_placement_observed(self, placement: Object) -> None:
        self._note_schedule(placement)
        home = Key(placement["metadata"].get("namespace") or "", placement["metadata"]["name"])
        newest = self._newest.get(home)
        if newest is not None and _version(newest) <= _version(placement):
            del self._newest[home]

    def _forget(self, placement: Object) -> None:
        home = Key(placement["metadata"].get("namespace") or "", placement["metadata"]["name"])
        for known in (self._newest, self._found, self._written):
            known.pop(home, None)


def _version(obj: Object) -> int:
    """Return the resourceVersion, which is numeric on the federation API server."""
    return int(obj["metadata"]["resourceVersion"])


def _entry(placement: Object, cluster: str) -> Object | None:
    for candidate in (placement.get("status") or {}).get("clusters") or ():
        if candidate["name"] == cluster:
            entry: Object = candidate
            return entry
    return None


def _already_reported(entry: Object | None, member_status: MemberStatus) -> bool:
    return entry is not None and entry["state"] == member_status.state and entry.get("uid", "") == member_status.uid


def _are_all_applied(placement: Object, pending: Mapping[str, MemberStatus | None]) -> bool:
    """Return whether all assigned clusters report Applied, counting pending reports."""
    spec, entries = placement["spec"], (placement.get("status") or {}).get("clusters") or ()
    wanted = spec.get("clusters") or ()
    if len(pending) + len(entries) < len(wanted):
        return False
    existing = {entry["name"] for entry in entries if _is_current(spec["template"], entry)}
    existing.update(
        name for name, member_status in pending.items() if member_status is not None and member_status.state == APPLIED
    )
    return all(entry["name"] in existing for entry in wanted)


def status_with(placement: Object, statuses: Mapping[str, MemberStatus | None], now: str) -> Object:
    """Return the status merged with the reports, without clusters that the spec no longer references. Pure."""
    before = placement.get("status") or {}
    named = clusters_of(placement)
    entries = {entry["name"]: entry for entry in before.get("clusters") or ()}
    for cluster, member_status in statuses.items():
        if member_status is None:
            entries.pop(cluster, None)
        else:
            entries[cluster] = member_status.entry(cluster, entries.get(cluster))
    # The planner needs a report of dropped fields for as long as it keeps the workload out of that cluster.
    clusters = [
        entry for name, entry in sorted(entries.items()) if name in named or is_drop_current(entry, placement["spec"])
    ]
    conditions = {condition["type"]: condition for condition in before.get("conditions") or ()}
    applied = _applied_condition(placement["spec"], clusters, conditions.pop("Applied", None), now)
    scheduled = scheduled_condition(placement["spec"], conditions.pop(SCHEDULED, None), now)
    status: Object = {**before, "clusters": clusters, "conditions": [applied, scheduled, *conditions.values()]}
    status["observedGeneration"] = placement["metadata"].get("generation") or 0
    return status


def _applied_condition(spec: Object, clusters: list[Object], old: Object | None, now: str) -> Object:
    wanted = [entry["name"] for entry in spec.get("clusters") or ()]
    known = {entry["name"]: entry for entry in clusters}
    lacking = [name for name in wanted if not _is_current(spec["template"], known.get(name))]
    condition: Object = {"type": "Applied", "status": "False" if lacking else "True"}
    condition["reason"] = "NotEverywhere" if lacking else "Everywhere"
    condition["message"] = (
        f"in {len(wanted) - len(lacking)} of {pluralize(len(wanted), 'cluster')}; not in {', '.join(lacking[:5])}"
        if lacking
        else f"in {pluralize(len(wanted), 'cluster')}"
    )
    if not wanted:
        condition |= {"status": "False", "reason": "NoCluster", "message": "no cluster is assigned"}
    same = old is not None and old["status"] == condition["status"]
    condition["lastTransitionTime"] = old["lastTransitionTime"] if same and old is not None else now
    return condition


def _is_current(template: Object, entry: Object | None) -> bool:
    return (
        entry is not None
        and entry["state"] == APPLIED
        and entry.get("uid", "") == (template.get("uid") or "")
        and (entry.get("observed") or 0) >= (template.get("generation") or 0)
    )
