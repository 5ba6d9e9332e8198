"""
Tracks the last heartbeat of each pull-mode member. Pure; the time is passed in.

A heartbeat is a change to the member's Lease, timed by the local clock. The member's clock is irrelevant.
"""

import datetime as dt
from collections.abc import Callable, Collection
from dataclasses import dataclass, field

from cluster.machinery.objects import Object, annotations_of
from cluster.machinery.timestamps import parse_time
from federation.membership.agents import EXCUSE
from federation.membership.health import AGENT_RESTARTING, ANSWERED, PROBE_INTERVAL, Miss

LATE = 1.5 * PROBE_INTERVAL
"""Seconds after which a heartbeat is missed. Two punctual heartbeats may fall into the same probe round."""
NEW = 10.0
"""A Lease seen for the first time counts as a heartbeat if it is younger than this many seconds."""


def _renew_time(lease: Object) -> str:
    return str((lease.get("spec") or {}).get("renewTime") or "")


def excuse_text(miss: Miss, now: str) -> str:
    """Return the annotation EXCUSE. The time makes each report a change."""
    return f"{now} {miss.reason} {miss.message}"


def excuse_in(lease: Object) -> Miss | None:
    _, reason, message = (*annotations_of(lease).get(EXCUSE, "").split(" ", 2), "", "")[:3]
    is_known = reason in ANSWERED or reason == AGENT_RESTARTING
    return Miss(f"its agent reports that {message}"[:1024], reason) if is_known else None


@dataclass(slots=True)
class Heartbeats:
    beat_of: Callable[[Object], str] = _renew_time
    """Returns the part of a Lease whose changes count."""
    _renewed: dict[str, str] = field(default_factory=dict)
    """The last seen beat of each member's Lease."""
    _last_seen: dict[str, float] = field(default_factory=dict)

    def observe(self, name: str, lease: Object | None, now: float, clock: dt.datetime) -> float | None:
        """Return the time of the last heartbeat on the `now` clock, or None if none was seen. `clock` is wall time."""
        if lease is None:
            return self._last_seen.get(name)
        renewed = self.beat_of(lease)
        before = self._renewed.get(name)
        self._renewed[name] = renewed
        if before is None and not _is_new(lease, clock):
            # The Lease may be stale, so wait for its next renewal.
            return self._last_seen.get(name)
        if before != renewed:
            self._last_seen[name] = now
        return self._last_seen.get(name)

    def forget_others(self, names: Collection[str]) -> None:
        for known in (self._renewed, self._last_seen):
            for name in [known_name for known_name in known if known_name not in names]:
                del known[name]


def is_late(received: float | None, now: float) -> bool:
    return received is None or now - received > LATE


def _is_new(lease: Object, clock: dt.datetime) -> bool:
    try:
        created = parse_time(lease["metadata"].get("creationTimestamp") or "")
    except ValueError:
        return False
    return abs((clock - created).total_seconds()) < NEW
