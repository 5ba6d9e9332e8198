"""Pauses or kills the Pods of the leases that have lapsed on one node. It needs neither the API nor the runtime."""

import logging
from collections.abc import Callable, Iterable
from typing import Protocol

from cluster.data.leases.lease import Lease

log = logging.getLogger(__name__)

LONG_LAPSE_SECONDS = 600.0
"""How long Pods stay paused. They keep their memory, their locks and their connections meanwhile."""


class PodProcesses(Protocol):
    """The processes of the node's Pods, by UID. Each method can raise OSError, and none waits for a process."""

    def count(self, uid: str) -> int:
        """Return the number of the Pod's containers that have a process, including its sandbox."""

    def freeze(self, uid: str) -> None: ...

    def thaw(self, uid: str) -> None: ...

    def kill(self, uid: str) -> None:
        """Kill all processes, also frozen ones. A clean exit would count as the success of a Job."""


class Enforcer:
    """`save` stores `paused`, so that a program that is killed leaves no Pod frozen."""

    def __init__(self, processes: PodProcesses, save: Callable[[], None]) -> None:
        self._processes, self._save = processes, save
        self.paused: set[str] = set()

    def has_processes(self, uid: str) -> bool:
        return self._count(uid) > 0

    def has_containers(self, uid: str) -> bool:
        """Return whether more than the sandbox runs, which a Pod also has while it waits for a lease."""
        return self._count(uid) > 1

    def _count(self, uid: str) -> int:
        try:
            return self._processes.count(uid)
        except OSError as error:
            log.error("cannot read the cgroup of Pod %s: %s", uid, error)
            return 2

    def enforce(self, leases: Iterable[Lease], now: float, is_ending: Callable[[str], bool]) -> None:
        """Pause, kill and resume Pods. One that `is_ending` is killed, because it could not react to a signal."""
        pausing: set[str] = set()
        killing: set[str] = set()
        lapsed = [lease for lease in leases if not lease.is_valid(now)]
        for lease in lapsed:
            running = {
                uid for uid in lease.pods if (self.has_processes if uid in lease.started else self.has_containers)(uid)
            }
            if running and lease.paused_at <= (lease.deadline or 0.0):
                log.warning("the lease of %s has lapsed; pausing its Pods", lease.fence.key)
                lease.paused_at = now
            is_final = lease.is_revoked or now >= lease.paused_at + LONG_LAPSE_SECONDS
            doomed = running if is_final else set(filter(is_ending, running))
            if running and is_final:
                why = "was revoked" if lease.is_revoked else "has not returned"
                log.warning("the lease of %s %s; killing its Pods", lease.fence.key, why)
            killing |= doomed
            pausing |= running
            lease.started |= running
        if not pausing <= self.paused:
            self.paused |= pausing
            self._save()
        killing |= {uid for uid in pausing if not self._try("freeze", self._processes.freeze, uid)}
        left = {uid for uid in killing if not self._try("kill", self._processes.kill, uid)}
        for lease in lapsed:
            lease.started -= killing - left
        for uid in self.paused - (pausing - killing) - left:
            if uid in killing or self._try("thaw", self._processes.thaw, uid):
                self.paused.remove(uid)

    def _try(self, verb: str, action: Callable[[str], None], uid: str) -> bool:
        try:
            action(uid)
        except OSError as error:
            log.error("cannot %s Pod %s: %s", verb, uid, error)
            return False
        return True
