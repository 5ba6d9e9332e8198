"""Runs the maintenance window. It makes no request unless the cluster has one."""

import asyncio
import logging

from cluster.api.resources import CONFIG_MAPS
from cluster.client.informer import Informer
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import ApiError
from cluster.maintenance.coordinator import Coordinator
from cluster.maintenance.permission import NAME, NAMESPACE
from cluster.process.supervision import restart_on_error

log = logging.getLogger(__name__)

WINDOW_KEY = Key(NAMESPACE, NAME)
STEP_SECONDS = 3.0


def window_informer(context: Context) -> Informer:
    return context.informers.of(CONFIG_MAPS, namespace=NAMESPACE, field_selector=f"metadata.name={NAME}")


class MaintenanceWindowController:
    def __init__(self, context: Context) -> None:
        self._windows, self._coordinator = window_informer(context), Coordinator(context.client)

    async def run(self) -> None:
        await restart_on_error("maintenance window", self._run)

    async def _run(self) -> None:
        while True:
            try:
                await (self._coordinator.step() if self._windows.get(WINDOW_KEY) else self._coordinator.clean_up())
            except (ApiError, TimeoutError) as error:
                log.warning("the maintenance window repeats its step: %s", error)
            await asyncio.sleep(STEP_SECONDS)
