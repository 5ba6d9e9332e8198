"""The kubelet's CSI subsystem, created and run by kubelet.py."""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from cluster.client.rest import ApiClient
from cluster.kubelet.csi.attachments import Attachments
from cluster.kubelet.csi.drivers import CsiDrivers
from cluster.kubelet.csi.records import Records
from cluster.kubelet.csi.volume_limits import VolumeLimits
from cluster.kubelet.csi.volumes import CsiVolumes
from cluster.kubelet.pods.api_objects import ApiObjects
from cluster.kubelet.volumes.volume import RecordEvent, VolumeError
from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

FOLDERS = ("plugins", "plugins_registry", "pods")
"""Directories that driver manifests mount but do not create."""


class CsiService:
    def __init__(
        self, root_dir: Path, node_name: str, client: ApiClient, objects: ApiObjects, record_event: RecordEvent
    ) -> None:
        """Load the records of the previous kubelet process. Blocking."""
        for name in FOLDERS:
            (root_dir / name).mkdir(mode=0o750, parents=True, exist_ok=True)
        records = Records(root_dir)
        left = [*records.staged(), *records.of_pods()]
        in_use = {record.volume for record in left if record.is_attached}
        self.drivers = CsiDrivers(client, node_name)
        self._attachments = Attachments(client, node_name, in_use)
        self._limits = VolumeLimits(client, self.drivers)
        self.volumes = CsiVolumes(records, self.drivers, self._attachments, client, objects, record_event)

    async def run(self, registered: asyncio.Event, known_node: Callable[[], Object | None]) -> None:
        """Run until cancelled. `registered` is set once the Node exists in the API."""
        try:
            await registered.wait()
            await self.drivers.prepare()
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._attachments.run(known_node), name="volumes in use")
                tasks.create_task(self._limits.run(), name="volume limits")
        finally:
            await self.drivers.close()

    async def sweep(self) -> None:
        """Unstage volumes that no pod uses. Call only after all pods are known."""
        try:
            await self.volumes.sweep()
        except (VolumeError, OSError) as error:
            log.warning("cannot unstage an unused volume, will retry: %s", error)
