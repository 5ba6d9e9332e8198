"""Runs the jobs that the last round of decisions wants, and ends the others."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Hashable, Mapping
from dataclasses import dataclass

from cluster.data.errors import BackupError
from cluster.data.replicas.records import ChangedError
from cluster.data.replicas.work import Work
from cluster.machinery.status_errors import ApiError, Conflict

log = logging.getLogger(__name__)

_CATCH_UP_SECONDS = 0.1
"""The pause after a job, in which the informers get its writes."""
JobKey = tuple[str, tuple[str, ...]]
"""The kind of a job, and the names of its volumes."""


@dataclass(frozen=True, slots=True)
class Job:
    basis: Hashable
    """A running job is replaced when this changes."""
    work: Work
    run: Callable[[], Awaitable[None]]
    retry_seconds: float = 1.0


class Jobs:
    def __init__(self, on_end: Callable[[], None]) -> None:
        self._on_end = on_end
        self._running: dict[JobKey, tuple[Hashable, asyncio.Task[None]]] = {}

    def update(self, tasks: asyncio.TaskGroup, wanted: Mapping[JobKey, Job], undecided: Collection[str]) -> None:
        """
        Start and end jobs. Those of the `undecided` volumes continue, because their records are being corrected.

        A job begins only when every earlier one of its kind with one of its volumes has ended.
        """
        self._running = {key: entry for key, entry in self._running.items() if not entry[1].done()}
        for key, (basis, task) in self._running.items():
            is_wanted = wanted[key].basis == basis if key in wanted else key[1][0] in undecided
            if not is_wanted and not task.cancelling():
                task.cancel()
        busy = {(kind, volume) for kind, volumes in self._running for volume in volumes}
        for (kind, volumes), job in wanted.items():
            if busy.isdisjoint((kind, volume) for volume in volumes):
                task = tasks.create_task(_run(kind, job), name=f"{kind} of {job.work.group.key}")
                task.add_done_callback(lambda _: self._on_end())
                self._running[kind, volumes] = job.basis, task


async def _run(kind: str, job: Job) -> None:
    why, key = "", job.work.group.key
    try:
        await job.run()
    except (ChangedError, Conflict):
        return await asyncio.sleep(_CATCH_UP_SECONDS)
    except (BackupError, ApiError) as error:
        why = str(error)
    except Exception as error:  # one namespace's objects must not end the controller manager
        log.exception("the job %s of %s has failed", kind, key)
        why = repr(error)
    for progress in job.work.progress.values():
        if why and progress.errors.get(kind) != why:
            log.warning("the job %s of %s has failed, retrying: %s", kind, key, why)
        progress.errors = {each: text for each, text in (progress.errors | {kind: why}).items() if text}
    return await asyncio.sleep(job.retry_seconds if why else _CATCH_UP_SECONDS)
