"""
The memory of the API server, the controller manager and the scheduler levels off under churn with ever new names.

HANSE_CHURN_MINUTES sets the duration, and HANSE_CHURN_CORES the CPU that all processes together may use on average.
Run pytest with `-s` to see the samples.
"""

import asyncio
import contextlib
import itertools
import os
import re
import ssl
import statistics
import sys
import time
from collections import deque
from pathlib import Path
from typing import NamedTuple

import aiohttp
import psutil
import pytest

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.single_process.hollow_nodes import HollowNodes
from tests.integration.control_plane_processes import TOKEN, ControlPlane, running
from tests.soak.churn import SLOW, Tenant
from tests.waiting import cancel_and_wait, until

SECONDS = 60 * float(os.environ.get("HANSE_CHURN_MINUTES", "18"))
"""Caches grow until their first entries expire after ten minutes, which must be before the fourth sixth ends."""
CORES = float(os.environ.get("HANSE_CHURN_CORES", "1"))
SERVICES = ("apiserver", "controller_manager", "scheduler")
TENANTS_AT_A_TIME = 5
GROWTH = 0.05
"""How much memory may grow from the fourth to the last sixth of the run. Caches may still be filling until then."""


class Sample(NamedTuple):
    seconds: float
    mebibytes: dict[str, float]


def _service_processes() -> dict[str, psutil.Process]:
    children = psutil.Process().children()
    return {name: next(child for child in children if f"cluster.{name}" in child.cmdline()) for name in SERVICES}


def _cpu_seconds() -> float:
    return sum(sum(process.cpu_times()[:2]) for process in (psutil.Process(), *psutil.Process().children()))


async def _largest_caches(session: aiohttp.ClientSession, plane: ControlPlane) -> str:
    async with session.get(f"{plane.url}/metrics", headers={"Authorization": f"Bearer {TOKEN}"}) as response:
        sizes = re.findall(r'hanse_cache_bytes\{cache="(\w+)"\} (\S+)', await response.text())
    kibibytes = sorted(((int(float(size)) >> 10, name) for name, size in sizes), reverse=True)
    largest = ", ".join(f"{name} {size}" for size, name in kibibytes[:6])
    return f"the API server's caches hold {sum(size for size, _ in kibibytes)} KiB: {largest}"


async def _churn(session: aiohttp.ClientSession, plane: ControlPlane) -> list[Sample]:
    processes, tenants, samples = _service_processes(), deque[Tenant](), []
    began, cpu_before, requests = time.monotonic(), _cpu_seconds(), 0
    for number in itertools.count(1):
        tenants.append(tenant := Tenant(session, plane.url, number))
        await tenant.work()
        requests += tenant.requests
        if len(tenants) >= TENANTS_AT_A_TIME:
            await until(tenants.popleft().is_gone, "the deletion of a namespace", SLOW)
        await asyncio.sleep(began + (_cpu_seconds() - cpu_before) / CORES - time.monotonic())
        seconds = time.monotonic() - began
        samples.append(Sample(seconds, {name: p.memory_info().rss / 2**20 for name, p in processes.items()}))
        if number % 10 == 0 or seconds >= SECONDS:
            resident = ", ".join(f"{name} {size:.1f} MiB" for name, size in samples[-1].mebibytes.items())
            caches = await _largest_caches(session, plane)
            sys.stdout.write(f"{seconds:.0f} s, {number} tenants, {requests} requests: {resident}; {caches}\n")
            sys.stdout.flush()
        if seconds >= SECONDS:
            break
    return samples


def _median_of_sixth(samples: list[Sample], name: str, sixth: int) -> float:
    return statistics.median(
        sample.mebibytes[name] for sample in samples[len(samples) * sixth // 6 :][: len(samples) // 6]
    )


@pytest.mark.timeout(SECONDS + 900)
async def test_memory_levels_off(tmp_path: Path) -> None:
    async with contextlib.AsyncExitStack() as stack:
        services = running(tmp_path, *SERVICES[1:], apiserver_flags=["--event-ttl=1m"])
        plane = await asyncio.to_thread(stack.enter_context, services)
        nodes = HollowNodes(await stack.enter_async_context(ApiClient(load_kubeconfig(plane.kubeconfig))), 3)
        await nodes.register()
        stack.push_async_callback(cancel_and_wait, asyncio.create_task(nodes.run()))
        connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=plane.certificate))
        samples = await _churn(await stack.enter_async_context(aiohttp.ClientSession(connector=connector)), plane)

    medians = {name: [round(_median_of_sixth(samples, name, sixth), 1) for sixth in range(6)] for name in SERVICES}
    sys.stdout.write(f"median MiB in each sixth of the run: {medians}\n")
    assert not {name: sixths for name, sixths in medians.items() if sixths[5] > sixths[3] * (1 + GROWTH)}
