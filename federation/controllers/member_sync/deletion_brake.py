"""
Blocks deletions in a member until an operator confirms them.

Deletions are blocked when suspiciously many were not observed as user requests. The Cluster annotation
`federation.hanse.io/confirm-deletions` unblocks them, and is removed when they are complete.
"""

from collections import deque
from collections.abc import Callable

from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.placement.brake import deletions_need_confirmation, why_deletions_wait

CONFIRM = "federation.hanse.io/confirm-deletions"
"""Cluster annotation. Any non-empty value confirms."""
WINDOW = 600.0  # seconds within which successive deletions count as one batch
DELETIONS_WAIT = "DeletionsWait"
"""Type of the Cluster condition."""
HELD = "TooMany"
"""This guard's reason for that condition. guards/write_guard.py has others."""


class DeletionGuard:
    """The mass-deletion guard for one member."""

    def __init__(self, cluster: str, clock: Callable[[], float]) -> None:
        self._cluster, self._clock = cluster, clock
        self._unrequested: set[Ref] = set()
        """Objects with pending deletions that no observed user request caused."""
        self._done: deque[float] = deque()
        """Times at which such deletions were sent."""
        self.confirmed = False
        self._why = ""
        self._has_held = False

    def expect(self, ref: Ref) -> None:
        self._unrequested.add(ref)

    def settle(self, ref: Ref, *, sent: bool) -> None:
        """Record that the deletion was sent or is no longer needed."""
        if ref in self._unrequested:
            self._unrequested.discard(ref)
            if sent:
                self._done.append(self._clock())

    def holds(self, ref: Ref, objects: int) -> str:
        """
        Return why an object's deletion is blocked, or an empty string if it may proceed.

        `objects` is the current number of managed objects in the member.
        """
        if ref not in self._unrequested or self.confirmed:
            return ""
        while self._done and self._done[0] < self._clock() - WINDOW:
            self._done.popleft()
        deletions, held = len(self._unrequested) + len(self._done), objects + len(self._done)
        waits = deletions_need_confirmation(deletions, held)
        self._why = why_deletions_wait(self._cluster, deletions, held) if waits else ""
        self._has_held = self._has_held or waits
        return self._why

    @property
    def why(self) -> str:
        """The reason why deletions are blocked, or an empty string."""
        return self._why if self._unrequested and not self.confirmed else ""

    def confirmation_consumed(self) -> bool:
        """Return True, once, when all confirmed deletions are complete."""
        if not (self.confirmed and self._has_held) or self._unrequested:
            return False
        self._done.clear()
        self._has_held = False
        return True


def is_confirmed(cluster: Object | None) -> bool:
    return bool(cluster is not None and (cluster["metadata"].get("annotations") or {}).get(CONFIRM))
