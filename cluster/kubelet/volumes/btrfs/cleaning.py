"""
Measure how long the kernel needs to free deleted subvolumes.

It visits each extent whose metadata a copy does not share. With quotas, each deleted copy that is still waiting makes
that slower, and the commits of the whole file system too. So routine copies must not come faster than they are freed.

The next commit counts the visited extents again, which takes as long as the visits did, and all writers wait for it.
Frequent commits divide that wait.
"""

from collections import deque
from collections.abc import Set
from pathlib import Path

from cluster.kubelet.volumes.btrfs import trees

_ROOT_TREE, _ORPHANS, _ORPHAN, _LAST = 1, 2**64 - 5, 48, 2**64 - 1
_REMEMBERED_SECONDS = 90.0
"""Longer than the longest interval between two routine copies."""
COMMIT_SECONDS, _COMMITS_END = 0.2, 60.0
"""The pause between those commits, and the age of a deletion at which they end. A process may keep a subvolume open."""
_SLOW_SECONDS, _SLOW_DELETIONS, _SLOW_PERIOD = 4.0, 3, 300.0


def deleted_subvolumes(path: Path) -> set[int]:
    """Return the IDs of those that the kernel has not freed yet. Blocking. Raises OSError."""
    return {item.offset for item in trees.items(path, _ROOT_TREE, (_ORPHANS, _ORPHAN, 0), (_ORPHANS, _ORPHAN, _LAST))}


class Cleaning:
    def __init__(self) -> None:
        self.seconds = 0.0
        """The longest time for which a deleted subvolume has lately been seen waiting."""
        self._since: dict[int, float] = {}
        self._passed_over: Set[int] = set()
        self._waits: deque[tuple[float, float]] = deque()
        self._slow: set[float] = set()
        """The times of the deletions that have waited long."""

    def is_slow(self, now: float) -> bool:
        """Return whether the copies of several passes have lately waited long."""
        return sum(since > now - _SLOW_PERIOD for since in self._slow) >= _SLOW_DELETIONS

    def needs_commits(self, now: float) -> set[int]:
        """Return the subvolumes that the kernel was probably working on at the last observation."""
        return {each for each, since in self._since.items() if now < since + _COMMITS_END}

    def observe(self, deleted: Set[int], now: float) -> bool:
        """
        Update `seconds`, and return whether a subvolume has been deleted since the last call.

        The kernel frees them in order, but passes over one that a process still has open. That one does not count.
        """
        is_new = bool(deleted - self._since.keys() - self._passed_over)
        freed = max((since for each, since in self._since.items() if each not in deleted), default=-float("inf"))
        self._passed_over = deleted & (self._passed_over | {each for each, at in self._since.items() if at < freed})
        self._since = {each: self._since.get(each, now) for each in deleted - self._passed_over}
        slow = (since for since in self._since.values() if now - since >= _SLOW_SECONDS)
        self._slow = {since for since in (*self._slow, *slow) if since > now - _SLOW_PERIOD}
        self._waits.append((now, now - min(self._since.values(), default=now)))
        while self._waits[0][0] < now - _REMEMBERED_SECONDS:
            self._waits.popleft()
        self.seconds = max(seconds for _, seconds in self._waits)
        return is_new
