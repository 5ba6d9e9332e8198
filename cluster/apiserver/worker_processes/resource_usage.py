"""Only worker 0 scrapes the kubelets for the resource metrics API. The other workers copy its results on demand."""

import asyncio
import logging

from cluster.apiserver.metrics_api.points import NodePoints
from cluster.apiserver.metrics_api.scraper import REFRESH_WAIT_SECONDS
from cluster.apiserver.metrics_api.serving import MetricsApi
from cluster.apiserver.worker_processes.channel import NoAnswer
from cluster.apiserver.worker_processes.worker import Worker
from cluster.clock import monotonic

log = logging.getLogger(__name__)

_TOPIC = "resource usage"


def share(api: MetricsApi, worker: Worker) -> None:
    if worker.index != 0:
        api.source = _Copy(worker)
        return

    async def changes(since: float) -> tuple[float, dict[str, NodePoints | None]]:
        """Return the time and the usage of every node. It is None if it has not changed since the given time."""
        await api.source.fresh()
        points = api.source.points.items()
        return monotonic(), {
            name: node_points.usage_only() if node_points.changed >= since else None for name, node_points in points
        }

    worker.register(_TOPIC, changes)


class _Copy:
    """Implements `cluster.apiserver.metrics_api.serving.Source`."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self.points: dict[str, NodePoints] = {}
        self._copied = 0.0
        self._lock = asyncio.Lock()

    async def run(self) -> None:
        """Do nothing: requests trigger the copying."""

    async def fresh(self) -> None:
        requested_at = monotonic()
        try:
            async with asyncio.timeout(2 * REFRESH_WAIT_SECONDS), self._lock:
                if self._copied < requested_at:
                    self._copied, changes = await self._worker.ask_first(_TOPIC, self._copied)
                    self.points = {name: changed or self.points[name] for name, changed in changes.items()}
        except (NoAnswer, TimeoutError) as error:
            log.debug("serving the last known resource usage: %r", error)
