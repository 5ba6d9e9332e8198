"""
Tracks the last heartbeat of each pull-mode member. Pure; the time is passed in.

A heartbeat is a change to the member's Lease, timed by the local clock. The member's clock is irrelevant.
"""

import datetime as dt
from collections.abc import Collection
from dataclasses import dataclass, field

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time
from federation.membership.health import PROBE_INTERVAL

LATE = 1.5 * PROBE_INTERVAL
"""Seconds after which a heartbeat is missed. Two punctual heartbeats may fall into the same probe round."""
NEW = 10.0
"""A Lease seen for the first time counts as a heartbeat if it is younger than this many seconds."""


@dataclass(slots=True)
class Heartbeats:
    _renewed: dict[str, str] = field(default_factory=dict)
    """The last seen renewTime of each member's Lease."""
    _last_seen: dict[str, float] = field(default_factory=dict)

    def observe(self, name: str, lease: Object | None, now: float, clock: dt.datetime) -> float | None:
        """Return the time of the last heartbeat on the `now` clock, or None if none was seen. `clock` is wall time."""
        if lease is None:
            return self._last_seen.get(name)
        renewed = str((lease.get("spec") or {}).get("renewTime") or "")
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
