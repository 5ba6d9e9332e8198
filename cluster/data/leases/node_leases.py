"""
Renews and enforces the leases of one node. The kubelet and the lease guard both do that, so either of them suffices.

Each program writes what it knows to a file, and reads that of the other. Neither waits for the other, and a restarted
one continues without the API server. See federation/decisions/0036-fencing-and-maintenance.md.
"""

import asyncio
import contextlib
import logging
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from cluster.api import resources
from cluster.api.storage import replicas
from cluster.api.storage.replicas import Term, terms_in
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.leases.enforcement import Enforcer, PodProcesses
from cluster.data.leases.fences import NAME, NAMESPACE, Fence, fence_for, fences_in
from cluster.data.leases.lease import Lease
from cluster.data.leases.promises import Promises
from cluster.data.leases.renewal import Renewal
from cluster.data.leases.replica_renewal import ReplicaRenewal
from cluster.data.leases.timers import STANDARD
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, Forbidden
from cluster.process.atomic_file import write_atomically

log = logging.getLogger(__name__)

TICK_SECONDS = 1.0
REQUEST_SECONDS = 5.0
LATE_SECONDS = STANDARD.renewal + TICK_SECONDS / 2
"""The age of the last read of the fences at which further reads no longer wait for each other."""


class Saved(msgspec.Struct):
    """The content of a program's file. It need not survive a power loss, which ends the containers and the leases."""

    boot_id: str
    leases: list[Lease]
    frozen: set[str] = set()
    read_at: float = 0.0
    """When the request began that returned the fences."""
    saved_at: float | None = None
    """None if the program has stopped."""
    node: str = ""
    witnessed: list[Term] = []
    """The terms that the kubelet confirms to other nodes. It must continue with that if the API server is down."""


class Read(NamedTuple):
    """The result of a consistent read."""

    fences: dict[Key, Fence]
    requested: float
    """When it began."""
    terms: Sequence[Term] = ()
    """Those of all nodes."""


