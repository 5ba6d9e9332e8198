"""Changes the sequences by which members notice that the federation's store is older than their objects."""

import asyncio
from collections.abc import Callable

from cluster.machinery.status_errors import ApiError
from federation.errors import FederateError
from federation.host import control_plane
from federation.host.home import Home
from federation.membership.ownership import mark

API_SECONDS = 20.0


async def set_sequences(home: Home, change: Callable[[int], int]) -> None:
    async with asyncio.timeout(API_SECONDS), control_plane.client(home) as api:
        await mark.set_sequences(api, change)


async def hold_writes(home: Home) -> None:
    try:
        await set_sequences(home, lambda _: mark.RESTORED)
    except (ApiError, TimeoutError) as error:
        raise FederateError(
            f"federation {home.name} was restored, but its members could not be marked",
            why=str(error) or "the request timed out",
            next_step="Run the same command again.",
        ) from error
