"""Times the renewals of Leases, and asks the hosts of silent Nodes whether they are still there."""

import asyncio

from cluster.api.resources import LEASES, NODE_LEASE_NAMESPACE, NODES
from cluster.client import progress
from cluster.clock import monotonic, utc_now
from cluster.controller_manager.context import Context
from cluster.controller_manager.nodes.node_lifecycle import readiness
from cluster.controller_manager.problems.hosts.signs import Heartbeat, Signs
from cluster.controller_manager.problems.hosts.silence import RENEW_SECONDS
from cluster.host_reports.records import HOST_REPORT
from cluster.machinery.objects import Key, Object, annotations_of, key_of, name_of
from cluster.machinery.timestamps import parse_micro_time
from cluster.net.node_addresses import node_ips
from cluster.net.node_prober import Answer, probe

PROBE_SECONDS = 2.0


class Lookout:
    def __init__(self, context: Context) -> None:
        self._leases, self._nodes = context.informers.of(LEASES), context.informers.of(NODES)
        self._addons = context.failing_addons
        self._renewals: dict[Key, tuple[float, float | None]] = {}
        """When each Lease was last renewed, on the monotonic clock, and by how much its holder's clock was ahead."""
        self._watched_since = monotonic()
        self._answers: dict[str, Answer] = {}
        self._leases.add_handler(self._added, self._updated, self._deleted)

    def _added(self, lease: Object) -> None:
        self._renewals[key_of(lease)] = monotonic(), None

    def _updated(self, old: Object, new: Object) -> None:
        if (renewed := _renew_time(new)) and renewed != _renew_time(old):
            self._renewals[key_of(new)] = monotonic(), (parse_micro_time(renewed) - utc_now()).total_seconds()

    def _deleted(self, lease: Object) -> None:
        self._renewals.pop(key_of(lease), None)

    def signs(self) -> Signs:
        if not self._leases.is_watching:
            self._watched_since = monotonic()
        heartbeats = {key: self._heartbeat(key) for key in map(key_of, self._leases.list())}
        stuck = [name for name, is_healthy in progress.checks().items() if not is_healthy()]
        return Signs(heartbeats, self._answers, stuck, sorted(self._addons))

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await asyncio.sleep(PROBE_SECONDS)
            await self.probe()

    async def probe(self) -> None:
        """Connect to each kubelet that is late, so that the cause is known by the time that its Node is silent."""
        nodes = [node for node in self._nodes.list() if self._is_late(node)]
        addresses = {name_of(node): address for node in nodes for address in node_ips(node)[:1]}
        self._answers = dict(zip(addresses, await asyncio.gather(*map(probe, addresses.values())), strict=True))

    def _is_late(self, node: Object) -> bool:
        """A Node without a report may be simulated, and then its address belongs to anyone."""
        unheard = self._heartbeat(Key(NODE_LEASE_NAMESPACE, name_of(node))).unheard
        return HOST_REPORT in annotations_of(node) and (unheard > RENEW_SECONDS or readiness(node) == "Unknown")

    def _heartbeat(self, lease: Key) -> Heartbeat:
        at, ahead = self._renewals.get(lease, (self._watched_since, None))
        return Heartbeat(monotonic() - max(at, self._watched_since), ahead)


def _renew_time(lease: Object) -> str:
    return str((lease.get("spec") or {}).get("renewTime") or "")
