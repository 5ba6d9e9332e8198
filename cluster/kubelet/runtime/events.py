"""
Detect container changes by relisting the runtime on each event and every second (upstream's PLEG).

Each list is compared with the previous one, and only pods whose containers changed are woken.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable

from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerRuntimeError

log = logging.getLogger(__name__)

SETTLE_SECONDS = 0.03
"""containerd emits an exit event immediately, but its CRI plugin records the exit a few milliseconds later."""
FOLLOW_UP_SECONDS = 0.4
RESUBSCRIBE_SECONDS = 1.0
"""Delay before resubscribing after the event stream breaks."""

PodState = frozenset[tuple[str, str]]


class RuntimeWatch:
    def __init__(
        self,
        runtime: ContainerRuntime,
        relist_interval: float,
        changed: Callable[[str], None],
        seen: Callable[[set[str]], None],
    ) -> None:
        """
        Args:
            changed: called with the uid of a pod whose containers or sandbox changed.
            seen: called after each list with the uids of all pods that have a sandbox or container.
        """
        self._runtime, self._changed, self._seen = runtime, changed, seen
        self._interval = relist_interval
        self._poked = asyncio.Event()
        self._known: dict[str, PodState] = {}

    def poke(self) -> None:
        """Trigger a relist."""
        self._poked.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._listen(), name="runtime events")
            group.create_task(self._relist_loop(), name="runtime list")

    async def _listen(self) -> None:
        while True:
            try:
                async for _ in self._runtime.events():
                    self._poked.set()
            except ContainerRuntimeError as error:
                if error.code == "UNIMPLEMENTED":
                    log.info("the runtime does not support events; relisting every %g s", self._interval)
                    return
                await asyncio.sleep(RESUBSCRIBE_SECONDS)

    async def _relist_loop(self) -> None:
        while True:
            needs_follow_up = self._poked.is_set()
            self._poked.clear()
            try:
                await self.relist()
            except ContainerRuntimeError as error:
                log.warning("cannot list the runtime: %s", error)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FOLLOW_UP_SECONDS if needs_follow_up else self._interval):
                    await self._poked.wait()
                    await asyncio.sleep(SETTLE_SECONDS)

    async def relist(self) -> None:
        """List the runtime and report the pods that changed. Raises ContainerRuntimeError."""
        states: dict[str, set[tuple[str, str]]] = {}
        for sandbox in await self._runtime.list_sandboxes():
            states.setdefault(sandbox.uid, set()).add((sandbox.id, str(sandbox.ready)))
        for container in await self._runtime.list_containers():
            states.setdefault(container.pod_uid, set()).add((container.id, container.state))
        now = {uid: frozenset(state) for uid, state in states.items()}
        before, self._known = self._known, now
        for uid in before.keys() | now.keys():
            if before.get(uid) != now.get(uid):
                self._changed(uid)
        self._seen(set(now))
