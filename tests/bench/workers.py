"""
Compare two worker processes with one: `make bench SUITES=workers`.

Both servers get the same requests in alternating rounds, and the best round of each counts. Dry runs show how the API
server scales, because they cost etcd and the client almost nothing. Stored writes need spare cores for etcd, and every
worker decodes each of them for its watch cache.
"""

import contextlib
import sys
from collections.abc import Callable
from dataclasses import replace

import uvloop

from tests.bench.figures import Figures
from tests.bench.paired import servers
from tests.bench.paired.suite import Result, run
from tests.bench.paired.workloads import Load, Workloads

ROUNDS = 3
COUNTS = {"one worker": 1, "two workers": 2}
Make = Callable[[Workloads, int], Load]


def _dry_run(make: Make) -> Make:
    def changed(request: bytes) -> bytes:
        target, version, rest = request.partition(b" HTTP/1.1")
        return b"".join((target, b"&" if b"?" in target else b"?", b"dryRun=All", version, rest))

    def dry(workloads: Workloads, size: int) -> Load:
        load = make(workloads, size)
        return replace(load, senders=[(context, list(map(changed, requests))) for context, requests in load.senders])

    return dry


ROWS: dict[str, tuple[Make, int]] = {
    "dry-run apply of a Deployment": (_dry_run(Workloads.apply), 2400),
    "dry-run create of a custom resource": (_dry_run(Workloads.create_custom), 4800),
    "apply of a Deployment": (Workloads.apply, 1200),
}


def measure(figures: Figures) -> None:
    with contextlib.ExitStack() as stack:
        running = {
            key: stack.enter_context(servers.running([*servers.hanse(), f"--workers={count}"]))
            for key, count in COUNTS.items()
        }
        loads = {key: Workloads(server) for key, server in running.items()}
        for name, (make, size) in ROWS.items():
            results: dict[str, list[Result]] = {key: [] for key in running}
            for key in list(running) * ROUNDS:
                results[key].append(uvloop.run(run(running[key], make(loads[key], size))))
            one, two = (max(runs) for runs in results.values())
            for key, best in zip(COUNTS, (one, two), strict=True):
                figures.add(f"{name}: {key}", best.per_second, "/s")
                figures.add(f"{name}: {key}, CPU", best.cpu_microseconds, "us")
                figures.add(f"{name}: {key}, cores used", best.per_second * best.cpu_microseconds / 1e6, "")
            figures.add(f"{name}: throughput ratio", two.per_second / one.per_second, "x")


if __name__ == "__main__":
    measure(Figures(sys.stdout))
