"""
Compare two worker processes with one: `make bench SUITES=workers`.

Both servers get the same requests in alternating rounds, and the best round of each counts. A dry run costs etcd one
read, so the large one shows best how the API server itself scales. Stored writes need spare cores for etcd, and every
worker decodes each of them for its watch cache.
"""

import contextlib
import json
import sys
from collections.abc import Callable
from dataclasses import replace

import uvloop

from tests.bench.figures import Figures
from tests.bench.paired import servers
from tests.bench.paired.client import request
from tests.bench.paired.suite import Result, run
from tests.bench.paired.workloads import Load, Workloads

ROUNDS = 3
COUNTS = {"one worker": 1, "two workers": 2}
Make = Callable[[Workloads, int], Load]


def _dry_run(make: Make) -> Make:
    def changed(sent: bytes) -> bytes:
        target, version, rest = sent.partition(b" HTTP/1.1")
        return b"".join((target, b"&" if b"?" in target else b"?", b"dryRun=All", version, rest))

    def dry(workloads: Workloads, size: int) -> Load:
        load = make(workloads, size)
        return replace(load, senders=[(context, list(map(changed, requests))) for context, requests in load.senders])

    return dry


def _large_apply(workloads: Workloads, size: int) -> Load:
    """Apply Deployments that have ten containers instead of two."""

    def enlarged(sent: bytes) -> bytes:
        deployment = json.loads(sent.partition(b"\r\n\r\n")[2])
        spec = deployment["spec"]["template"]["spec"]
        spec["containers"] += [{**spec["containers"][0], "name": f"more-{at}", "ports": []} for at in range(8)]
        return request("PATCH", sent.split(b" ")[1].decode(), deployment, kind="application/apply-patch+yaml")

    load = workloads.apply(size)
    return replace(load, senders=[(context, list(map(enlarged, requests))) for context, requests in load.senders])


ROWS: dict[str, tuple[Make, int]] = {
    "apply": (Workloads.apply, 1440),
    "dry-run apply, 10 containers": (_dry_run(_large_apply), 1120),
    "dry-run create with CEL rules": (_dry_run(Workloads.create_custom), 3200),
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
