"""Concurrency limits, metrics and draining for requests, shared by the fast path and the handler."""

import asyncio
from collections.abc import Callable

from cluster.apiserver.flow_control.controller import Flow, FlowControl
from cluster.apiserver.flow_control.level import Seat
from cluster.apiserver.non_resource.metrics import RequestMetrics
from cluster.apiserver.requests import Attributes
from cluster.apiserver.router import Route
from cluster.machinery.status_errors import TooManyRequests

_READS = frozenset({"get", "list", "watch"})
_LEADERS = frozenset({"kube-controller-manager", "kube-scheduler"})


class Slot:
    """The slot of a running request. Call `leave` when it finishes; the response may still be in transit."""

    __slots__ = ("_in_flight", "_read", "_seat", "flow")

    def __init__(self, in_flight: "InFlight", seat: Seat | None, flow: Flow | None, *, read: bool) -> None:
        self._in_flight: InFlight | None = in_flight
        self._seat = seat
        self._read = read
        self.flow = flow
        """The request's flow; None if API Priority and Fairness is disabled."""

    def delegate(self) -> None:
        """Release the seat when the request is proxied to another server. The request still counts as running."""
        seat, self._seat = self._seat, None
        if seat is not None:
            seat.leave()

    def leave(self) -> None:
        in_flight, self._in_flight = self._in_flight, None
        if in_flight is not None:
            if self._seat is not None:
                self._seat.leave()
            in_flight.left(read=self._read)


class InFlight:
    """
    Tracks running requests, except watches and streams.

    With `flow_control`, the priority levels share the sum of both limits. Otherwise reads and writes have separate
    limits.
    """

    def __init__(
        self, metrics: RequestMetrics, max_reads: int, max_writes: int, flow_control: FlowControl | None = None
    ) -> None:
        self.metrics = metrics
        self.flow_control = flow_control
        self._limits = {True: max_reads, False: max_writes}
        self._running = {True: 0, False: 0}
        self._arriving = 0
        self._idle = asyncio.Event()
        self._idle.set()
        self.draining = False
        """Set during shutdown. Responses then have `Connection: close`."""
        self.keeps_leaders = True
        """Whether leaders keep their connections while draining. They exit if they cannot renew their Leases."""

    def closes_after(self, resource: str, name: str) -> bool:
        """Return whether the response to a request for this object is the last one on its connection."""
        return self.draining and not (self.keeps_leaders and resource == "leases" and name in _LEADERS)

    def try_enter_read(self, flow: Flow | None, width: int) -> Slot | None:
        """Return a slot for a read if one is free, without waiting."""
        if flow is not None:
            seat = flow.level.try_enter(width)
            return None if seat is None else self._enter(seat, flow, read=True)
        return self._enter(None, None, read=True) if self._running[True] < self._limits[True] else None

    def try_enter_write(self, flow: Flow | None) -> Slot | None:
        """Return a slot for a write if one is free, without waiting."""
        if flow is not None:
            seat = flow.level.try_enter(1)
            return None if seat is None else self._enter(seat, flow, read=False)
        return self._enter(None, None, read=False) if self._running[False] < self._limits[False] else None

    async def enter(self, attributes: Attributes, seconds: float) -> Slot:
        """Acquire a slot for a request whose timeout is `seconds`. Raises TooManyRequests, possibly after waiting."""
        read = attributes.verb in _READS
        if self.flow_control is not None:
            flow = self.flow_control.classify(attributes)
            seat = await self.flow_control.enter(flow, self.flow_control.width(attributes), seconds)
            return self._enter(seat, flow, read=read)
        if self._running[read] >= self._limits[read]:
            raise TooManyRequests("Too many requests, please try again later.", retry_after=1)
        return self._enter(None, None, read=read)

    def _enter(self, seat: Seat | None, flow: Flow | None, *, read: bool) -> Slot:
        self._running[read] += 1
        if self.draining:
            self._idle.clear()
        return Slot(self, seat, flow, read=read)

    def left(self, *, read: bool) -> None:
        """Count a request as finished. Called by `Slot.leave`."""
        self._running[read] -= 1
        if self.draining and not self._is_busy():
            self._idle.set()

    def delay_drain(self) -> Callable[[], None]:
        """Make `drained` wait for a request that has no slot. Call the result once, when it has ended."""
        self._arriving += 1

        def ended() -> None:
            self._arriving -= 1
            if not self._is_busy():
                self._idle.set()

        return ended

    def _is_busy(self) -> bool:
        return self._arriving > 0 or any(self._running.values())

    def ended(self, route: Route, status: int, seconds: float) -> None:
        """Record a response in the metrics."""
        self.metrics.count(route, status, seconds)

    def ended_with(self, route: Route, status: int) -> Callable[[float], None]:
        """Return a faster form of `ended` for one route and status. Call it with the duration in seconds."""
        return self.metrics.counter(route, status)

    async def drained(self, seconds: float) -> bool:
        """Wait until no request is running. Return False on timeout."""
        try:
            async with asyncio.timeout(seconds):
                while self._is_busy():  # a request can leave its slot and then delay the drain
                    self._idle.clear()
                    await self._idle.wait()
        except TimeoutError:
            return False
        return True
