"""Runs the clusters' own backup controller for a member that Hanse did not create."""

import asyncio
import logging

from cluster.client.events import EventRecorder
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.process.supervision import restart_on_error
from federation.membership.abilities import is_upstream_member, serves_backups
from federation.membership.backup_kinds import install_backup_kinds
from federation.membership.health import LEAVING
from federation.membership.ownership.mark import OTHER_FEDERATION, hold_of

log = logging.getLogger(__name__)

RETRY_SECONDS = 10.0


class MemberBackups:
    """Call `run` in a task. Backups continue while a restored federation holds its writes, as in Hanse's clusters."""

    def __init__(self, name: str, client: ApiClient) -> None:
        self._name, self._client = name, client
        self._is_wanted = self._is_served = False
        self._changed, self._needs_kinds = asyncio.Event(), asyncio.Event()

    def cluster_changed(self, cluster: Object) -> None:
        is_leaving = (cluster.get("status") or {}).get("phase") == LEAVING
        is_taken_over = (hold_of(cluster) or {}).get("reason") == OTHER_FEDERATION
        if self._is_wanted != (is_wanted := is_upstream_member(cluster) and not (is_leaving or is_taken_over)):
            self._is_wanted = is_wanted
            self._changed.set()
        was_served, self._is_served = self._is_served, is_wanted and serves_backups(cluster)
        if was_served and not self._is_served:
            self._needs_kinds.set()

    async def run(self) -> None:
        while True:
            self._changed.clear()
            async with asyncio.TaskGroup() as tasks:
                name = f"the backup controller of cluster {self._name}"
                running = tasks.create_task(restart_on_error(name, self._control)) if self._is_wanted else None
                await self._changed.wait()
                if running is not None:
                    running.cancel()

    async def _control(self) -> None:
        # Imported late, because the agent of a Hanse cluster does not need it.
        from cluster.controller_manager.backups.controller import BackupRuns

        await self._install()
        events = EventRecorder(self._client, "backup-controller")
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(events.run())
            tasks.create_task(BackupRuns(self._client, events).run())
            while await self._needs_kinds.wait():
                await self._install()

    async def _install(self) -> None:
        while True:
            self._needs_kinds.clear()
            try:
                return await install_backup_kinds(self._client)
            except ApiError as error:
                log.warning("cannot install the kinds of backups in cluster %s, retrying: %s", self._name, error)
            await asyncio.sleep(RETRY_SECONDS)
