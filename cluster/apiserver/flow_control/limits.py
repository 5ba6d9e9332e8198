"""
Computes the seats of each priority level: its share of the server's, minus lent seats, plus borrowed seats.

Pure functions. Source: k8s.io/apiserver, pkg/util/flowcontrol/apf_controller.go and conc_alloc.go.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cluster.machinery.objects import Object

SMOOTHING = 0.977
"""The weight of past demand in each period, which gives a half-life of five minutes."""


@dataclass(frozen=True, slots=True)
class LevelSettings:
    """One PriorityLevelConfiguration. A level without queues rejects requests if no seat is free."""

    name: str
    uid: str
    exempt: bool
    shares: int
    lendable_percent: int
    borrowing_percent: int | None
    """The borrowing limit as a percentage of the nominal seats; None for no limit."""
    queues: int = 0
    hand_size: int = 1
    queue_length: int = 0


EXEMPT = LevelSettings("exempt", "", True, 0, 0, None)
CATCH_ALL = LevelSettings("catch-all", "", False, 5, 0, None)


def read_level(obj: Object) -> LevelSettings:
    """Parse a stored (and therefore defaulted and valid) PriorityLevelConfiguration."""
    metadata, spec = obj["metadata"], obj["spec"]
    exempt = spec["type"] == "Exempt"
    settings = spec.get("exempt" if exempt else "limited") or {}
    queuing = (settings.get("limitResponse") or {}).get("queuing") or {}
    return LevelSettings(
        name=metadata["name"],
        uid=metadata.get("uid", ""),
        exempt=exempt,
        shares=settings.get("nominalConcurrencyShares", 0 if exempt else 30),
        lendable_percent=settings.get("lendablePercent") or 0,
        borrowing_percent=settings.get("borrowingLimitPercent"),
        queues=queuing.get("queues", 0),
        hand_size=queuing.get("handSize", 1),
        queue_length=queuing.get("queueLengthLimit", 0),
    )


@dataclass(frozen=True, slots=True)
class Seats:
    """A level's nominal seats, and its lower and upper bounds under lending and borrowing."""

    nominal: int
    minimum: int
    maximum: int


def divide_seats(server: int, levels: Sequence[LevelSettings]) -> dict[str, Seats]:
    """Divide the `server` seats among the levels according to their shares."""
    total = sum(level.shares for level in levels) or 1
    seats = {}
    for level in levels:
        nominal = math.ceil(server * level.shares / total)
        lendable = round(nominal * level.lendable_percent / 100)
        if level.borrowing_percent is None:
            maximum = max(server, nominal)
        else:
            maximum = nominal + round(nominal * level.borrowing_percent / 100)
        seats[level.name] = Seats(nominal, nominal - lendable, maximum)
    return seats


@dataclass(frozen=True, slots=True)
class Demand:
    """The seat demand of a level's running and queued requests in the last period."""

    average: float = 0.0
    deviation: float = 0.0
    high: float = 0.0
    smoothed: float = 0.0

    @staticmethod
    def after(average: float, deviation: float, high: float, before: float) -> "Demand":
        """
        Smooth the demand, so that it rises immediately and decays slowly. `before` is the previous smoothed value.
        """
        envelope = min(average + deviation, high)
        return Demand(average, deviation, high, max(envelope, SMOOTHING * before + (1 - SMOOTHING) * envelope))


def adjust(
    server: int, seats: Mapping[str, Seats], exempt: frozenset[str], demand: Mapping[str, Demand]
) -> dict[str, int]:
    """Return each level's current limit: at least its minimum, with the remaining seats allocated by demand."""
    minimum, target = {}, {}
    for name, own in seats.items():
        wanted = demand.get(name, Demand())
        minimum[name] = max(
            own.minimum, math.ceil(min(own.nominal, wanted.high) if name not in exempt else wanted.high)
        )
        target[name] = max(float(minimum[name]), wanted.smoothed)
    limited = [name for name in seats if name not in exempt]
    left = server - sum(minimum[name] for name in seats if name in exempt)
    maximum = {name: max(seats[name].maximum, minimum[name]) for name in limited}
    fraction = _fair_fraction(left, [(minimum[name], maximum[name], target[name]) for name in limited])
    return {
        name: max(1, round(min(maximum[name], max(minimum[name], fraction * target[name]))))
        if name in maximum
        else minimum[name]
        for name in seats
    }


def _fair_fraction(total: int, levels: Sequence[tuple[float, float, float]]) -> float:
    """Return the factor for which the scaled, clamped targets add up to `total`, or come closest to it."""

    def used(fraction: float) -> float:
        return sum(min(maximum, max(minimum, fraction * target)) for minimum, maximum, target in levels)

    low, high = 0.0, 1.0
    while used(high) < total and high < 1e9:
        low, high = high, high * 2
    for _ in range(60):
        middle = (low + high) / 2
        low, high = (middle, high) if used(middle) < total else (low, middle)
    return high
