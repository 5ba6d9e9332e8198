"""Reads the Leases of the nodes in each cluster that has several, and an application with a short lease."""

import asyncio
import logging

from cluster.api.resources import LEASES, NODE_LEASE_NAMESPACE
from cluster.clock import monotonic, utc_now
from cluster.data.applications.selection import list_all
from cluster.data.leases.timers import SHORT
from cluster.data.waiting import for_each
from cluster.machinery.objects import Key
from federation.api.records.state import DataState
from federation.applications.decisions.heartbeats import Heartbeats, Silence
from federation.applications.members.access import FAILURES, Members, describe_failure
from federation.applications.state.data import ApplicationData
from federation.applications.upkeep.job import TICK

log = logging.getLogger(__name__)

_READ_SECONDS = 1.5


class HeartbeatWatch:
    """Call `run` in a task. The loss of a cluster's only node is that of the cluster."""

    def __init__(self, data: ApplicationData, members: Members) -> None:
        self._data, self._members = data, members
        self._clusters: dict[str, Heartbeats] = {}

    async def run(self) -> None:
        while True:
            watched = self._watched()
            names = {state.cluster for state in watched.values()}
            self._clusters = {name: self._clusters.get(name) or Heartbeats() for name in names}
            await for_each(sorted(names), self._read)
            for key in self._data.schedules():
                silence, checks = Silence(), self._data.checks_of(key)
                if (state := watched.get(key)) is not None:
                    source, heartbeats = checks.source, self._clusters[state.cluster]
                    is_read = source is not None and source.origin == state.origin and not source.error
                    urgent = source.nodes_without_replicas if source and is_read else None
                    silence = heartbeats.silence(state.origin, state.claim_nodes.values(), urgent)
                if silence != checks.silence:
                    checks.silence = silence
                    self._data.replan(key)
            await asyncio.sleep(TICK)

    def _watched(self) -> dict[Key, DataState]:
        data = self._data
        clusters = {name for name, member in data.fleet.members.items() if member.reachable and data.nodes_in(name) > 1}
        states = {key: data.state_of(key) for key in data.schedules() if clusters}
        return {
            key: state
            for key, state in states.items()
            if state and state.cluster in clusters and data.failover_of(key).lease is SHORT
        }

    async def _read(self, cluster: str) -> None:
        try:
            async with asyncio.timeout(_READ_SECONDS):
                leases = await list_all(self._members.client(cluster), LEASES, NODE_LEASE_NAMESPACE)
        except FAILURES as error:
            log.debug("cannot read the Leases of the nodes of %s: %s", cluster, describe_failure(error))
        else:
            self._clusters[cluster].record(leases, monotonic(), utc_now())
