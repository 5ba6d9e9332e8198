"""Run all controllers on shared informers, in the leading controller manager or the single-process control plane."""

import asyncio
import dataclasses
import logging
from contextlib import AsyncExitStack

from cluster.client import progress
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.controller_manager.catalogue import chosen_controllers
from cluster.controller_manager.context import Context, ManagerSettings, SharedInformers
from cluster.controller_manager.credentials import AS_MANAGER, controller_credentials
from cluster.controller_manager.object_series import ObjectSeries

log = logging.getLogger(__name__)


async def run_controllers(
    client: ApiClient,
    settings: ManagerSettings,
    *,
    wanted: str,
    own_accounts: bool,
    series: ObjectSeries | None = None,
    pods: Informer | None = None,
) -> None:
    """
    Run the controllers until cancelled.

    Args:
        wanted: The value of --controllers: `*`, or names.
        own_accounts: Run each controller as its own ServiceAccount instead of as `client`.
        series: The exporter of object state metrics, which reads the controllers' informers.
        pods: An informer of all Pods to run instead of a new one.
    """
    factories = chosen_controllers(wanted, settings)
    context = Context(client, SharedInformers(client, pods), settings)
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:  # the clients must outlive the tasks
        contexts = dict.fromkeys(factories, context)
        if own_accounts:
            own = [name for name in factories if name not in AS_MANAGER]
            credentials = await stack.enter_async_context(controller_credentials(client, own))
            tasks.create_task(credentials.run(), name="controllers' tokens")
            contexts |= {name: dataclasses.replace(context, client=credentials.client_of(name)) for name in own}
        controllers = {name: make(contexts[name]) for name, make in factories.items()}
        tasks.create_task(context.informers.run(), name="informers")
        for recorder in context.recorders():
            tasks.create_task(recorder.run(), name="events")
        with progress.tracked("informer-sync") as syncing, syncing.working():
            await context.informers.wait_synced()
        if series is not None:
            series.follow(context.informers)
        log.info("running %s", ", ".join(controllers))
        for name, controller in controllers.items():
            tasks.create_task(controller.run(), name=name)
        await asyncio.get_running_loop().create_future()  # until leadership or the process ends
