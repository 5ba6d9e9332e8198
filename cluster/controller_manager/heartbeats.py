"""
Times the renewals of all Leases on the leader's clock, and asks the hosts of late Nodes whether they are still there.

The node lifecycle controller, the problems and the replicated volumes wait for different times, but all read them here.
"""

import asyncio
import datetime as dt
from collections.abc import Mapping
from typing import NamedTuple

from cluster.api.resources import NODE_LEASE_NAMESPACE
from cluster.client.informer import Informer
from cluster.clock import monotonic, utc_now
from cluster.host_reports.records import HOST_REPORT
from cluster.machinery.objects import Key, Object, annotations_of, is_ready, key_of, name_of
from cluster.machinery.timestamps import parse_micro_time
from cluster.net.node_addresses import node_ips
from cluster.net.node_prober import FAILURE_THRESHOLD, Answer, probe

RENEW_SECONDS = 10.0
"""The time between two renewals of a kubelet."""
_PROBE_SECONDS = 2.0
_MISSED_AT_FIRST = 1.5


class Heartbeat(NamedTuple):
    unheard: float
    """Seconds for which the leader has watched the Lease without seeing a renewal."""
    ahead: float | None = None
    """Seconds by which the holder's clock was ahead at the last renewal; None if the leader has seen none."""
    is_host_silent: bool = False
    """The Node's host has neither accepted nor refused the last connections. It refuses them without a kubelet."""

    def age(self, lease: Object, now: dt.datetime, interval: float = RENEW_SECONDS) -> float:
        """
        Return the seconds since the last renewal, which may have been before this leader's time. Pure.

        A new leader must judge by the time in the Lease. That is also old after an outage of the API, and if the
        holder's clock is behind. So it counts only after longer than one renewal takes, or if the host is silent too.
        """
        is_trusted = self.is_host_silent or self.unheard >= _MISSED_AT_FIRST * interval
        return _claimed_age(self, lease, now) if is_trusted else self.unheard


class Heartbeats:
    """A controller that needs the hosts' answers calls `run` in a task."""

    def __init__(self, leases: Informer, nodes: Informer) -> None:
        self._leases, self._nodes = leases, nodes
        self._watched, self._read_at = 0.0, monotonic()
        self._renewals: dict[Key, tuple[float, float | None]] = {}
        """When each Lease was last renewed, in `watched_seconds`, and by how much its holder's clock was ahead."""
        self.answers: Mapping[str, Answer] = {}
        """How the kubelet's port of each late Node has last answered."""
        self._misses: Mapping[str, int] = {}
        self._running = asyncio.Lock()
        leases.add_handler(self._added, self._updated, self._deleted)

    def watched_seconds(self) -> float:
        """Return the time on a clock that stops while the Leases are not watched, because no renewal could be seen."""
        before, self._read_at = self._read_at, monotonic()
        if self._leases.is_watching:
            self._watched += self._read_at - before
        return self._watched

    def of(self, lease: Object) -> Heartbeat:
        key, now = key_of(lease), self.watched_seconds()
        at, ahead = self._renewals.get(key, (now, None))
        misses = self._misses.get(key.name, 0) if key.namespace == NODE_LEASE_NAMESPACE else 0
        return Heartbeat(now - at, ahead, is_host_silent=misses >= FAILURE_THRESHOLD)

    def lease_of(self, node: str) -> Object | None:
        return self._leases.get(Key(NODE_LEASE_NAMESPACE, node))

    def _added(self, lease: Object) -> None:
        self._renewals[key_of(lease)] = self.watched_seconds(), None

    def _updated(self, old: Object, new: Object) -> None:
        if (renewed := renew_time(new)) and renewed != renew_time(old):
            ahead = (parse_micro_time(renewed) - utc_now()).total_seconds()
            self._renewals[key_of(new)] = self.watched_seconds(), ahead

    def _deleted(self, lease: Object) -> None:
        self._renewals.pop(key_of(lease), None)

    async def run(self) -> None:
        """Run until cancelled. One of the callers probes for all, and a first miss is confirmed without a pause."""
        async with self._running:
            while True:
                await self.probe()
                if all(misses >= FAILURE_THRESHOLD for misses in self._misses.values()):
                    await asyncio.sleep(_PROBE_SECONDS)

    async def probe(self) -> None:
        """Connect to each kubelet that may be late, so that the cause is known by the time that its Node is silent."""
        nodes, misses = filter(self._may_be_late, self._nodes.list()), self._misses
        addresses = {name_of(node): address for node in nodes for address in node_ips(node)[:1]}
        self.answers = dict(zip(addresses, await asyncio.gather(*map(probe, addresses.values())), strict=True))
        self._misses = {name: misses.get(name, 0) + 1 for name, each in self.answers.items() if each is Answer.NONE}

    def _may_be_late(self, node: Object) -> bool:
        """A Node without a report may be simulated, and then its address belongs to anyone."""
        if HOST_REPORT not in annotations_of(node):
            return False
        lease = self.lease_of(name_of(node))
        return not (lease and is_ready(node)) or _claimed_age(self.of(lease), lease, utc_now()) > RENEW_SECONDS


def renew_time(lease: Object) -> str:
    return str((lease.get("spec") or {}).get("renewTime") or "")


def _claimed_age(heartbeat: Heartbeat, lease: Object, now: dt.datetime) -> float:
    if heartbeat.ahead is not None or not (renewed := renew_time(lease)):
        return heartbeat.unheard
    return max(heartbeat.unheard, (now - parse_micro_time(renewed)).total_seconds())
