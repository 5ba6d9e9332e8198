"""
HAProxy loses no request, on new or keep-alive connections, during reloads and Pod replacement.

Run by `make soak`. The clients, the Pods and HAProxy share one machine, so the figures are not a benchmark.
"""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cluster.ingress.routes import (
    ANY_HOST,
    Header,
    HeaderFilter,
    Host,
    Owner,
    Route,
    ServicePort,
    Share,
    Traffic,
)
from tests.http_load import load
from tests.integration.ingress.conftest import Front, front, pods

__all__ = ["front"]

pytestmark = pytest.mark.timeout(300)
"""Reloads are two seconds apart."""

WEB = ServicePort("shop", "web", "80")


def route(value: str) -> Route:
    change = HeaderFilter(set=(Header("x-round", value),))
    return Route("ingress", Owner("1", "shop", "web"), ANY_HOST, shares=(Share(WEB),), filters=(change,))


async def test_thirty_reloads_lose_no_request(front: Front) -> None:
    async with pods("one", "two") as backends:
        traffic = Traffic((front.listener,), (route("0"),), endpoints={WEB: tuple(pod.endpoint for pod in backends)})
        await front.manager.apply(traffic)
        before = front.manager.reloads
        async with load(f"http://127.0.0.1:{front.port}/") as results:
            while front.manager.reloads < before + 30:
                again = await front.manager.apply(replace(traffic, routes=(route(str(front.manager.reloads)),)))
                await asyncio.sleep(again.retry_after)
        print(dict(results))
        assert set(results) <= {"new 200", "kept 200"}


async def test_pod_replacement_loses_no_request(front: Front) -> None:
    """Each Pod exits as soon as it leaves the endpoints, shortly before HAProxy is updated."""
    async with load_after(front) as results:
        print(dict(results))
    assert set(results) <= {"new 200", "kept 200"}


@asynccontextmanager
async def load_after(front: Front) -> AsyncIterator[Counter[str]]:
    old = pods("old")
    (last,) = await old.__aenter__()
    traffic = Traffic((front.listener,), (route("0"),), endpoints={WEB: (last.endpoint,)})
    await front.manager.apply(traffic)
    async with load(f"http://127.0.0.1:{front.port}/") as results:
        began = time.monotonic()
        while time.monotonic() - began < 30:
            following = pods("following")
            (pod,) = await following.__aenter__()
            await front.manager.set_endpoints(WEB, (pod.endpoint, last.endpoint))
            await asyncio.sleep(1)
            ending = asyncio.create_task(old.__aexit__(None, None, None))
            await asyncio.sleep(0.2)
            await front.manager.set_endpoints(WEB, (pod.endpoint,))
            await ending
            old, last = following, pod
        yield results
    await old.__aexit__(None, None, None)


async def test_thousand_ingresses_from_cold_start(front: Front) -> None:
    async with pods("one") as (pod,):
        routes = [
            Route("ingress", Owner("1", "shop", f"web-{number}"), Host(f"host-{number}"), shares=(Share(service),))
            for number in range(1000)
            for service in (ServicePort("shop", f"web-{number}", "80"),)
        ]
        endpoints = {share.target: (pod.endpoint,) for backend in routes for share in backend.shares}
        began = time.monotonic()
        await front.manager.apply(Traffic((front.listener,), tuple(routes), endpoints=endpoints))  # type: ignore[arg-type]
        print(f"{time.monotonic() - began:.2f} s, {front.manager.reloads} reloads")
        assert (await front.get("host-999")).startswith("one")
        began = time.monotonic()
        await front.manager.set_endpoints(ServicePort("shop", "web-7", "80"), ())
        print(f"{time.monotonic() - began:.4f} s for new endpoints")
        assert await front.get("host-7") == "503"
