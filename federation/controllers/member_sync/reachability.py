"""Tracks whether a member is reachable. While it is not, the sync sends only health probes."""

import asyncio
import contextlib
import logging
from collections.abc import Callable

from cluster.client.rest import ApiClient
from federation.membership.probe import probe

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
            pause, why = FIRST_PAUSE, ""
            self._hint.clear()
            while True:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(pause):
                        await self._hint.wait()
                self._hint.clear()
                pause = min(pause * 2, LONGEST_PAUSE)
                before, why = why, await probe(self._client)
                if not why:
                    break
                if not before:
                    log.info("cluster %s is unreachable; propagation is paused: %s", self._name, why)
            self._lost.clear()
            self._open.set()
            self._on_return()
