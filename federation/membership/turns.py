"""A member's turn for maintenance, which the federation records in `Cluster.status.turn`. Pure."""

import datetime as dt
from enum import StrEnum

import msgspec

from cluster.data.leases.maintenance import Announcement
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time

WINDOW, REMEDY = "window/", "remedy/"
"""The prefixes of a request: the ID from the member's window or command follows, or the name of a ClusterRemedy."""
MEMBER, TURN = "federation.hanse.io/maintained-cluster", "federation.hanse.io/turn"
"""Labels of a DataOperation: the UID of the Cluster, and a digest of its turn. Admission reserves them."""
_MARGIN_SECONDS = 300


class Phase(StrEnum):
    WAITING = "Waiting"
    LEAVING = "Leaving"
    GRANTED = "Granted"
    RETURNING = "Returning"
    FAILED = "Failed"
    """A move has failed. Other members may have their turns, and this one waits for its next request."""


class Resident(msgspec.Struct, frozen=True):
    """An application that ran in the member when its turn began. The first namespace stands for a group."""

    namespace: str
    schedule: str
    standby: str = ""
    """Where it runs meanwhile. Empty if it stays."""


class Turn(msgspec.Struct, frozen=True, rename="camel"):
    """No field is omitted, so a merge patch replaces all of them."""

    request: str
    downtime_seconds: int
    start_time: str
    phase_time: str
    phase: Phase = Phase.WAITING
    applications: tuple[Resident, ...] = ()
    message: str = ""
    """What it waits for. In the phase Granted, why no further host may reboot."""
    failure: str = ""
    is_moving: bool = False
    affected: tuple[str, ...] = ()
    """NAMESPACE/SCHEDULE of each application that had its data or a standby in the member when the turn began."""
    announcement: Announcement | None = None
    """The member's last drain or reboot."""

    @property
    def is_active(self) -> bool:
        return self.phase not in (Phase.WAITING, Phase.FAILED)

    @property
    def tolerated_seconds(self) -> int:
        """The seconds for which the member may be away before that is a problem."""
        return self.downtime_seconds + _MARGIN_SECONDS

    def seconds_in_phase(self, now: dt.datetime) -> float:
        return (now - parse_time(self.phase_time)).total_seconds()


def turn_of(cluster: Object) -> Turn | None:
    stored = (cluster.get("status") or {}).get("turn")
    return msgspec.convert(stored, Turn) if stored else None


def describe_turn(turn: Turn) -> str:
    """Completes "The maintenance of east"."""
    what = {
        Phase.WAITING: "waits",
        Phase.LEAVING: "is being prepared",
        Phase.GRANTED: "is in progress",
        Phase.RETURNING: "is ending",
        Phase.FAILED: "has failed",
    }[turn.phase]
    return ": ".join(filter(None, (what, (turn.message or turn.failure).rstrip("."))))
