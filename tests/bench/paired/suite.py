"""
Compare the API server with kube-apiserver in one run: `make bench SUITES=paired`.

Both servers get the same flags and requests, in alternating rounds, and each figure is their median. Without
kube-apiserver only Hanse's figures are reported. `python -m tests.bench.paired.suite ROW...` runs some rows.
"""

import argparse
import asyncio
import contextlib
import statistics
import sys
import time
from collections.abc import Collection
from typing import NamedTuple

import uvloop

from tests.bench.figures import Figures
from tests.bench.paired import client, servers
from tests.bench.paired.workloads import AUDITED_ROWS, ROWS, Load, Workloads

ROUNDS = 5


class Result(NamedTuple):
    per_second: float
    cpu_microseconds: float
    """CPU time of the API server for each request or event, without etcd's."""
    client_share: float
    """The fraction of the time in which the client was busy. Near 1, the client limits the throughput."""


async def run(server: servers.Server, load: Load) -> Result:
    senders = [(context, client.Sender(requests)) for context, requests in load.senders]
    watchers = [(context, client.Watcher(watch, events)) for context, watch, events in load.watchers]
    await client.connect(server.port, [*senders, *watchers])
    try:
        async with asyncio.timeout(120):
            await asyncio.gather(*(watcher.opened for _, watcher in watchers))
            cpu, own, began = server.cpu_seconds(), time.process_time(), time.perf_counter()
            for _, connection in senders:
                connection.send_next()
            await asyncio.gather(*(peer.done for _, peer in (*senders, *watchers)))
            seconds, own = time.perf_counter() - began, time.process_time() - own
            return Result(load.size / seconds, 1e6 * (server.cpu_seconds() - cpu) / load.size, own / seconds)
    finally:
        for _, connection in (*senders, *watchers):
            connection.transport.abort()


def compare(figures: Figures, commands: dict[str, list[str]], only: Collection[str] = (), rounds: int = ROUNDS) -> None:
    """Run the rows on each server, and report the first server's advantage over the second."""
    for rows, audit in ((ROWS, False), (AUDITED_ROWS, True)):
        names = [name for name in rows if not only or name in only]
        with contextlib.ExitStack() as stack:
            running = {
                key: stack.enter_context(servers.running(command, audit=audit))
                for key, command in commands.items()
                if names
            }
            loads = {key: Workloads(started) for key, started in running.items()}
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
    for key, runs in results.items():
        median = Result(*map(statistics.median, zip(*runs, strict=True)))
        figures.add(f"{name}: {key}", median.per_second, "/s")
        figures.add(f"{name}: {key}, CPU", median.cpu_microseconds, "us")
        figures.add(f"{name}: {key}, client busy", 100 * median.client_share, "%")
    if len(results) == 2:
        rounds = list(zip(*results.values(), strict=True))
        throughput = [ours.per_second / theirs.per_second for ours, theirs in rounds]
        figures.add(f"{name}: throughput ratio", statistics.median(throughput), "x")
        figures.add(f"{name}: throughput ratio, lowest", min(throughput), "x")
        figures.add(f"{name}: throughput ratio, highest", max(throughput), "x")
        cpu = [theirs.cpu_microseconds / ours.cpu_microseconds for ours, theirs in rounds]
        figures.add(f"{name}: CPU ratio", statistics.median(cpu), "x")


def _commands(*python_flags: str) -> dict[str, list[str]]:
    upstream = servers.upstream()
    if upstream is None:
        sys.stderr.write(f"kube-apiserver is not on the PATH and {servers.UPSTREAM} is not set: no ratios\n")
    return {"Hanse": servers.hanse(*python_flags)} | ({"upstream": upstream} if upstream else {})


def measure(figures: Figures) -> None:
    compare(figures, _commands())


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("rows", nargs="+", choices=[*ROWS, *AUDITED_ROWS])
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--profile", metavar="FILE", help="write cProfile data for Hanse's API server")
    given = parser.parse_args()
    flags = ("-m", "cProfile", "-o", given.profile) if given.profile else ()
    compare(Figures(sys.stdout), _commands(*flags), given.rows, given.rounds)
