"""The supervisor's answers to calls that involve other workers."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any

from cluster import prometheus_text
from cluster.apiserver.worker_processes.channel import NoAnswer
from cluster.apiserver.worker_processes.child import Child, State
from cluster.apiserver.worker_processes.metrics_sum import MetricsSum
from cluster.apiserver.worker_processes.worker import METRICS, PAGES, REPORT_SECONDS
from cluster.clock import monotonic, unix_time

WAIT_SECONDS = 3.0
"""How long a call waits for a worker that is responsive but does not answer."""


class Relay:
    def __init__(self, children: Mapping[int, Child]) -> None:
        """`children` holds the running workers by index."""
        self._children = children
        self._sums = {path: MetricsSum() for path in PAGES}
        self._calls: set[asyncio.Task[Any]] = set()
        self._started = unix_time()
        self._exits = 0

    def add(self, child: Child) -> None:
        child.channel.on_call.update(page=partial(self._page, child), all=self._ask_all, first=self._call_first)
        for total in self._sums.values():
            total.add(child.pid)

    def remove(self, child: Child) -> None:
        self._exits += 1
        for total in self._sums.values():
            total.remove(child.pid)

    async def _page(self, asking: Child, path: str, own: str) -> str:
        """Return the sum of a metrics page. A worker that does not answer contributes its last page."""
        total = self._sums[path]
        total.record(asking.pid, own)

        async def refresh(child: Child) -> None:
            total.record(child.pid, await child.channel.call(path))

        others = [
            child for child in self._children.values() if child is not asking and child.state is not State.STARTING
        ]
        await self._for_each(others, refresh)
        return prometheus_text.page(self._with_supervisor_metrics(total.lines()) if path == METRICS else total.lines())

    def _with_supervisor_metrics(self, lines: list[str]) -> list[str]:
        # The start time is the supervisor's, because a change would tell Prometheus that the counters were reset.
        start = "process_start_time_seconds"
        lines = [prometheus_text.sample(start, {}, self._started) if line.startswith(start) else line for line in lines]
        ready = [child for child in self._children.values() if child.state is State.READY]
        workers, exits = "hanse_apiserver_ready_workers", "hanse_apiserver_worker_restarts_total"
        connections = "hanse_apiserver_worker_connections"
        own = {
            workers: [prometheus_text.sample(workers, {}, sum(child.responsive for child in ready))],
            exits: [prometheus_text.sample(exits, {}, self._exits)],
            connections: [
                prometheus_text.sample(connections, {"worker": str(child.index)}, child.connections) for child in ready
            ],
        }
        return [*lines, *prometheus_text.counters_and_gauges(own)]

    async def _ask_all(self, topic: str, *arguments: Any) -> None:
        ready = [child for child in self._children.values() if child.state is State.READY and child.responsive]
        await self._for_each(ready, lambda child: child.channel.call(topic, *arguments))

    async def _call_first(self, topic: str, *arguments: Any) -> Any:
        first = self._children.get(0)
        if first is None or first.state is not State.READY or not first.responsive:
            raise NoAnswer("worker 0 is not available")
        return await first.channel.call(topic, *arguments)

    async def _for_each(self, children: list[Child], ask: Callable[[Child], Awaitable[Any]]) -> None:
        """Call `ask` for each worker, and wait for those that stay responsive. The other calls finish later."""

        async def tolerant(child: Child) -> None:
            with contextlib.suppress(NoAnswer):  # the worker has logged its error, or the supervisor logs its exit
                await ask(child)

        calls = {asyncio.create_task(tolerant(child)): child for child in children}
        for call in calls:
            self._calls.add(call)
            call.add_done_callback(self._calls.discard)
        deadline = monotonic() + WAIT_SECONDS
        while monotonic() < deadline:
            awaited = [call for call, child in calls.items() if not call.done() and child.responsive]
            if not awaited:
                return
            await asyncio.wait(awaited, timeout=REPORT_SECONDS)
