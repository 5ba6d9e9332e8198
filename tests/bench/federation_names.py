"""Rows 17, 18, 19 and 26: how fast DNS follows endpoints and clusters, the effect on clients, and a shared zone."""

import asyncio
import itertools
import random
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import dns.asyncquery
import dns.exception
import dns.message

from tests.bench.figures import Figures
from tests.federations.names import WEB, Names, address, named_world
from tests.federations.proxy import PASS, SWALLOW
from tests.integration.federation.interleaved_zone import interleaved
from tests.integration.federation.name_servers import missing, name_server
from tests.ports import free_port

A, B = address(0), address(1)
TTL = 5
CACHE = """
options {{ directory "{where}"; listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
  pid-file "{where}/pid"; session-keyfile "{where}/session.key"; recursion yes; dnssec-validation no; notify no;
  empty-zones-enable no; }};
controls {{ }};
zone "example.com" {{ type forward; forward only; forwarders {{ 127.0.0.1 port {upstream_port}; }}; }};
"""


async def endpoints(figures: Figures) -> None:
    """Row 17: time from the loss of the last endpoint, or of a cluster, to the updated DNS response."""
    rounds, losses = (1000, 10) if figures.full else (100, 2)
    with tempfile.TemporaryDirectory() as home:
        async with named_world(Path(home), 2) as names:
            await names.policy(failbackSeconds=0, ttl=TTL)
            await _settled(names)
            took = []
            for _ in range(rounds):
                took.append(await _timed(names, B, lambda: names.endpoints("m0", ready=False)))
                names.endpoints("m0", ready=True)
                await names.until([A, B])
            figures.add(f"federation 17: last endpoint gone to answer, p50 of {rounds}", sorted(took)[rounds // 2], "s")
            figures.add("federation 17: the same, p99", sorted(took)[rounds * 99 // 100], "s")
            lost = []
            for _ in range(losses):
                lost.append(await _timed(names, B, lambda: names.world.to_members["m0"].turn(SWALLOW)))
                names.world.to_members["m0"].turn(PASS)
                await names.until([A, B], seconds=60)
            figures.add(f"federation 17: cluster silent to answer, longest of {losses}", max(lost), "s")


async def clients(figures: Figures) -> None:
    """Row 18: as row 17, for a client behind a caching resolver with TTL 5."""
    if missing("bind"):
        return
    rounds, losses = (60, 10) if figures.full else (5, 1)
    with tempfile.TemporaryDirectory() as home:
        async with named_world(Path(home), 2) as names:
            await names.policy(failbackSeconds=0, ttl=TTL)
            await _settled(names)
            (Path(home) / "cache").mkdir()
            async with _cache(Path(home) / "cache", names.port) as port:
                behind = Names(names.world, port)
                took, lost = [], []
                for _ in range(rounds):
                    await behind.until([A, B])
                    took.append(await _timed(behind, B, lambda: names.endpoints("m0", ready=False)))
                    names.endpoints("m0", ready=True)
                for _ in range(losses):
                    await behind.until([A, B], seconds=60)
                    lost.append(await _timed(behind, B, lambda: names.world.to_members["m0"].turn(SWALLOW)))
                    names.world.to_members["m0"].turn(PASS)
            figures.add(f"federation 18: pods gone, seen by a client, longest of {rounds}", max(took), "s")
            figures.add(f"federation 18: cluster gone, seen by a client, longest of {losses}", max(lost), "s")
            await names.until([A, B], seconds=60)
            await names.policy(ttl=TTL)
            figures.add("federation 18: changes while a member flaps for 20 s", await _changes(names), "")


async def zone(figures: Figures) -> None:
    """Row 19: a zone shared by two federations and manual edits."""
    if missing("bind"):
        return
    changes = 10_000 if figures.full else 500
    with tempfile.TemporaryDirectory() as where:
        async with name_server("bind", Path(where)) as port:
            started = time.perf_counter()
            counted = await interleaved(port, changes, seed=19)
            figures.add("federation 19: changes a second", counted.changes / (time.perf_counter() - started), "1/s")
    figures.add(f"federation 19: faults of {changes} changes, {counted.crashes} crashes", len(counted.faults), "")
    figures.add("federation 19: looks that found a name, all of", counted.looks, "")


@dataclass
class Outage:
    """The requests of a DNS name's clients while one of two clusters loses power and recovers."""

    names: Names
    dead: str = ""
    """The address that does not respond."""
    answer: list[str] = field(default_factory=list)
    good_until: float = 0.0
    failed: list[float] = field(default_factory=list)
    """Times of requests that failed even after one retry."""
    slow: list[float] = field(default_factory=list)
    """Times of requests whose first attempt failed."""
    sent: int = 0

    async def requests(self) -> None:
        """Send 100 requests per second until cancelled, each to one resolved address and on failure to the next."""
        chance = random.Random(26)
        due = time.monotonic()
        while True:
            if time.monotonic() > self.good_until:
                self.answer, ttl = await self.names.reply()
                self.good_until = time.monotonic() + ttl
            tries = chance.sample(self.answer, min(2, len(self.answer)))
            self.sent += 1
            if tries[0] in (self.dead, "TIMEOUT", "NODATA", "NXDOMAIN", "SERVFAIL"):
                self.slow.append(time.monotonic())
                if len(tries) < 2 or tries[1] == self.dead:
                    self.failed.append(time.monotonic())
            due += 0.01
            await asyncio.sleep(max(0.0, due - time.monotonic()))


async def power_cut(figures: Figures) -> None:
    """Row 26: clients cache a response for its TTL and try the next address if a connection fails."""
    with tempfile.TemporaryDirectory() as home:
        async with named_world(Path(home), 2) as names:
            await names.policy(ttl=TTL)
            await _settled(names)
            seen = Outage(names)
            users = asyncio.create_task(seen.requests())
            try:
                await asyncio.sleep(2)
                cut = time.monotonic()
                seen.dead = A
                names.world.to_members["m0"].turn(SWALLOW)
                await names.until([B], seconds=60)
                await asyncio.sleep(2 * TTL)
                _report_outage(figures, "cut", cut, seen)
                # The API server returns before the Pods do, and takes a while to notice that they died.
                back = time.monotonic()
                names.world.to_members["m0"].turn(PASS)
                await asyncio.sleep(10)
                names.endpoints("m0", ready=False)
                await asyncio.sleep(10)
                seen.dead = ""
                names.endpoints("m0", ready=True)
                await names.until([A, B], seconds=180)
                await asyncio.sleep(2 * TTL)
                _report_outage(figures, "return", back, seen)
            finally:
                users.cancel()


def _report_outage(figures: Figures, what: str, since: float, seen: Outage) -> None:
    for how, times in (("one retry", seen.failed), ("no retry", seen.slow)):
        lasted = max((moment - since for moment in times if moment >= since), default=0.0)
        figures.add(f"federation 26: power {what}, seconds until the last failed request, {how}", lasted, "s")
    failed = sum(1 for moment in seen.failed if moment >= since)
    figures.add(f"federation 26: power {what}, failed requests with one retry, of {seen.sent}", failed, "")


async def _settled(names: Names) -> None:
    async with asyncio.timeout(20):
        while (await names.reply())[1] != TTL:  # noqa: ASYNC110
            await asyncio.sleep(0.02)


async def _timed(names: Names, expected: str, happens: Callable[[], None]) -> float:
    started = time.perf_counter()
    happens()
    await names.until([expected], seconds=60)
    return time.perf_counter() - started


async def _changes(names: Names) -> int:
    """Count the changes of the DNS response while endpoints flap every half second."""
    seen: list[list[str]] = []
    until = time.monotonic() + 20
    for at in itertools.count():
        if time.monotonic() > until:
            return len(seen) - 1
        names.endpoints("m0", ready=bool(at % 2))
        for _ in range(10):
            answer = await names.ask()
            if not seen or answer != seen[-1]:
                seen.append(answer)
            await asyncio.sleep(0.05)
    raise AssertionError


@asynccontextmanager
async def _cache(where: Path, upstream_port: int) -> AsyncIterator[int]:
    """Run a BIND that forwards to the federation's name server and caches responses."""
    port = free_port()
    (where / "conf").write_text(CACHE.format(where=where, port=port, upstream_port=upstream_port))
    with (where / "log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            "/usr/sbin/named", "-g", "-n", "1", "-c", str(where / "conf"), stdout=log, stderr=log
        )
    try:
        async with asyncio.timeout(20):
            while not await _answers(port):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        yield port
    finally:
        process.terminate()
        await process.wait()


async def _answers(port: int) -> bool:
    try:
        return bool((await dns.asyncquery.udp(dns.message.make_query(WEB, "A"), "127.0.0.1", 1, port)).answer)
    except (OSError, dns.exception.DNSException):
        return False
