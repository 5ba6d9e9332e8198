"""
The CSI drivers registered with this kubelet through resources/plugin_registry.py.

Source: upstream pkg/volume/csi/csi_plugin.go.
"""

import asyncio
import logging
from collections.abc import Sequence

from cluster.client.rest import ApiClient
from cluster.kubelet.csi.driver import CsiDriver, CsiError
from cluster.kubelet.csi.node_objects import CsiNodeObjects, TopologyCollision
from cluster.kubelet.resources.plugin_registry import PluginFailed, PluginNotReady, PluginRefused
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

RETRY_SECONDS = 2.0


class CsiDrivers:
    def __init__(self, client: ApiClient | None, node_name: str) -> None:
        self._objects = CsiNodeObjects(client, node_name) if client is not None else None
        self._drivers: dict[str, CsiDriver] = {}
        self._withdrawing: dict[str, asyncio.Task[None]] = {}
        self.has_any = asyncio.Event()
        """Set when the first driver registers, and never cleared."""

    def get(self, name: str) -> CsiDriver:
        """Return a registered driver. Raises CsiError."""
        if name not in self._drivers:
            raise CsiError(f"driver name {name} not found in the list of registered CSI drivers", is_final=False)
        return self._drivers[name]

    async def prepare(self) -> None:
        """Create the CSINode object, retrying until that succeeds."""
        while self._objects is not None:
            try:
                await self._objects.prepare()
                return
            except ApiError as error:
                log.warning("cannot create the CSINode, retrying: %s", error)
            await asyncio.sleep(RETRY_SECONDS)

    async def refresh_limit(self, name: str) -> None:
        """Query the driver's volume limit and update the CSINode. Failures are only logged."""
        driver = self._drivers.get(name)
        if driver is None or self._objects is None:
            return
        try:
            await self._objects.limit(name, (await driver.info()).max_volumes_per_node)
        except (CsiError, ApiError) as error:
            log.warning("cannot update the volume limit of %s, will retry: %s", name, error)

    async def close(self) -> None:
        for task in self._withdrawing.values():
            task.cancel()
        for driver in list(self._drivers.values()):
            await driver.close()

    # --- called by the plugin registry ---------------------------------------------------------------------

    async def register(self, name: str, endpoint: str, versions: Sequence[str]) -> None:
        if not any(version.lstrip("v").partition(".")[0] == "1" for version in versions):
            raise PluginRefused(f"none of the versions of CSI driver {name} ({list(versions)}) is 1.x")
        if waiting := self._withdrawing.pop(name, None):
            waiting.cancel()
            await asyncio.gather(waiting, return_exceptions=True)
        driver = CsiDriver(name, endpoint)
        try:
            info = await driver.info()
            if not info.node_id:
                raise CsiError("error adding CSI driver node info: driverNodeID must not be empty", is_final=True)
            if self._objects is not None:
                await self._objects.add(name, info)
        except (CsiError, TopologyCollision, ApiError) as error:
            await driver.close()
            self._start_withdrawal(name)
            is_final = error.is_final if isinstance(error, CsiError) else isinstance(error, TopologyCollision)
            raise (PluginFailed if is_final else PluginNotReady)(str(error)) from error
        except asyncio.CancelledError:
            await driver.close()
            raise
        before = self._drivers.get(name)
        self._drivers[name] = driver
        self.has_any.set()
        if before is not None:
            await before.close()
        log.info("CSI driver %s is registered at %s", name, endpoint)

    async def deregister(self, name: str, endpoint: str) -> None:
        driver = self._drivers.get(name)
        if driver is None or driver.endpoint != endpoint:
            return
        del self._drivers[name]
        await driver.close()
        self._start_withdrawal(name)

    def _start_withdrawal(self, name: str) -> None:
        if name not in self._drivers and name not in self._withdrawing:
            self._withdrawing[name] = asyncio.create_task(self._withdraw(name), name=f"remove CSI driver {name}")

    async def _withdraw(self, name: str) -> None:
        """Remove the driver from the CSINode, so that no Pod is scheduled here for it. Retries until done."""
        while self._objects is not None:
            try:
                await self._objects.remove(name)
                return
            except ApiError as error:
                log.warning("cannot remove CSI driver %s from the CSINode, retrying: %s", name, error)
            await asyncio.sleep(RETRY_SECONDS)
