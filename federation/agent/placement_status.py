"""
Writes this member's entry in Placement statuses by server-side apply, so that writers never conflict.

Unchanged entries are skipped, and rapid changes to one object are batched. The API server computes the aggregate
conditions (federation.apiserver.member_restriction).
"""

import asyncio
import logging

from cluster.client.controller import run_workers
from cluster.client.rest import ApiClient
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.kinds import VERSION
from federation.api.resources import CLUSTER_PLACEMENTS, CLUSTERS, PLACEMENTS
from federation.controllers.member_sync.deletion_brake import CONFIRM
from federation.controllers.member_sync.reports import MemberStatus
from federation.controllers.member_sync.sources import Sources
from federation.controllers.priority_queue import PriorityQueue
from federation.placement.assignments import APPLIED, GONE

log = logging.getLogger(__name__)

URGENT_DELAY, NORMAL_DELAY = 0.02, 0.5
"""Seconds to batch reports for one object: for urgent states, and for all others."""
WORKERS = 4


class AgentReporter:
    """Implements `federation.controllers.member_sync.reports.Reporter` for the agent."""

    def __init__(self, client: ApiClient, cluster: str, sources: Sources) -> None:
        self.client, self._cluster, self._sources = client, cluster, sources
        self._found: dict[Key, MemberStatus | None] = {}
        self._confirmed = asyncio.Event()
        """Set when the confirmed deletions are complete."""
        self._queue: PriorityQueue[Key] = PriorityQueue(base_backoff=0.2, max_backoff=15.0)

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(run_workers("reports", self._queue, self._write, workers=WORKERS), name="reports")
            tasks.create_task(self._clear_confirmation(), name="confirmation of deletions")

    def report(self, home: Key, cluster: str, member_status: MemberStatus | None) -> None:
        if cluster != self._cluster:
            return
        self._found[home] = member_status
        awaited = member_status is not None and member_status.state in (APPLIED, GONE)
        self._queue.add_after(home, URGENT_DELAY if awaited else NORMAL_DELAY)

    def confirmation_used(self, cluster: str) -> None:
        if cluster == self._cluster:
            self._confirmed.set()

    async def _clear_confirmation(self) -> None:
        while True:
            await self._confirmed.wait()
            self._confirmed.clear()
            patch = {"metadata": {"annotations": {CONFIRM: None}}}
            try:
                await self.client.patch(CLUSTERS, self._cluster, patch)
            except ApiError as error:
                log.warning("cannot remove annotation %s from the Cluster; remove it manually: %s", CONFIRM, error)

    async def _write(self, home: Key) -> None:
        placement = self._sources.placement(home)
        if home not in self._found or placement is None:
            self._found.pop(home, None)
            return
        member_status = self._found.pop(home)
        stored = [
            entry for entry in (placement.get("status") or {}).get("clusters") or () if entry["name"] == self._cluster
        ]
        wanted = [member_status.entry(self._cluster, next(iter(stored), None))] if member_status is not None else []
        if json_equal(wanted, stored):
            return
        try:
            await self._apply(home, placement, wanted)
        except NotFound:
            log.debug("Placement %s was deleted", home)
        except ApiError:
            self._found.setdefault(home, member_status)  # a report that arrived in the meantime is newer
            raise

    async def _apply(self, home: Key, placement: Object, entries: list[Object]) -> None:
        metadata: Object = {"name": home.name, "uid": placement["metadata"]["uid"]}
        if home.namespace:
            metadata["namespace"] = home.namespace
        resource = PLACEMENTS if home.namespace else CLUSTER_PLACEMENTS
        body = {"apiVersion": VERSION, "kind": resource.kind, "metadata": metadata, "status": {"clusters": entries}}
        manager = f"federation-agent-{self._cluster}"[:128]
        await self.client.apply(resource, body, field_manager=manager, subresource="status")
