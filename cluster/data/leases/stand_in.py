"""
Stands in for a federation that has stopped confirming the leases. It runs in the member's controller manager.

It renews each lease as a node does, and confirms it after each renewal in the bucket. So a node can start a Pod without
using the bucket itself. It also signs the nodes' URLs again, with the keys that the Secret has now.
"""

import asyncio
import logging
import math
import secrets
from collections.abc import Callable

from msgspec.structs import replace

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, unix_time
from cluster.data.leases.fences import NAME, NAMESPACE, Fence, answers_of, config_map_with, fences_in
from cluster.data.leases.lease import Lease
from cluster.data.leases.renewal import Renewal
from cluster.data.leases.timers import STANDARD
from cluster.data.leases.witness import signed
from cluster.data.repositories.bucket import BucketError
from cluster.machinery.objects import Key, Object, annotations_of, name_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound

log = logging.getLogger(__name__)

ROUND_SECONDS = 5.0
REQUEST_SECONDS = 5.0
PAUSE_SECONDS = 1.0
"""Seconds between writes, in which a federation that has returned can make its own."""
_MIRROR = "kubernetes.io/config.mirror"
"""Any node can create such a Pod with the application's labels."""


class _Clock:
    """A monotonic clock that also counts the time for which the machine was suspended, as the wall clock shows it."""

    def __init__(self) -> None:
        self._offset, self._missed = unix_time() - monotonic(), 0.0

    def __call__(self) -> float:
        now = monotonic()
        before, self._offset = self._offset, unix_time() - now
        if self._offset > before + 1:
            self._missed += self._offset - before
        return now + self._missed


class _Writer:
    """Stores the changes of all applications together."""

    def __init__(self, client: ApiClient) -> None:
        self._client, self._lock, self._next_write = client, asyncio.Lock(), -math.inf
        self._changes: dict[Key, tuple[Fence, Fence, Callable[[], None]]] = {}

    async def store(self, before: Fence, after: Fence, on_write: Callable[[], None]) -> None:
        """Replace the fence unless it has changed. `on_write` is called first. Only one caller gets an error."""
        self._changes[before.key] = before, after, on_write
        async with self._lock:
            if before.key not in self._changes:
                return
            await asyncio.sleep(self._next_write - monotonic())
            changes, self._changes = self._changes, {}
            stored = await _stored(self._client)
            fences, is_changed = fences_in(stored), False
            for key, (old, new, notify) in changes.items():
                if fences.get(key) == old:
                    notify()
                    fences[key], is_changed = new, True
            if is_changed:
                self._next_write = monotonic() + PAUSE_SECONDS
                async with asyncio.timeout(REQUEST_SECONDS):
                    await self._client.update(resources.CONFIG_MAPS, config_map_with(stored, fences.values()))


class StandIn:
    """Call `run` in a task."""

    def __init__(self, client: ApiClient) -> None:
        self._client, self._clock, self._writer = client, _Clock(), _Writer(client)
        self._keepers: dict[Key, tuple[_LeaseKeeper, asyncio.Task[None]]] = {}

    async def run(self) -> None:
        """Run until cancelled. It makes no requests while the cluster has no fences."""
        exists, selector = asyncio.Event(), f"metadata.name={NAME}"
        informer = Informer(self._client, resources.CONFIG_MAPS, namespace=NAMESPACE, field_selector=selector)
        informer.add_handler(lambda _: exists.set(), lambda *_: exists.set())
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(informer.run())
            while await exists.wait():
                exists.clear()
                try:
                    await self._read(tasks)
                except (ApiError, TimeoutError, ValueError) as error:
                    log.warning("cannot read the fences, retrying: %s", str(error) or "timed out")
                    exists.set()
                if self._keepers:
                    exists.set()
                await asyncio.sleep(STANDARD.renewal)

    async def _read(self, tasks: asyncio.TaskGroup) -> None:
        requested = self._clock()
        fences = fences_in(await _stored(self._client))
        for key in self._keepers.keys() - fences.keys():
            self._keepers.pop(key)[1].cancel()
        for key, fence in fences.items():
            if key not in self._keepers:
                keeper = _LeaseKeeper(self._client, fence, self._clock, self._writer)
                self._keepers[key] = keeper, tasks.create_task(keeper.run())
            self._keepers[key][0].record_read(fence, requested)


