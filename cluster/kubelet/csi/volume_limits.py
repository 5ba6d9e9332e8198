"""
Periodically refresh the volume limit of drivers whose CSIDriver sets `nodeAllocatableUpdatePeriodSeconds`.

The limit can change because network interfaces and manually attached disks also use attachment slots. Source: upstream
pkg/volume/csi/csi_node_updater.go.
"""

import asyncio

from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.kubelet.csi.drivers import CsiDrivers
from cluster.kubelet.csi.volumes import DRIVER_OBJECTS
from cluster.machinery.objects import Object


class VolumeLimits:
    def __init__(self, client: ApiClient, drivers: CsiDrivers) -> None:
        self._drivers, self._informer = drivers, Informer(client, DRIVER_OBJECTS)
        self._informer.add_handler(self._follow, lambda _, new: self._follow(new), self._forget)
        self._pollers: dict[str, tuple[float, asyncio.Task[None]]] = {}
        """Driver name -> (period in seconds, polling task)."""

    async def run(self) -> None:
        """Run until cancelled. The watch starts only when the first driver registers."""
        await self._drivers.has_any.wait()
        try:
            await self._informer.run()
        finally:
            for _, task in self._pollers.values():
                task.cancel()

    def _follow(self, driver: Object) -> None:
        name, seconds = driver["metadata"]["name"], driver["spec"].get("nodeAllocatableUpdatePeriodSeconds") or 0
        if name in self._pollers and self._pollers[name][0] == seconds:
            return
        self._forget(driver)
        if seconds:
            task = asyncio.create_task(self._poll(name, seconds), name=f"volume limit of {name}")
            self._pollers[name] = seconds, task

    def _forget(self, driver: Object) -> None:
        if poller := self._pollers.pop(driver["metadata"]["name"], None):
            poller[1].cancel()

    async def _poll(self, name: str, seconds: float) -> None:
        while True:
            await asyncio.sleep(seconds)
            await self._drivers.refresh_limit(name)
