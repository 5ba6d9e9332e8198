"""Changes the sequences by which members notice that the federation's store is older than their objects."""

import asyncio
import contextlib
from collections.abc import Callable

from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from federation.api.resources import CLUSTERS
from federation.errors import FederateError
from federation.host import control_plane
from federation.host.home import Home
from federation.membership.ownership.mark import RESTORED, sequence_of, set_sequence

API_SECONDS = 20.0


async def set_sequences(home: Home, change: Callable[[int], int]) -> None:
    async with asyncio.timeout(API_SECONDS), control_plane.client(home) as api:
        pending = [item["metadata"]["name"] for item in (await api.list(CLUSTERS))["items"]]
        while pending:
            with contextlib.suppress(Conflict):
                with contextlib.suppress(NotFound):
                    cluster = await api.get(CLUSTERS, pending[-1])
                    await set_sequence(api, cluster, change(sequence_of(cluster)))
                pending.pop()


async def hold_writes(home: Home) -> None:
    try:
        await set_sequences(home, lambda _: RESTORED)
    except (ApiError, TimeoutError) as error:
        raise FederateError(
            f"federation {home.name} was restored, but its members could not be marked",
            why=str(error) or "the request timed out",
            next_step="Run the same command again.",
        ) from error
