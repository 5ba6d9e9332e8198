"""Converts the store to the shapes of this release. The leading controller manager does that before anything else."""

import asyncio
import logging

from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from cluster.version import VERSION
from federation.upgrades.steps import steps_from
from federation.upgrades.store_version import StoreVersion, read_version, write_version

log = logging.getLogger(__name__)

RETRY_SECONDS = 1.0


async def convert_store(federation: ApiClient, epoch: int | None) -> None:
    """Run the conversions that the store needs, and record its version. Repeat that until it has succeeded."""
    while True:
        try:
            return await _convert(federation, epoch)
        except (ApiError, TimeoutError) as error:
            log.warning("No controller runs until the store is converted: %s", str(error) or "a request timed out")
            await asyncio.sleep(RETRY_SECONDS)


async def _convert(federation: ApiClient, epoch: int | None) -> None:
    stored = await read_version(federation)
    reached = stored.certain_version(epoch)
    for step in steps_from(reached):
        log.info("Converting what Hanse %s has stored", step.release)
        for conversion in step.conversions:
            await conversion(federation)
    record = StoreVersion(VERSION, stored.converted_from if reached == VERSION else reached, epoch)
    if record != stored:
        await write_version(federation, record)
