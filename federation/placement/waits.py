"""How long a failover waits for a lost cluster. Pure. See federation/decisions/0050-short-leases.md."""

from typing import NamedTuple

from cluster.data.leases.timers import SHORT, STANDARD, Timers
from cluster.machinery.objects import Object

FROM_OBJECTIVE = "FromObjective"
"""A value of `failover.data.timers`."""
SHORTEST_RECOVERY = 45
"""A lower objective shortens no timer, because a link that is lost for ten seconds must stop nothing."""
SLOW_MEMBER_SECONDS = 30
"""A move or a restore waits at least this long for a cluster that stops responding, because it may only be slow."""
_STANDARD_RECOVERY = 100
"""Half of it is enough to notice a loss, and then to wait for a standard lease."""
_NOTICE_SECONDS = 12
"""For the cluster to become Unreachable, and to prepare the standby afterwards."""


class Waits(NamedTuple):
    toleration: int
    lease: Timers | None
    """None without fencing."""

    @property
    def delay(self) -> int:
        """Return how long after the last contact a failover can switch at the earliest."""
        return max(self.toleration, self.lease.wait if self.lease else 0)


def waits_of(failover: Object) -> Waits:
    """The federation spends half of a recovery objective on waiting, and leaves the rest to the application."""
    data = failover.get("data") or {}
    toleration, lease = failover.get("tolerationSeconds", 30), STANDARD
    if data.get("timers") == FROM_OBJECTIVE and (objective := (data.get("objectives") or {}).get("recoverySeconds")):
        toleration = max(objective, SHORTEST_RECOVERY) // 2 - _NOTICE_SECONDS
        lease = SHORT if objective < _STANDARD_RECOVERY else STANDARD
    return Waits(toleration, lease if data.get("fencing") else None)
