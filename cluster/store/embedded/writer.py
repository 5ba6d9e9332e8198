"""
The only thread that accesses the database, so that the event loop never blocks on the disk.

All pending requests are batched into one SQLite transaction with one disk flush. Responses and events are passed to the
event loop after that flush.
"""

import asyncio
import logging
import queue
import sqlite3
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from cluster.clock import monotonic
from cluster.store.backend import StoreError
from cluster.store.embedded.database import Database, Purge
from cluster.store.embedded.file import Reserve

log = logging.getLogger(__name__)

_BATCH = 256
_SPACE_PAUSE = 1.0
"""Seconds between checks for free disk space."""
_LEASE_PAUSE = 1.0
"""Seconds before retrying a failed lease revocation."""
_COMPACT_PAUSE = 2.0
"""The minimum number of seconds between compactions triggered by a lack of space."""

Work = Callable[[Database], Any]


@dataclass(slots=True)
class Job:
    work: Work
    future: "asyncio.Future[Any] | None" = None
    """None for the writer's internal jobs."""
    answer: Any = None
    fault: StoreError | None = None


@dataclass(frozen=True, slots=True)
class Done:
    """The result of one SQLite transaction."""

    revision: int
    events: Sequence[Any]
    jobs: Sequence[Job]


class Writer:
    """The writer thread. `start` it with the event loop that receives the results, and `close` it when done."""

    def __init__(self, database: Database, reserve: Reserve, deliver: Callable[[Done], None]) -> None:
        self._database = database
        self._reserve = reserve
        self._deliver = deliver
        self._jobs: queue.SimpleQueue[Job | None] = queue.SimpleQueue()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread = threading.Thread(target=self._run, name="store", daemon=True)
        now = monotonic()
        # As in etcd, lease TTLs do not run while the store is closed.
        self._lease_deadlines = {lease: now + seconds for lease, seconds in database.leases.items()}
        self._space_checked_at = 0.0
        self._compacted_for_space = -_COMPACT_PAUSE
        self._closed: asyncio.Future[None] | None = None

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._thread.start()

    def submit(self, work: Work) -> "asyncio.Future[Any]":
        """`work` is called in the thread, inside a transaction; the future gets what it returns or raises."""
        future: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._jobs.put(Job(work, future))
        return future

    async def close(self) -> None:
        """Finish the submitted jobs and close the database."""
        if self._loop is None:
            self._database.close()
            return
        if self._closed is None:
            self._closed = asyncio.get_running_loop().create_future()
            self._jobs.put(None)
        await asyncio.shield(self._closed)
        self._thread.join()

    # In the thread.

    def _run(self) -> None:
        running = True
        while running:
            jobs, running = self._next_jobs()
            self._hand_over(self._execute(jobs))
        self._database.close()
        if self._closed is not None:
            self._call_in_loop(_settle, self._closed)

    def _next_jobs(self) -> tuple[list[Job], bool]:
        """Wait for a job or a lease expiry. Return the pending jobs, and False if the writer is closing."""
        jobs: list[Job] = []
        wait = None if not self._lease_deadlines else max(0.0, min(self._lease_deadlines.values()) - monotonic())
        try:
            job = self._jobs.get(timeout=wait)
            while job is not None:
                jobs.append(job)
                if len(jobs) == _BATCH:
                    break
                job = self._jobs.get_nowait()
            else:
                return jobs, False
        except queue.Empty:
            pass
        now = monotonic()
        for lease in [lease for lease, end in self._lease_deadlines.items() if end <= now]:
            self._lease_deadlines[lease] = now + _LEASE_PAUSE
            jobs.append(Job(_revoke_lease_job(lease)))
        return jobs, True

    def _execute(self, jobs: Sequence[Job]) -> list[Done]:
        self._check_space()
        try:
            return [self._run_batch(jobs)]
        except Exception as error:
            # A job failed midway: run each one separately so that the others can succeed.
            log.debug("retrying %d requests individually: %s", len(jobs), error)
            self._database.roll_back()
        return [self._run_single(job) for job in jobs]

    def _run_batch(self, jobs: Sequence[Job]) -> Done:
        database = self._database
        database.begin()
        for job in jobs:
            job.answer, job.fault = None, None
            try:
                job.answer = job.work(database)
            except sqlite3.Error:
                raise
            except Exception as error:
                if database.half_done:
                    raise
                job.fault = translate(error)
        events = database.events
        database.commit()
        return Done(database.revision, events, jobs)

    def _run_single(self, job: Job) -> Done:
        while True:
            try:
                return self._run_batch([job])
            except Exception as error:
                self._database.roll_back()
                failed = error
            if not (_is_full(failed) and self._release_reserve()):
                job.answer, job.fault = None, translate(failed)  # discard the result: it was not committed
                return Done(self._database.revision, (), [job])

    def _release_reserve(self) -> bool:
        """Release part of the reserve for writes that free space. Return whether any was left."""
        if self._reserve.intact:
            log.warning("the disk is full: only deletes are accepted until space is freed")
            self._space_checked_at = monotonic()
        self._database.accepts_puts = False
        return self._reserve.release_slice()

    def _check_space(self) -> None:
        if not self._reserve.intact and monotonic() - self._space_checked_at > _SPACE_PAUSE:
            self._space_checked_at = monotonic()
            if not self._reserve.take():
                self._shrink()
            if self._reserve.take():
                log.info("the disk has free space again")
        self._database.accepts_puts = self._reserve.intact and not self._database.over_quota

    def _shrink(self) -> None:
        try:
            self._database.shrink()
        except sqlite3.Error as error:
            log.debug("cannot shrink the store file: %s", error)

    def _hand_over(self, results: Sequence[Done]) -> None:
        now = monotonic()
        leases = self._database.leases
        self._lease_deadlines = {
            lease: self._lease_deadlines.get(lease, now + seconds) for lease, seconds in leases.items()
        }
        for done in results:
            for job in done.jobs:
                if isinstance(job.answer, Purge):
                    self._jobs.put(Job(_purge_job(job.answer)))
                if job.fault is not None and job.fault.full:
                    self._compact_for_space(now)
        self._call_in_loop(self._deliver_results, results)

    def _compact_for_space(self, now: float) -> None:
        """Free space by compacting the history."""
        if now - self._compacted_for_space >= _COMPACT_PAUSE:
            self._compacted_for_space = now
            self._jobs.put(Job(Database.compact_all))

    def _call_in_loop(self, call: Callable[..., None], *args: Any) -> None:
        loop = self._loop
        if loop is None or loop.is_closed():
            return
        try:
            loop.call_soon_threadsafe(call, *args)
        except RuntimeError:
            log.debug("the event loop ended before the store was closed")

    # In the event loop again.

    def _deliver_results(self, results: Sequence[Done]) -> None:
        for done in results:
            self._deliver(done)
            for job in done.jobs:
                if job.future is None:
                    if job.fault is not None:
                        log.warning("store maintenance failed: %s", job.fault)
                elif job.future.done():
                    continue
                elif job.fault is not None:
                    job.future.set_exception(job.fault)
                else:
                    job.future.set_result(job.answer)


def translate(error: Exception) -> StoreError:
    """Convert a SQLite error to a StoreError."""
    if isinstance(error, StoreError):
        return error
    if _is_full(error):
        return StoreError(f"etcdserver: mvcc: database space exceeded: {error}", full=True)
    log.error("the embedded store failed", exc_info=error)
    # After an I/O error, it is unknown whether the write reached the disk.
    return StoreError(f"the embedded store failed: {error}", ambiguous=_code(error) == sqlite3.SQLITE_IOERR)


def _is_full(error: Exception) -> bool:
    return _code(error) == sqlite3.SQLITE_FULL


def _code(error: Exception) -> int:
    return int(getattr(error, "sqlite_errorcode", 0)) & 0xFF


def _settle(future: "asyncio.Future[None]") -> None:
    if not future.done():
        future.set_result(None)


def _revoke_lease_job(lease: int) -> Work:
    return lambda database: database.end_lease(lease)


def _purge_job(purge: Purge) -> Work:
    return lambda database: database.purge(purge)
