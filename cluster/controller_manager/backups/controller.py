"""
Run a task for each BackupSchedule, each VolumeRestore and each Lease of a backup.

A copy can take hours, so it does not occupy a worker of a queue. A task is replaced when its object's spec changes.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Hashable
from functools import partial

from cluster.api.resources import LEASES
from cluster.backups.errors import BackupError
from cluster.backups.kinds import RESTORES, SCHEDULES, SESSION
from cluster.backups.session import LEASE_SECONDS, end_if_abandoned
from cluster.client.informer import Informer
from cluster.client.served_kinds import ServedKinds
from cluster.controller_manager.backups.runs import FIRST_RETRY, LAST_RETRY, RestoreRun
from cluster.controller_manager.backups.schedule_run import ScheduleRun
from cluster.controller_manager.context import Context
from cluster.fencing.signing import keep_signed
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

_POLL_SECONDS = LEASE_SECONDS / 6
Work = Callable[[], Awaitable[None]]


class BackupController:
    def __init__(self, context: Context) -> None:
        self._client, self._events = context.client, context.events("backup-controller")
        self._changed = asyncio.Event()
        self._kinds = ServedKinds(self._client, (SCHEDULES, RESTORES), self._notify)
        self._leases = Informer(self._client, LEASES, label_selector=SESSION)
        self._leases.add_handler(self._notify, self._notify_if_replaced, self._notify)

    def _notify(self, *_: object) -> None:
        self._changed.set()

    def _notify_if_replaced(self, old: Object, new: Object) -> None:
        if old["metadata"]["uid"] != new["metadata"]["uid"]:
            self._notify()

    async def run(self) -> None:
        running: dict[tuple[str, Key], tuple[Hashable, asyncio.Task[None]]] = {}
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._kinds.run())
            tasks.create_task(self._leases.run())
            tasks.create_task(keep_signed(self._client))
            while True:
                await self._changed.wait()
                self._changed.clear()
                wanted = self._wanted()
                for name, (version, task) in list(running.items()):
                    if name in wanted and wanted[name][0] == version and not task.cancelling():
                        continue
                    if task.done():
                        del running[name]
                    elif not task.cancelling():
                        task.cancel()
                for name in wanted.keys() - running.keys():
                    task = tasks.create_task(_until_done(f"{name[0]} {name[1]}", wanted[name][1]))
                    task.add_done_callback(self._notify)
                    running[name] = wanted[name][0], task

    def _wanted(self) -> dict[tuple[str, Key], tuple[Hashable, Work]]:
        wanted: dict[tuple[str, Key], tuple[Hashable, Work]] = {}
        for lease in self._leases.list():
            wanted[LEASES.kind, key_of(lease)] = lease["metadata"]["uid"], partial(self._guard, key_of(lease))
        for kind, run_type in ((SCHEDULES, ScheduleRun), (RESTORES, RestoreRun)):
            for obj in self._kinds.list(kind):
                if not obj["metadata"].get("deletionTimestamp"):
                    version = obj["metadata"]["uid"], obj["metadata"]["generation"]
                    wanted[kind.kind, key_of(obj)] = version, run_type(self._client, self._events, kind, obj).run
        return wanted

    async def _guard(self, lease: Key) -> None:
        while not await end_if_abandoned(self._client, *lease, _POLL_SECONDS):  # noqa: ASYNC110 - only time tells
            await asyncio.sleep(_POLL_SECONDS)


async def _until_done(name: str, work: Work) -> None:
    delay = FIRST_RETRY
    while True:
        try:
            return await work()
        except (ApiError, BackupError) as error:
            log.warning("%s failed, retrying: %s", name, error)
        except Exception:
            log.exception("%s failed, retrying", name)
        await asyncio.sleep(delay)
        delay = min(2 * delay, LAST_RETRY)
