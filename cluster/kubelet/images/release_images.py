"""
Import the release's images again after another program has removed them, as `crictl rmi --prune` does.

No registry has them. Without them the node starts no Pod, or cannot back up its volumes.
"""

import asyncio
import itertools
import subprocess

from cluster import settings
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerRuntimeError
from cluster.process.host_items import HostItem

IMAGES = (settings.PAUSE_IMAGE, settings.WEB_DEMO_IMAGE, settings.RESTIC_IMAGE, settings.FEDERATION_AGENT_IMAGE)
_PERIODS_BETWEEN_CHECKS = 10


class ReleaseImages:
    """`unit` is the systemd unit that imports the images."""

    def __init__(self, runtime: ContainerRuntime, unit: str) -> None:
        self._runtime, self._unit = runtime, unit

    async def keep(self) -> None:
        """Run until cancelled."""
        periods = itertools.count(1)
        await HostItem("the release's images", self.reconcile).keep(
            lambda: next(periods) % _PERIODS_BETWEEN_CHECKS == 0
        )

    async def reconcile(self) -> bool:
        """Return whether an image was missing. Raises OSError if the import fails."""
        try:
            if all([await self._runtime.image_status(image) for image in IMAGES]):
                return False
        except ContainerRuntimeError:
            return False  # the Node's condition reports a runtime that is down
        argv = ["systemctl", "restart", self._unit]
        if (await asyncio.to_thread(subprocess.run, argv, capture_output=True, check=False)).returncode:
            raise OSError(f"{self._unit} has failed; read its journal")
        return True
