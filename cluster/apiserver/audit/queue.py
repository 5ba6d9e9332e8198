"""
The event queue of one audit backend.

A single task delivers events in order, so a slow disk or an unreachable webhook delays requests only in the blocking
modes. The backends are in log_file.py and webhook.py.
Source: k8s.io/apiserver, plugin/pkg/audit/buffered and plugin/pkg/audit/truncate.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

import orjson

from cluster.apiserver.limits.share import WHOLE, Share
from cluster.clock import monotonic
from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

BATCH, BLOCKING, STRICT = "batch", "blocking", "blocking-strict"
MODES = (BATCH, BLOCKING, STRICT)
_LOG_INTERVAL = 10.0
"""The minimum number of seconds between log messages about lost events."""

Deliver = Callable[[Sequence[bytes]], Awaitable[None]]
"""Delivers encoded events. Raises OSError on failure."""


@dataclass(frozen=True, slots=True)
class QueueSettings:
    mode: str
    buffer_size: int
    """The number of events buffered in batch mode. Further events are dropped and counted."""
    max_batch: int
    max_wait: float
    """Seconds to wait for a batch to fill."""
    throttle_qps: float
    """The average number of batches per second; 0 for no limit."""
    throttle_burst: int
    max_event_bytes: int
    """Larger events are logged without their bodies; 0 for no limit."""
    max_batch_bytes: int


class AuditQueue:
    """Buffers audit events. Requests call `put`, a task calls `run`, and shutdown calls `drain`."""

    def __init__(self, name: str, settings: QueueSettings, deliver: Deliver, share: Share = WHOLE) -> None:
        self._share = share
        self._name = name
        self._settings = settings
        self._deliver = deliver
        self._waiting: deque[tuple[bytes, asyncio.Future[bool] | None]] = deque()
        self._filled = asyncio.Event()
        self._full = asyncio.Event()
        self._tokens, self._refilled = float(share.of(settings.throttle_burst)), monotonic()
        self._last_logged = 0.0
        self._sending: asyncio.Task[None] | None = None
        self._unconfirmed = 0
        """The number of events in the batch that is being delivered."""
        self.delivered = 0
        self.lost = 0

    @property
    def strict(self) -> bool:
        return self._settings.mode == STRICT

    def put(self, event: Object) -> asyncio.Future[bool] | None:
        """Enqueue an event. In the blocking modes, return a future that resolves to False if the event was lost."""
        data = self._encode(event)
        if data is None:
            return None
        blocking = self._settings.mode != BATCH
        if not blocking and len(self._waiting) >= self._settings.buffer_size:
            self._record_lost(1, "audit buffer queue blocked")
            return None
        done = asyncio.get_running_loop().create_future() if blocking else None
        self._waiting.append((data, done))
        self._filled.set()
        if len(self._waiting) >= self._settings.max_batch:
            self._full.set()
        return done

    async def run(self) -> None:
        """Deliver events until cancelled. A batch that is being delivered is left for `drain` to finish."""
        while True:
            await self._filled.wait()
            if self._settings.mode == BATCH and self._settings.max_wait:
                await self._until_full()
            await self._until_allowed()
            self._sending = asyncio.create_task(self._send(self._take()), name=f"audit batch for {self._name}")
            await asyncio.shield(self._sending)

    async def drain(self) -> None:
        """Deliver the remaining events without waiting for full batches. Call this after cancelling `run`."""
        try:
            if self._sending is not None and not self._sending.done():
                await self._sending
            while self._waiting:
                await self._send(self._take())
        except asyncio.CancelledError:
            log.error("audit backend %s lost %d events at shutdown", self._name, self._unconfirmed + len(self._waiting))
            raise

    async def _until_full(self) -> None:
        try:
            async with asyncio.timeout(self._settings.max_wait):
                await self._full.wait()
        except TimeoutError:
            pass  # send the partial batch

    async def _until_allowed(self) -> None:
        """Wait for the rate limiter, a token bucket with one token per batch."""
        rate = self._settings.throttle_qps / self._share.processes
        while rate:
            now = monotonic()
            self._tokens = min(
                self._share.of(self._settings.throttle_burst), self._tokens + (now - self._refilled) * rate
            )
            self._refilled = now
            if self._tokens >= 1:
                self._tokens -= 1
                return
            await asyncio.sleep((1 - self._tokens) / rate)

    def _take(self) -> list[tuple[bytes, asyncio.Future[bool] | None]]:
        batch: list[tuple[bytes, asyncio.Future[bool] | None]] = []
        size = 0
        while self._waiting and len(batch) < self._settings.max_batch:
            data = self._waiting[0][0]
            if batch and self._settings.max_batch_bytes and size + len(data) > self._settings.max_batch_bytes:
                break
            batch.append(self._waiting.popleft())
            size += len(data)
        if not self._waiting:
            self._filled.clear()
        if len(self._waiting) < self._settings.max_batch:
            self._full.clear()
        return batch

    async def _send(self, batch: list[tuple[bytes, asyncio.Future[bool] | None]]) -> None:
        self._unconfirmed = len(batch)
        try:
            await self._deliver([data for data, _ in batch])
        except OSError as error:
            good = False
            self._record_lost(len(batch), str(error) or type(error).__name__)
        except BaseException:
            for _, done in batch:
                if done is not None and not done.done():
                    done.set_result(False)
            raise
        else:
            good = True
            self.delivered += len(batch)
        for _, done in batch:
            if done is not None and not done.done():
                done.set_result(good)

    def _encode(self, event: Object) -> bytes | None:
        data = orjson.dumps(event)
        limit = self._settings.max_event_bytes
        if not limit or len(data) <= limit:
            return data
        kept = {key: value for key, value in event.items() if key not in ("requestObject", "responseObject")}
        if len(kept) < len(event):
            kept["annotations"] = {**(event.get("annotations") or {}), "audit.k8s.io/truncated": "true"}
            data = orjson.dumps(kept)
        if len(data) > limit:
            self._record_lost(1, "event is too large even after truncating")
            return None
        return data

    def _record_lost(self, number: int, reason: str) -> None:
        self.lost += number
        now = monotonic()
        if now - self._last_logged > _LOG_INTERVAL or not self._last_logged:
            self._last_logged = now
            log.error("audit backend %s lost %d events, %d so far: %s", self._name, number, self.lost, reason)