class _LeaseKeeper:
    """The stand-in for one application."""

    def __init__(self, client: ApiClient, fence: Fence, clock: _Clock, writer: _Writer) -> None:
        self._client, self._clock, self._writer = client, clock, writer
        self._lease, self._renewal = Lease(fence), Renewal(clock)
        self._written, self._heard = fence.renewals, clock()
        """The last value of `renewals` that is no news, and when the federation last changed it."""
        self._challenge, self._challenged = "", -math.inf
        self._error = ""

    def record_read(self, fence: Fence, requested: float) -> None:
        before = self._lease.fence
        if fence.renewals not in (before.renewals, self._written) or fence.pauses != before.pauses:
            self._heard = self._clock()
        self._lease.record_read(fence, requested)

    async def run(self) -> None:
        while True:
            if (pause := self._heard + self._lease.fence.timers.silence - self._clock()) <= 0:
                pause, error = ROUND_SECONDS, ""
                try:
                    await self._renew_and_confirm()
                except Conflict:
                    pause = 1.0
                except (ApiError, BucketError, TimeoutError, ValueError) as failure:
                    pause, error = 2.0, str(failure) or "timed out"
                    if error != self._error:
                        log.warning("cannot keep the lease of %s: %s", self._lease.fence.key, error)
                self._error = error
            await asyncio.sleep(max(pause, 0.1))

    async def _renew_and_confirm(self) -> None:
        """Store a confirmation that rests on a write after its predecessor was read, for `Lease.record_counter`."""
        began, key = self._clock(), self._lease.fence.key
        if (before := fences_in(await _stored(self._client)).get(key)) is None:
            return
        self.record_read(before, began)
        if self._clock() < self._heard + before.timers.silence:
            return
        after = before
        try:
            after = await signed(self._client, before)
        except BucketError as error:
            log.warning("cannot sign the URLs of the fence of %s again: %s", key, error)
        try:
            if not self._lease.is_valid(self._clock()):
                after = await self._ask_nodes(after)
            if self._lease.is_valid(self._clock()):
                await self._renewal.write(after.witness)
                await self._renewal.require_no_revocation(after.witness)
                self._lease.record_bucket_renewal(before.term, began, now := self._clock())
                if self._lease.is_valid(now):
                    after = replace(after, renewals=before.renewals + 1, challenge="")
        except BucketError:
            await self._store(before, after)  # the nodes may still reach the bucket, and need the new URLs
            raise
        await self._store(before, after)

    async def _ask_nodes(self, fence: Fence) -> Fence:
        """Take over the lease from a node that has renewed it since it read the challenge, or store a new one."""
        pods = (await self._client.list(resources.PODS, namespace=fence.namespace))["items"]
        if not (hosts := fence.hosts(pod for pod in pods if _MIRROR not in annotations_of(pod))):
            return fence
        if fence.challenge != self._challenge or self._clock() > self._challenged + fence.timers.lease:
            self._challenge, self._challenged = secrets.token_hex(8), self._clock()
            return replace(fence, challenge=self._challenge)
        nodes = (node for node in (await self._client.list(resources.NODES))["items"] if name_of(node) in hosts)
        if any(answers_of(node).get(fence.term) == self._challenge for node in nodes):
            self._lease.extend(self._challenged)
        return fence

    async def _store(self, before: Fence, after: Fence) -> None:
        def on_write() -> None:
            self._written = after.renewals

        if after != before:
            await self._writer.store(before, after, on_write)


async def _stored(client: ApiClient) -> Object | None:
    try:
        async with asyncio.timeout(REQUEST_SECONDS):
            return await client.get(resources.CONFIG_MAPS, NAME, namespace=NAMESPACE)
    except NotFound:
        return None
