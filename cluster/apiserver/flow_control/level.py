"""
A priority level: its seats and its request queues.

Shuffle sharding assigns each flow a hand of a few queues, so a heavy flow fills only its own queues. Seats go to the
queue that has received the least service: start-time fair queuing, measured in seat-seconds. Only `wait` blocks, and
everything runs in one event loop.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from cluster.apiserver.flow_control.limits import LevelSettings

ESTIMATED_SECONDS = 0.003
"""The estimated duration of a request, used until it finishes."""


class Rejected(Exception):
    """The request was rejected. The reason is concurrency-limit, queue-full or time-out."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class _Queue:
    __slots__ = ("start", "waiting")

    def __init__(self) -> None:
        self.waiting: deque[_Waiter] = deque()
        self.start = 0.0
        """The virtual start time of the queue's next request."""

    @property
    def seats(self) -> int:
        return sum(waiter.width for waiter in self.waiting)


@dataclass(slots=True, eq=False)
class _Waiter:
    width: int
    future: "asyncio.Future[Seat]"


class Seat:
    """The seats held by a running request. `leave` releases them and is idempotent."""

    __slots__ = ("_began", "_level", "_queue", "width")

    def __init__(self, level: "Level", queue: _Queue | None, width: int, began: float) -> None:
        self._level: Level | None = level
        self._queue = queue
        self._began = began
        self.width = width

    def leave(self) -> None:
        level, self._level = self._level, None
        if level is not None:
            level.left(self.width, self._queue, self._began)


class Level:
    def __init__(self, settings: LevelSettings, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._virtual = 0.0
        self._queues: list[_Queue] = []
        self._busy: set[_Queue] = set()
        """The non-empty queues."""
        self.limit = 1
        self.used = 0
        """The number of occupied seats."""
        self.waiting = 0
        """The number of queued requests."""
        self._waiting_seats = 0
        self.dispatched = 0
        self.rejected = {"concurrency-limit": 0, "queue-full": 0, "time-out": 0}
        self._since = clock()
        self._sum = self._squares = self._high = 0.0
        self._window = self._since
        self.use(settings)

    def use(self, settings: LevelSettings) -> None:
        """Apply new settings. Queued requests keep their position."""
        self.settings = settings
        kept = [queue for queue in self._queues if queue.waiting]
        fresh = max(settings.queues - len(kept), 0)
        self._queues = kept + [_Queue() for _ in range(fresh)] if settings.queues else kept
        if settings.exempt:
            self._dispatch()

    def set_limit(self, seats: int) -> None:
        self.limit = seats
        self._dispatch()

    # Acquiring and releasing seats.

    def try_enter(self, width: int) -> Seat | None:
        """Return a seat if one is free and no request is queued, otherwise None."""
        if not self.settings.exempt and (self.waiting or not self._has_free_seats(width)):
            return None
        return self._seat(None, width)

    async def wait(self, flow: int, width: int, seconds: float) -> Seat:
        """Wait up to `seconds` for a seat. `flow` is the hash of the flow. Raises Rejected."""
        seat = self.try_enter(width)
        if seat is not None:
            return seat
        if not self.settings.queues:
            raise self._reject("concurrency-limit")
        queue = self._shortest_queue(flow)
        if len(queue.waiting) >= self.settings.queue_length:
            raise self._reject("queue-full")
        waiter = _Waiter(width, asyncio.get_running_loop().create_future())
        self._enqueue(queue, waiter)
        try:
            async with asyncio.timeout(seconds):
                return await waiter.future
        except BaseException as error:
            self._cancel(queue, waiter)
            if isinstance(error, TimeoutError):
                raise self._reject("time-out") from None
            raise

    def left(self, width: int, queue: _Queue | None, began: float) -> None:
        self._sample_demand()
        self.used -= width
        if queue is not None:
            queue.start += width * (self._clock() - began - ESTIMATED_SECONDS)
        self._dispatch()

    def _has_free_seats(self, width: int) -> bool:
        # A request that needs more seats than the level has runs alone.
        return self.used + width <= self.limit or (width > self.limit and self.used == 0)

    def _seat(self, queue: _Queue | None, width: int) -> Seat:
        self._sample_demand()
        self.used += width
        self.dispatched += 1
        return Seat(self, queue, width, self._clock())

    def _reject(self, reason: str) -> Rejected:
        self.rejected[reason] += 1
        return Rejected(reason)

    def _shortest_queue(self, flow: int) -> _Queue:
        """Return the shortest queue in the flow's hand."""
        cards = list(range(len(self._queues)))
        hand = []
        for _ in range(min(self.settings.hand_size, len(cards))):
            flow, at = divmod(flow, len(cards))
            cards[at], cards[-1] = cards[-1], cards[at]
            hand.append(self._queues[cards.pop()])
        return min(hand, key=lambda queue: queue.seats)

    def _enqueue(self, queue: _Queue, waiter: _Waiter) -> None:
        self._sample_demand()
        if not queue.waiting:
            queue.start = max(queue.start, self._virtual)
            self._busy.add(queue)
        queue.waiting.append(waiter)
        self.waiting += 1
        self._waiting_seats += waiter.width
        self._dispatch()

    def _cancel(self, queue: _Queue, waiter: _Waiter) -> None:
        """Remove a cancelled waiter, releasing its seat if it has just been given one."""
        if waiter in queue.waiting:
            self._sample_demand()
            queue.waiting.remove(waiter)
            self._on_dequeued(queue, waiter)
        elif waiter.future.done() and not waiter.future.cancelled():
            waiter.future.result().leave()

    def _on_dequeued(self, queue: _Queue, waiter: _Waiter) -> None:
        self.waiting -= 1
        self._waiting_seats -= waiter.width
        if not queue.waiting:
            self._busy.discard(queue)

    def _dispatch(self) -> None:
        while self._busy:
            queue = min(
                self._busy, key=lambda busy_queue: busy_queue.start + busy_queue.waiting[0].width * ESTIMATED_SECONDS
            )
            waiter = queue.waiting[0]
            if not waiter.future.done():
                if not self.settings.exempt and not self._has_free_seats(waiter.width):
                    return
                self._virtual = max(self._virtual, queue.start)
                queue.start += waiter.width * ESTIMATED_SECONDS
                waiter.future.set_result(self._seat(queue, waiter.width))
            queue.waiting.popleft()
            self._on_dequeued(queue, waiter)

    # Demand.

    def _sample_demand(self) -> None:
        """Accumulate the seat demand since the last change. Call this before changing seats or queues."""
        now = self._clock()
        wanted = self.used + self._waiting_seats
        self._sum += wanted * (now - self._since)
        self._squares += wanted * wanted * (now - self._since)
        self._high = max(self._high, wanted)
        self._since = now

    def take_demand(self) -> tuple[float, float, float]:
        """Return the mean, standard deviation and maximum of the seat demand since the last call."""
        self._sample_demand()
        seconds = max(self._since - self._window, 1e-9)
        average = self._sum / seconds
        deviation = max(self._squares / seconds - average * average, 0.0) ** 0.5
        high = max(self._high, float(self.used + self._waiting_seats))
        self._sum = self._squares = 0.0
        self._high, self._window = float(self.used + self._waiting_seats), self._since
        return average, deviation, high
