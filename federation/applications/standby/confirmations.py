"""Writes to the status of each Cluster until when the copies of its applications were still current."""

import asyncio
import contextlib
import datetime as dt
import logging
from collections.abc import Mapping

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.standbys.record import StandbyCopy
from cluster.machinery.objects import Key, Object, name_of
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time, parse_time
from federation.api.records.current_copies import CURRENT_COPIES, current_copies
from federation.api.resources import CLUSTERS
from federation.applications.state.data import ApplicationData

log = logging.getLogger(__name__)

_JOIN_SECONDS, _PAUSE_SECONDS, _PRUNE_SECONDS = 0.2, 0.8, 300.0
_KEEP_REPLACED = dt.timedelta(seconds=30)
"""A command reads Placements and Clusters at different moments, so it can still ask for a copy that was replaced."""


class Confirmations:
    """Call `run` in a task."""

    def __init__(self, client: ApiClient, data: ApplicationData) -> None:
        self._client, self._data = client, data
        self._times: dict[str, str] = {}
        """By the name of a copy."""
        self._changed = asyncio.Event()

    def add(self, copy: StandbyCopy, time: dt.datetime) -> None:
        self._times[copy.name] = format_time(time)
        self._changed.set()

    def time_of(self, copy: StandbyCopy, source: str) -> dt.datetime:
        """Return the time until which the copy has all writes."""
        stored = current_copies(self._data.clusters.get(Key("", source))).get(copy.name, "")
        time = max(stored, self._times.get(copy.name, ""))
        return max(copy.time, parse_time(time)) if time else copy.time

    async def run(self) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_PRUNE_SECONDS):
                    await self._changed.wait()
            await asyncio.sleep(_JOIN_SECONDS)
            self._changed.clear()
            states = filter(None, map(self._data.state_of, self._data.schedules()))
            sources = {state.standby.copy: state.cluster for state in states if state.standby}
            self._times = {name: time for name, time in self._times.items() if name in sources}
            for cluster in self._data.clusters.list():
                await self._store(cluster, sources)
            await asyncio.sleep(_PAUSE_SECONDS)

    async def _store(self, cluster: Object, sources: Mapping[str, str]) -> None:
        stored, name = current_copies(cluster), name_of(cluster)
        expiry = format_time(utc_now() - _KEEP_REPLACED)
        change: dict[str, str | None] = {
            copy: None for copy, time in stored.items() if sources.get(copy) != name and time < expiry
        }
        change |= {
            copy: time for copy, time in self._times.items() if sources[copy] == name and time > stored.get(copy, "")
        }
        try:
            if change:
                await self._client.patch(CLUSTERS, name, {"status": {CURRENT_COPIES: change}}, subresource="status")
        except ApiError as error:
            log.warning("cannot record which copies of cluster %s are current: %s", name, error)
