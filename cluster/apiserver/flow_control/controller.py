"""
The server's entry point to API Priority and Fairness: classifies a request, then acquires its seats.

The configuration is reloaded, and cached classifications are dropped, whenever a FlowSchema or
PriorityLevelConfiguration changes. Seats are lent and reclaimed every ten seconds according to demand.
"""

import asyncio
import hashlib
from collections.abc import Callable

from cluster import prometheus_text
from cluster.apiserver.flow_control import limits, schemas
from cluster.apiserver.flow_control.conditions import FLOW_SCHEMAS, PRIORITY_LEVELS
from cluster.apiserver.flow_control.level import Level, Rejected, Seat
from cluster.apiserver.flow_control.schemas import FlowSchema
from cluster.apiserver.registry.kinds import Kind
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.requests import Attributes
from cluster.clock import monotonic
from cluster.machinery.memo import KIB, MIB, Memo, size_of
from cluster.machinery.status_errors import TooManyRequests

ADJUST_SECONDS = 10.0
OBJECTS_PER_SEAT, MAX_SEATS = 100, 10
"""A list's seats depend on the number of objects it scans. Every other request takes one seat."""
_WAIT_SHARE = 0.25
"""The fraction of its timeout that a request can spend in a queue."""


def list_width(kind: Kind, namespace: str) -> int:
    """Return the seats for a list, based on the number of objects it scans."""
    return min(max(kind.cache.count(namespace) // OBJECTS_PER_SEAT, 1), MAX_SEATS)


class Flow:
    """The classification of a request. It is valid until `FlowControl.generation` changes."""

    __slots__ = ("hash", "headers", "level", "lines")

    def __init__(self, level: Level, number: int, schema_uid: str) -> None:
        self.level = level
        self.hash = number
        self.headers = {
            "X-Kubernetes-PF-FlowSchema-UID": schema_uid,
            "X-Kubernetes-PF-PriorityLevel-UID": level.settings.uid,
        }
        """The response headers that identify the FlowSchema and priority level."""
        self.lines = "".join(f"{name}: {value}\r\n" for name, value in self.headers.items()).encode()
        """The same headers, encoded as HTTP header lines."""


class FlowControl:
    """The flow control state of the server. `run` needs a task."""

    def __init__(self, registry: Registry, server_seats: int, clock: Callable[[], float] = monotonic) -> None:
        self._registry = registry
        self._server_seats = server_seats
        self._clock = clock
        self._levels: dict[str, Level] = {}
        self._seats: dict[str, limits.Seats] = {}
        self._demand: dict[str, limits.Demand] = {}
        self._schemas: list[FlowSchema] = []
        self._flow_cache: Memo[tuple[object, ...], Flow] = Memo("flows", 8 * MIB, entry_limit=8 * KIB)
        self._stale = True
        self.generation = 0
        for resource in (FLOW_SCHEMAS, PRIORITY_LEVELS):
            registry.kind(resource).cache.subscribe(lambda change: self._invalidate(), self._invalidate)

    async def run(self) -> None:
        """Periodically lend and reclaim seats according to demand, until cancelled."""
        while True:
            await asyncio.sleep(ADJUST_SECONDS)
            self.adjust()

    # Classification.

    def classify(self, attributes: Attributes) -> Flow:
        """Return the request's flow. This never fails, because the catch-all schema matches everything."""
        if self._stale:
            self._configure()
        user = attributes.user
        key = (
            user.name, user.groups, attributes.verb, attributes.group, attributes.resource,
            attributes.subresource, attributes.namespace,
            "" if attributes.is_resource else attributes.path,
        )  # fmt: skip
        flow = self._flow_cache.get(key)
        if flow is None:
            flow = self._flow_cache.put(key, self._find(attributes), size_of(key, limit=8 * KIB) + 600)
        return flow

    def _find(self, attributes: Attributes) -> Flow:
        schema = next((candidate for candidate in self._schemas if candidate.matches(attributes)), schemas.CATCH_ALL)
        flow_key = f"{schema.name}\0{schema.flow_of(attributes)}".encode()
        number = int.from_bytes(hashlib.blake2b(flow_key, digest_size=8).digest())
        return Flow(self._levels[schema.level], number, schema.uid)

    def width(self, attributes: Attributes) -> int:
        """Return the number of seats that the request takes."""
        if attributes.verb != "list":
            return 1
        kind = self._registry.find(attributes.group, attributes.version, attributes.resource)
        return 1 if kind is None or attributes.name else list_width(kind, attributes.namespace)

    # Seats.

    async def enter(self, flow: Flow, width: int, seconds: float) -> Seat:
        """
        Wait for a seat for a fraction of the request's timeout, `seconds`.

        Raises TooManyRequests, either immediately or after waiting.
        """
        try:
            return await flow.level.wait(flow.hash, width, seconds * _WAIT_SHARE)
        except Rejected:
            raise TooManyRequests("Too many requests, please try again later.", retry_after=1) from None

    # Configuration.

    def _invalidate(self) -> None:
        self._stale = True
        self.generation += 1

    def _configure(self) -> None:
        self._stale = False
        self._flow_cache.clear()
        settings = {level.name: level for level in map(limits.read_level, self._registry.list(PRIORITY_LEVELS))}
        for mandatory in (limits.EXEMPT, limits.CATCH_ALL):
            settings.setdefault(mandatory.name, mandatory)
        for name, own in settings.items():
            if name in self._levels:
                self._levels[name].use(own)
            else:
                self._levels[name] = Level(own, self._clock)
        # A deleted level accepts no new requests, but still dispatches its queued ones.
        gone = [name for name in self._levels if name not in settings]
        for name in gone:
            if not self._levels[name].waiting and not self._levels[name].used:
                del self._levels[name]
        self._seats = limits.divide_seats(self._server_seats, list(settings.values()))
        self._schemas = schemas.in_order(map(schemas.read_schema, self._registry.list(FLOW_SCHEMAS)), settings)
        self._lend()

    def adjust(self) -> None:
        """Recompute lending and borrowing from the demand of the last period."""
        self._demand = {name: demand for name, demand in self._demand.items() if name in self._levels}
        for name, level in self._levels.items():
            average, deviation, high = level.take_demand()
            before = self._demand.get(name, limits.Demand()).smoothed
            self._demand[name] = limits.Demand.after(average, deviation, high, before)
        if not self._stale:
            self._lend()

    def _lend(self) -> None:
        exempt = frozenset(name for name in self._seats if self._levels[name].settings.exempt)
        if not self._demand:
            present = {name: seats.nominal for name, seats in self._seats.items()}
        else:
            present = limits.adjust(self._server_seats, self._seats, exempt, self._demand)
        for name, seats in present.items():
            self._levels[name].set_limit(max(seats, 1))

    # Metrics.

    def render(self) -> list[str]:
        """Return the lines for /metrics."""
        samples: dict[str, list[str]] = {}

        def add(suffix: str, value: float, **labels: str) -> None:
            metric = f"apiserver_flowcontrol_{suffix}"
            samples.setdefault(metric, []).append(prometheus_text.sample(metric, labels, value))

        for name, level in self._levels.items():
            add("nominal_limit_seats", self._seats[name].nominal if name in self._seats else 0, priority_level=name)
            add("current_limit_seats", level.limit, priority_level=name)
            add("current_executing_seats", level.used, priority_level=name)
            add("current_inqueue_requests", level.waiting, priority_level=name)
            add("dispatched_requests_total", level.dispatched, priority_level=name)
            for reason, times in level.rejected.items():
                if times:
                    add("rejected_requests_total", times, priority_level=name, reason=reason)
        samples.setdefault("apiserver_flowcontrol_rejected_requests_total", [])
        return prometheus_text.counters_and_gauges(samples)
