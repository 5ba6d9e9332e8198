"""Tracks whether a member is reachable. While it is not, the sync sends only health probes."""

import asyncio
import contextlib
import logging
from collections.abc import Callable

from cluster.client.rest import ApiClient
from cluster.waiting import Backoff
from federation.membership.probe import Prober

log = logging.getLogger(__name__)

FIRST_PAUSE, LONGEST_PAUSE = 0.5, 4.0  # seconds between probes; doubles each time


class Reachability:
    """Pauses work while a member is unreachable. Call `run` in a task and `await reached()` before each item."""

    def __init__(self, name: str, client: ApiClient, on_return: Callable[[], None]) -> None:
        self._name, self._client, self._on_return = name, client, on_return
        self._open = asyncio.Event()
        self._open.set()
        self._lost = asyncio.Event()
        self._hint = asyncio.Event()

    async def reached(self) -> None:
        await self._open.wait()

    def lost(self) -> None:
        self._open.clear()
        self._lost.set()

    def probe_now(self) -> None:
        """Probe immediately, because another component has reached the member."""
        self._hint.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await self._lost.wait()
            await self._wait_for_response()
            self._lost.clear()
            self._open.set()
            self._on_return()

    async def _wait_for_response(self) -> None:
        backoff, has_responded = Backoff(FIRST_PAUSE, LONGEST_PAUSE), asyncio.Event()
        self._hint.clear()

        def on_late_response() -> None:
            has_responded.set()
            self._hint.set()

        async with Prober() as prober:
            while True:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(backoff.fail()):
                        await self._hint.wait()
                self._hint.clear()
                if has_responded.is_set() or (miss := await prober.probe(self._client, on_late_response)) is None:
                    return
                if backoff.failures == 1:
                    log.info("cluster %s is unreachable; propagation is paused: %s", self._name, miss.message)
