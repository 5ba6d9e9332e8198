"""An agent in a Pod reaches the federation through the proxy of its cluster's inventory."""

import asyncio
import logging
import os
from collections.abc import Callable, Coroutine
from typing import Any

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError, Forbidden, NotFound
from cluster.net.cluster_proxy import FOR_SYSTEM, SECRET, variables_in

log = logging.getLogger(__name__)

INTERVAL = 60.0  # seconds between checks for another proxy
RETRY_DELAY = 2.0  # seconds


async def run_with_cluster_proxy(member: ClientConfig, run: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Return when the agent ends or the proxy changes. The kubelet then starts the container again."""
    if "HTTPS_PROXY" in map(str.upper, os.environ):  # the Pod's own takes precedence
        await run()
        return
    async with ApiClient(member, connections=1) as client, asyncio.TaskGroup() as tasks:
        variables = await _read(client)
        os.environ.update(variables)
        agent = tasks.create_task(run())
        following = tasks.create_task(_wait_for_change(client, variables))
        agent.add_done_callback(lambda _: following.cancel())
        following.add_done_callback(lambda _: agent.cancel())


async def _wait_for_change(client: ApiClient, variables: dict[str, str]) -> None:
    while True:
        await asyncio.sleep(INTERVAL)
        if await _read(client) != variables:
            log.info("restarting, because the cluster's proxy has changed")
            return


async def _read(client: ApiClient) -> dict[str, str]:
    while True:
        try:
            return variables_in(await client.get(resources.SECRETS, SECRET, namespace=FOR_SYSTEM))
        except (NotFound, Forbidden):
            return {}
        except ApiError as error:
            log.warning("cannot read the cluster's proxy: %s", error)
            await asyncio.sleep(RETRY_DELAY)
