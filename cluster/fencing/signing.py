"""Keeps the presigned URLs of the fences valid, so that an application outlasts a long outage of its federation."""

import asyncio
import logging

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.fencing.bucket import BucketError
from cluster.fencing.fences import NAME, NAMESPACE, Fence, config_map_with, fences_in
from cluster.fencing.witness import signed
from cluster.machinery.status_errors import ApiError, NotFound

log = logging.getLogger(__name__)

INTERVAL = 3600.0  # seconds


async def keep_signed(client: ApiClient) -> None:
    """Run until cancelled. It never changes `renewals`, so it confirms no lease."""
    while True:
        try:
            stored = await client.get(resources.CONFIG_MAPS, NAME, namespace=NAMESPACE)
            before = list(fences_in(stored).values())
            after = [await _signed_if_possible(client, fence) for fence in before]
            if after != before:
                await client.update(resources.CONFIG_MAPS, config_map_with(stored, after))
        except NotFound:
            log.debug("the cluster has no fences")
        except (ApiError, ValueError) as error:
            log.warning("cannot sign the URLs of the fences again: %s", error)
        await asyncio.sleep(INTERVAL)


async def _signed_if_possible(client: ApiClient, fence: Fence) -> Fence:
    try:
        return await signed(client, fence)
    except BucketError as error:
        log.warning("cannot sign the URLs of the fence of %s again: %s", fence.key, error)
        return fence
