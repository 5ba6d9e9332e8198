"""
Notices a dead node before its cluster does, from the Lease that its kubelet renews. Pure.

All times are on the federation's own clock. See federation/decisions/0050-short-leases.md.
"""

import datetime as dt
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from cluster.data.leases.timers import SHORT
from cluster.machinery.objects import Object, name_of
from cluster.machinery.timestamps import format_time

LATE_SECONDS, DOUBT_SECONDS = 1.5, 60.0
"""A heartbeat is late from this long after it was due, until this long."""
_LONGEST_GAP = 3.0
"""More time between two readings does not count, because the kubelets may have been unable to write too."""


@dataclass(frozen=True, slots=True)
class Silence:
    """What the heartbeats of the nodes with an application's claims show."""

    origin: str = ""
    is_late: bool = False
    dead: Mapping[str, str] = field(default_factory=dict)
    """When the heartbeat was due, for each node that has been silent for a whole short lease since."""


@dataclass(slots=True)
class _Heartbeat:
    renewed: str
    overdue: float
    """Negative until the next one is due."""
    due: str = ""


class Heartbeats:
    """Those of one cluster."""

    def __init__(self) -> None:
        self._nodes: dict[str, _Heartbeat] = {}
        self._read_at = 0.0

    def record(self, leases: Iterable[Object], now: float, time: dt.datetime) -> None:
        """Record the result of a consistent read. A kubelet renews its Lease after a quarter of its duration."""
        passed, self._read_at = now - self._read_at, now
        before, self._nodes = self._nodes, {}
        for lease in leases:
            spec = lease.get("spec") or {}
            renewed, interval = spec.get("renewTime") or "", (spec.get("leaseDurationSeconds") or 40) / 4
            if (heartbeat := before.get(name_of(lease))) is None or heartbeat.renewed != renewed:
                heartbeat = _Heartbeat(renewed, -interval)
            elif passed <= _LONGEST_GAP:
                heartbeat.overdue += passed
            if heartbeat.overdue >= SHORT.lease and not heartbeat.due:
                heartbeat.due = format_time(time - dt.timedelta(seconds=heartbeat.overdue))
            self._nodes[name_of(lease)] = heartbeat

    def silence(self, origin: str, nodes: Collection[str], urgent: Collection[str] | None = None) -> Silence:
        """Only the `urgent` nodes count as late. The Pods of any other one need their lease on its successor."""
        own = {name: self._nodes[name] for name in nodes if name in self._nodes}
        is_late = any(
            LATE_SECONDS <= heartbeat.overdue < DOUBT_SECONDS
            for name, heartbeat in own.items()
            if urgent is None or name in urgent
        )
        dead = {name: heartbeat.due for name, heartbeat in own.items() if heartbeat.due}
        return Silence(origin, is_late, dead) if is_late or dead else Silence()
