"""The checks behind /healthz, /livez and /readyz."""

import asyncio
from collections.abc import Callable

from cluster.apiserver.non_resource import health
from cluster.store.backend import StoreError
from cluster.store.cacher import Cacher

STORE_SECONDS = 2.0


def own_checks(
    cacher: Cacher, has_booted: asyncio.Event, stopping: Callable[[], bool]
) -> dict[str, dict[str, health.Check]]:
    """Return the checks by endpoint and name."""

    async def etcd() -> str:
        try:
            async with asyncio.timeout(STORE_SECONDS):
                await cacher.read_revision()
        except (StoreError, TimeoutError) as error:
            return f"etcd is not responding: {error}"
        return ""

    async def booted() -> str:
        return "" if has_booted.is_set() else "not finished"

    async def cache() -> str:
        return "" if cacher.ready else "the watch cache has not synced yet"

    async def shutdown() -> str:
        return "process is shutting down" if stopping() else ""

    live: dict[str, health.Check] = {
        "ping": health.ping,
        "log": health.ping,
        "etcd": etcd,
        "poststarthook/bootstrap": booted,
    }
    ready: dict[str, health.Check] = {**live, "informer-sync": cache, "shutdown": shutdown}
    return {"healthz": live, "livez": live, "readyz": ready}
