"""
Keep what a service has set up on its host, when other software removes or resets it.

A failure appears only in the unit's status, which `provision status` reads. Health endpoints and the Node's conditions
stay as they are, because load balancers, evictions and failovers act on those.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable

from cluster.process.systemd import notify_failing
from cluster.waiting import backoff_delay

log = logging.getLogger(__name__)

PERIOD = 1.0  # seconds between checks
MAX_PAUSE, MAX_PAUSE_AFTER_CHANGE = 16, 3
"""Checks between failing attempts. The second limit lets the rest of an item return while one part keeps failing."""
DEBOUNCE = 0.02  # seconds to batch changes


class HostItem:
    """
    Something that must exist on the host, such as an address or a table.

    Args:
        name: What messages call the item.
        reconcile: Compares the item with the kernel, corrects it, and returns whether it differed.
        errors: What `reconcile` may raise besides OSError.
    """

    def __init__(self, name: str, reconcile: Callable[[], Awaitable[bool]], *errors: type[Exception]) -> None:
        self._name, self._reconcile = name, reconcile
        self._errors: tuple[type[Exception], ...] = (OSError, *errors)
        self._touched = asyncio.Event()
        self._failure = ""

    def touch(self) -> None:
        """Reconcile now, because the service wants another state."""
        self._touched.set()

    async def keep(self, may_differ: Callable[[], bool] = lambda: True) -> None:
        """Run until cancelled. `may_differ` is a cheap test that saves an expensive comparison."""
        self.touch()
        failures, waited, has_changed = 0, 0, False
        while True:
            is_expected = self._touched.is_set()
            self._touched.clear()
            waited, has_changed = waited + 1, may_differ() or has_changed
            pause = backoff_delay(failures, 1, MAX_PAUSE)
            is_due = waited >= min(pause, MAX_PAUSE_AFTER_CHANGE) if has_changed else 0 < pause <= waited
            if is_due or is_expected:
                await self._attempt(is_expected)
                failures = failures + 1 if self._failure else 0
                waited, has_changed = 0, False
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PERIOD):
                    await self._touched.wait()
                await asyncio.sleep(DEBOUNCE)

    async def _attempt(self, is_expected: bool) -> None:
        try:
            if await self._reconcile() and not is_expected:
                log.warning("restoring %s, which another program has changed", self._name)
            failure = ""
        except self._errors as error:
            failure = f"cannot set up {self._name}: {error}"
            if failure != self._failure:
                log.error("%s", failure)
        if self._failure:  # a first attempt can fail because the other program has not finished
            notify_failing(self._name, failure)
        self._failure = failure
