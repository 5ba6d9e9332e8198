"""Continuous HTTP load on one URL, over both keep-alive and new connections."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp

KEPT, NEW = 50, 200
"""The number of keep-alive clients, and of new connections per second."""


@asynccontextmanager
async def load(url: str, *, host: str = "", every: float = 0.1) -> AsyncIterator[Counter[str]]:
    """
    Send requests until the block exits. Yields the count of each outcome, such as `new 200` or `kept 503`.

    Args:
        host: The Host header, if it differs from the URL.
        every: Seconds between two requests of a keep-alive client.
    """
    results: Counter[str] = Counter()
    headers = {"Host": host} if host else {}

    async def send_request(session: aiohttp.ClientSession, kind: str) -> None:
        try:
            async with session.get(url, headers=headers) as response:
                await response.read()
                results[f"{kind} {response.status}"] += 1
        except (aiohttp.ClientError, TimeoutError) as error:
            results[f"{kind} {type(error).__name__}"] += 1

    async def keep() -> None:
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=1)) as session:
            while True:
                await send_request(session, "kept")
                await asyncio.sleep(every)

    async def renew() -> None:
        connector = aiohttp.TCPConnector(limit=0, force_close=True)
        async with aiohttp.ClientSession(connector=connector) as session, asyncio.TaskGroup() as tasks:
            while True:
                tasks.create_task(send_request(session, "new"))
                await asyncio.sleep(1 / NEW)

    clients = [asyncio.create_task(keep()) for _ in range(KEPT)] + [asyncio.create_task(renew())]
    try:
        yield results
    finally:
        for client in clients:
            client.cancel()
        await asyncio.gather(*clients, return_exceptions=True)