class NodeLeases(ABC):
    """
    What the two programs have in common.

    Args:
        files: the program's own file, and that of the other.
        boot_id: changes when the machine starts, and with it the origin of `clock`.
    """

    def __init__(
        self,
        client: ApiClient,
        files: tuple[Path, Path],
        processes: PodProcesses,
        boot_id: str,
        clock: Callable[[], float],
    ) -> None:
        self._client, self._boot_id, self._clock = client, boot_id, clock
        self._own_file, self._other_file = files
        self._enforcer = Enforcer(processes, self._save)
        self._leases: dict[Key, Lease] = {}
        self._read_at = self._counted_at = 0.0
        """When the request began that returned the fences, and the last one that only asked for their counters."""
        self._renewals: dict[str, Renewal] = {}
        """By term, for the leases that have Pods here."""
        self._other: Saved | None = None
        """The last content of the other program's file."""
        self._needs_tick, self._is_urgent, self._is_saved = asyncio.Event(), False, True
        self._node_name = ""
        self._promises, self._replica_renewal = Promises(clock), ReplicaRenewal(client, clock, self._read_terms)
        if (saved := _read(self._own_file)) is not None and saved.boot_id == boot_id:
            self._node_name = saved.node
            self._promises.follow(saved.node, saved.witnessed)
            self._leases = {lease.fence.key: lease for lease in saved.leases}
            self._enforcer.paused, self._read_at = saved.frozen, saved.read_at
        elif saved is not None:
            self._leases = {lease.fence.key: Lease(lease.fence) for lease in saved.leases}

    @abstractmethod
    def _update_pods(self) -> None:
        """Bring the Pods of each lease up to date."""

    @abstractmethod
    def _renews(self, lease: Lease) -> bool:
        """Return whether this program sends requests to renew the lease now."""

    @abstractmethod
    def _is_node_silent(self) -> bool:
        """Return whether the cluster may take the node for dead."""

    def _reads_counters(self, lease: Lease) -> bool:
        """Return whether this program makes further reads of the lease's confirmations when a read is late."""
        return self._renews(lease)

    def _is_ending(self, _uid: str) -> bool:
        return False

    def _enforce(self) -> None:
        self._enforcer.enforce(self._leases.values(), self._clock(), self._is_ending)

    def _is_idle(self) -> bool:
        """Return whether there is nothing to do until the fences change."""
        return False

    def _has_other_run(self, seconds: float) -> bool:
        """Return whether the other program has saved its file within that time, and has not stopped since."""
        saved_at = self._other.saved_at if self._other else None
        return saved_at is not None and self._clock() < saved_at + seconds

    async def _get(self, namespace: str, name: str) -> Object | None:
        async with asyncio.timeout(REQUEST_SECONDS):
            return await get_or_none(self._client, resources.CONFIG_MAPS, name, namespace)

    async def _get_records(self) -> Object | None:
        try:
            return await self._get(replicas.NAMESPACE, replicas.NAME) if self._node_name else None
        except Forbidden:
            if self._promises.terms or any(lease.fence.replica for lease in self._leases.values()):
                raise
            return None  # the API server has no replicated volumes, and a federation's fences must still be read

    async def _get_fences(self) -> Read:
        """Read the federation's fences and this node's terms. Raises ApiError, TimeoutError or ValueError."""
        requested = self._clock()
        stored, records = await asyncio.gather(self._get(NAMESPACE, NAME), self._get_records())
        fences, terms = fences_in(stored), terms_in(records)
        own = [fence_for(term) for term in terms if term.node == self._node_name]
        return Read(fences | {fence.key: fence for fence in own}, requested, terms)

    async def _read_terms(self) -> set[str]:
        """Return the terms of this node's volumes that are not revoked. Raises ApiError, TimeoutError or ValueError."""
        terms = {term.name: term for term in terms_in(await self._get_records())}
        return {name for name, term in terms.items() if term.node == self._node_name and not term.is_revoked}

    def _record_fences(self, read: Read) -> None:
        """Take the result of a read by either program, unless a later one is known."""
        fences, requested, _ = read
        if requested < self._read_at:
            return
        is_changed = fences.keys() != self._leases.keys()
        self._leases, self._read_at = {key: self._leases.get(key) or Lease(fences[key]) for key in fences}, requested
        for key, lease in self._leases.items():
            lease.record_read(fences[key], requested)
        if is_changed or self._is_urgent:
            self._needs_tick.set()

    def _are_counters_due(self) -> bool:
        """Return whether to begin a read while others are on their way. That needs no more requests than usual."""
        leases = (lease for lease in self._leases.values() if lease.pods and not lease.fence.replica)
        leases = (lease for lease in leases if self._reads_counters(lease))
        pauses = [lease.fence.timers.renewal for lease in leases]
        is_late = bool(pauses) and self._clock() > self._read_at + LATE_SECONDS
        return is_late and self._clock() > self._counted_at + min(pauses) - TICK_SECONDS / 10

    async def _read_counters(self) -> None:
        """Take only the confirmations from a read, because its response may be older than one that has arrived."""
        try:
            requested = self._clock()
            fences = fences_in(await self._get(NAMESPACE, NAME))
        except (ApiError, TimeoutError, ValueError) as error:
            log.debug("cannot read the confirmations: %s", str(error) or "timed out")  # the regular read warns
            return
        for key, fence in fences.items():
            if (lease := self._leases.get(key)) is not None and lease.fence.term == fence.term:
                lease.record_counter(fence.renewals, requested)

    def _merge(self, other: Saved) -> None:
        """Take what the other program knows."""
        if other.read_at > self._read_at:
            self._record_fences(Read({lease.fence.key: lease.fence for lease in other.leases}, other.read_at))
        for theirs in other.leases:
            if (lease := self._leases.get(theirs.fence.key)) is not None:
                lease.merge(theirs)
        self._enforcer.paused |= other.frozen

    def _read_other(self) -> None:
        other = _read(self._other_file)
        if other is not None and other.boot_id == self._boot_id and other != self._other:
            self._other = other
            self._merge(other)

    async def _keep(self) -> None:
        """Enforce each lease when it ends. Each renewal has its own task, so that a slow bucket delays nothing else."""
        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            stack.push_async_callback(self._replica_renewal.close)
            while True:
                if self._is_idle():
                    await self._replica_renewal.close()
                    await self._needs_tick.wait()
                had_work = bool(self._leases or self._enforcer.paused)
                self._read_other()
                self._needs_tick.clear()
                self._update_pods()
                self._enforce()
                if had_work or self._leases:
                    self._save()
                leases = {lease.fence.term: lease for lease in self._leases.values() if lease.pods}
                self._renew_in_buckets(tasks, [lease for lease in leases.values() if not lease.fence.replica])
                self._renew_replicas(tasks)
                if self._are_counters_due():
                    self._counted_at = self._clock()
                    tasks.create_task(self._read_counters())
                left = [(lease.deadline or 0.0) - self._clock() for lease in leases.values()]
                self._is_urgent = any(seconds < 2 * TICK_SECONDS for seconds in left)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(min([TICK_SECONDS, *(each + 0.01 for each in left if each > 0)])):
                        await self._needs_tick.wait()

    def _renew_in_buckets(self, tasks: asyncio.TaskGroup, leases: Sequence[Lease]) -> None:
        terms = (lease.fence.term for lease in leases)
        self._renewals = {term: self._renewals.get(term) or Renewal(self._clock) for term in terms}
        for lease in filter(self._renews, leases):
            is_silent = self._is_node_silent() and any(map(self._enforcer.has_processes, lease.pods))
            if (renewal := self._renewals[lease.fence.term]).is_due(lease, is_silent=is_silent):
                tasks.create_task(self._renew(renewal, lease, is_silent))

    def _renew_replicas(self, tasks: asyncio.TaskGroup) -> None:
        """Renew also the leases of unused volumes, because the renewals show the controller that the node lives."""
        own = (lease for lease in self._leases.values() if lease.fence.replica and not lease.is_revoked)
        if self._replica_renewal.is_due() and (leases := list(filter(self._renews, own))):
            tasks.create_task(self._replica_renewal.renew(self._node_name, leases))

    async def _renew(self, renewal: Renewal, lease: Lease, is_silent: bool) -> None:
        before, was_valid = (renewal.error, renewal.obstacle), lease.is_valid(self._clock())
        await renewal.renew(lease, is_silent=is_silent)
        if (why := renewal.error if was_valid else renewal.obstacle) and why not in before:
            log.warning("cannot renew the lease of %s in the bucket: %s", lease.fence.key, why)
        if not was_valid and lease.is_valid(self._clock()):
            log.info("the lease of %s is valid again", lease.fence.key)
        self._needs_tick.set()

    def _save(self, *, is_running: bool = True) -> None:
        saved_at = self._clock() if is_running else None
        saved = Saved(self._boot_id, list(self._leases.values()), self._enforcer.paused, self._read_at, saved_at)
        saved.node, saved.witnessed = self._node_name, list(self._promises.terms.values())
        try:
            write_atomically(self._own_file, msgspec.json.encode(saved), durable=False)
        except OSError as error:
            if self._is_saved:
                log.error("cannot save the leases: %s", error)
            self._is_saved = False
        else:
            self._is_saved = True


def _read(file: Path) -> Saved | None:
    try:
        # Writing the access time would wait for the disk's journal.
        with open(file, "rb", opener=lambda path, flags: os.open(path, flags | os.O_NOATIME)) as stream:
            return msgspec.json.decode(stream.read(), type=Saved)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError) as error:
        log.warning("ignoring %s: %s", file, error)
        return None
