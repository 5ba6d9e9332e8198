"""The DNS responses for each DNSPolicy strategy, and while members fail and recover."""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path

from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.names import ZONE, Names, address, simulated_names
from tests.federations.proxy import PASS, REFUSE, SWALLOW
from tests.federations.simulated.settling import settle
from tests.waiting import until

A, B, C = (address(at) for at in range(3))
GEO = [{"cluster": "m0", "networks": ["198.51.100.0/24"]}, {"cluster": "m1", "networks": ["203.0.113.0/24"]}]


async def test_each_strategy_resolves_according_to_its_policy(tmp_path: Path) -> None:
    async with simulated_names(tmp_path, 3) as names:
        await names.policy(strategy="RoundRobin", ttl=7)
        await settle()
        assert (await names.reply())[1] == 7
        assert await names.ask() == [A, B, C]

        weights = [{"cluster": "m0", "weight": 3}, {"cluster": "m1", "weight": 1}, {"cluster": "m2", "weight": 0}]
        await names.policy(strategy="Weighted", weights=weights)
        await settle()
        assert len(await names.ask()) == 1
        counted = Counter([(await names.ask())[0] for _ in range(400)])
        assert set(counted) == {A, B}
        assert 240 <= counted[A] <= 360  # three quarters, within five standard deviations

        await names.policy(strategy="Failover", order=["m1", "m0", "m2"], failbackSeconds=2, ttl=8)
        await settle()
        assert (await names.reply())[1] == 8
        assert await names.ask() == [B]
        names.endpoints("m1", ready=False)
        await names.until([A])
        recovered = time.monotonic()
        names.endpoints("m1", ready=True)
        await names.until([B])
        assert time.monotonic() - recovered >= 2

        await names.policy(strategy="Geo", geo=GEO)
        await names.until([A], client="198.51.100.0/24")
        assert await names.ask(client="203.0.113.77/32") == [B]
        assert await names.ask(client="192.0.2.0/24") == [C]

        for member, region, zone in (("m0", "eu", "eu-1"), ("m1", "eu", "eu-2"), ("m2", "us", "us-1")):
            await names.place(member, region, zone)
        await names.policy(strategy="Locality", hosts=["www"])
        near = f"web.shop.fed.svc.eu-1.eu.{ZONE}"
        await names.until([A], near)
        await names.until([A, B], f"web.shop.fed.svc.eu.{ZONE}")
        await names.until([C], f"web.shop.fed.svc.us.{ZONE}")
        await names.until([A, B, C], f"www.{ZONE}")
        names.endpoints("m0", ready=False)  # the zone has no endpoints, so its region is used
        await names.until([B], near)
        names.endpoints("m1", ready=False)  # now the region has none either
        await names.until([C], near)
        await names.until([C], f"www.{ZONE}")


@contextlib.asynccontextmanager
async def watched(names: Names) -> AsyncIterator[list[list[str]]]:
    """Record every change in the response, and assert that none is empty."""
    seen: list[list[str]] = []

    async def check() -> None:
        while True:
            found = await names.ask()
            if found != ["TIMEOUT"] and (not seen or found != seen[-1]):
                seen.append(found)
            await asyncio.sleep(0.02)

    task = asyncio.create_task(check())
    try:
        yield seen
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        assert not [one for one in seen if one[0] in ("NXDOMAIN", "NODATA", "SERVFAIL")], seen


async def test_lost_members_are_removed_and_the_record_is_never_empty(tmp_path: Path) -> None:
    old = Peculiarities(without_groups=("discovery.k8s.io",))  # serves Endpoints but not EndpointSlices
    async with simulated_names(tmp_path, 3, m2=old) as names:
        federation = names.world
        await names.policy(failbackSeconds=4)
        async with watched(names) as seen:
            # A flapping member changes the record once, and returns after staying healthy.
            await until(lambda: seen, "the first response")
            names.endpoints("m2", ready=False)
            await until(lambda: seen[-1] == [A, B], "the member to be removed")
            recovered = time.monotonic()
            for ready in (True, False, True):
                names.endpoints("m2", ready=ready)
                await asyncio.sleep(0.7)
            await until(lambda: seen[-1] == [A, B, C], "the member to return")
            assert time.monotonic() - recovered >= 4
            assert seen == [[A, B, C], [A, B], [A, B, C]]
            # A partitioned member.
            federation.to_members["m0"].turn(SWALLOW)
            await names.until([B, C])
            assert (await federation.phases())["m0"] == "Unreachable"
            federation.to_members["m0"].turn(PASS)
            await names.until([A, B, C])
            # The last healthy members are published, however recently they were lost.
            names.endpoints("m0", ready=False)
            names.endpoints("m1", ready=False)
            await names.until([C])
            names.endpoints("m0", ready=True)
            await asyncio.sleep(0.5)
            names.endpoints("m2", ready=False)
            await names.until([A])
            for member in ("m1", "m2"):
                names.endpoints(member, ready=True)
            await names.until([A, B, C])
            # All members fail together while the controller manager restarts, so the federation is isolated.
            await until(lambda: seen[-1] == [A, B, C], "the watcher to see this state too")
            changes = len(seen)
            for proxy in federation.to_members.values():
                proxy.turn(REFUSE)
            await asyncio.sleep(3)
            await federation.stop_manager()
            await federation.start_manager()
            await asyncio.sleep(10)
            for proxy in federation.to_members.values():
                proxy.turn(PASS)
            await federation.wait_phase("m0", "m1", "m2")
            await settle()
            assert len(seen) == changes, seen[changes:]
            assert await names.ask() == [A, B, C]
