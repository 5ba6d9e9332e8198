"""The controller for the StorageClass `local`: creates the class, provisions volumes and publishes capacity."""

import asyncio

from cluster.client.controller import Controller
from cluster.controller_manager.context import Context
from cluster.controller_manager.volumes.kept_deletions import KeptDeletions
from cluster.controller_manager.volumes.local_capacity import LocalCapacity
from cluster.controller_manager.volumes.local_class import ensure_local_class
from cluster.controller_manager.volumes.local_problems import LocalProblems
from cluster.controller_manager.volumes.local_provisioner import LocalProvisioner
from cluster.machinery.objects import Key


class LocalVolumeController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._start = Controller("local-volumes-start", self._ensure, workers=1)
        self._start.queue.add(Key("", "local"))
        self._provisioner, self._capacity = LocalProvisioner(context), LocalCapacity(context)
        self._problems, self._deletions = LocalProblems(context), KeptDeletions(context)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._start.run())
            tasks.create_task(self._provisioner.run())
            tasks.create_task(self._capacity.run())
            tasks.create_task(self._problems.controller.run())
            tasks.create_task(self._deletions.run())

    async def _ensure(self, _: Key) -> None:
        await ensure_local_class(self._client)
