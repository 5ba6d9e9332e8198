"""
Compare the API server with kube-apiserver in one run: `make bench SUITES=paired`.

Both servers get the same flags and requests, in alternating rounds, and the best round of each counts. Without
kube-apiserver only Hanse's figures are reported. `python -m tests.bench.paired.suite ROW...` runs some rows.
"""

import argparse
import asyncio
import contextlib
import sys
import time
from collections.abc import Collection
from typing import NamedTuple

import uvloop

from tests.bench.figures import Figures
from tests.bench.paired import client, servers
from tests.bench.paired.workloads import AUDITED_ROWS, ROWS, Load, Workloads

ROUNDS = 3


class Result(NamedTuple):
    per_second: float
    cpu_microseconds: float
    """CPU time of the API server for each request or event, without etcd's."""


async def run(server: servers.Server, load: Load) -> Result:
    senders = [(context, client.Sender(requests)) for context, requests in load.senders]
    watchers = [(context, client.Watcher(watch, events)) for context, watch, events in load.watchers]
    await client.connect(server.port, [*senders, *watchers])
    try:
        async with asyncio.timeout(600):
            await asyncio.gather(*(one.opened for _, one in watchers))
            cpu, began = server.cpu_seconds(), time.perf_counter()
            for _, one in senders:
                one.send_next()
            await asyncio.gather(*(one.done for _, one in (*senders, *watchers)))
            return Result(load.size / (time.perf_counter() - began), 1e6 * (server.cpu_seconds() - cpu) / load.size)
    finally:
        for _, one in (*senders, *watchers):
            one.transport.abort()


def compare(figures: Figures, commands: dict[str, list[str]], only: Collection[str] = (), rounds: int = ROUNDS) -> None:
    """Run the rows on each server, and report the first server's advantage over the second."""
    for rows, audit in ((ROWS, False), (AUDITED_ROWS, True)):
        names = [name for name in rows if not only or name in only]
        with contextlib.ExitStack() as stack:
            running = {
                key: stack.enter_context(servers.running(one, audit=audit)) for key, one in commands.items() if names
            }
            loads = {key: Workloads(one) for key, one in running.items()}
            for key, server in running.items():
                uvloop.run(run(server, loads[key].seed()))
            for name in names:
                make, size = rows[name]
                results: dict[str, list[Result]] = {key: [] for key in running}
                for key in list(running) * rounds:
                    results[key].append(uvloop.run(run(running[key], make(loads[key], size))))
                _report(figures, name, results)
            for key, server in running.items():
                figures.add(f"resident memory after {names[-1]}: {key}", server.resident_mebibytes(), "MiB")


def _report(figures: Figures, name: str, results: dict[str, list[Result]]) -> None:
    best = [Result(max(one[0] for one in runs), min(one[1] for one in runs)) for runs in results.values()]
    for key, one in zip(results, best, strict=True):
        figures.add(f"{name}: {key}", one.per_second, "/s")
        figures.add(f"{name}: {key}, CPU", one.cpu_microseconds, "us")
    if len(best) == 2:
        figures.add(f"{name}: throughput ratio", best[0].per_second / best[1].per_second, "x")
        figures.add(f"{name}: CPU ratio", best[1].cpu_microseconds / best[0].cpu_microseconds, "x")


def measure(figures: Figures) -> None:
    upstream = servers.upstream()
    if upstream is None:
        sys.stderr.write(f"kube-apiserver is not on the PATH and {servers.UPSTREAM} is not set: no ratios\n")
    compare(figures, {"Hanse": servers.hanse()} | ({"upstream": upstream} if upstream else {}))


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("rows", nargs="+", choices=[*ROWS, *AUDITED_ROWS])
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--profile", metavar="FILE", help="write cProfile data for Hanse's API server")
    given = parser.parse_args()
    flags = ("-m", "cProfile", "-o", given.profile) if given.profile else ()
    compare(Figures(sys.stdout), {"Hanse": servers.hanse(*flags)}, given.rows, given.rounds)
