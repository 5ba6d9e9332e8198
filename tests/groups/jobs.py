"""Runs several groups at a time, and divides the machine's time among them."""

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, replace

from tests.bench.figures import machine_cpu_seconds
from tests.groups.records import Record


@dataclass
class _Job:
    name: str
    number: int
    seconds: float = 0
    cpu_seconds: float = 0
    has_shared: bool = False

    def with_share(self, record: Record | None) -> Record | None:
        if record is None or not self.has_shared:
            return record
        return replace(record, share_seconds=max(1, round(self.seconds)), cpu_seconds=max(1, round(self.cpu_seconds)))


def run_jobs(
    names: Sequence[str],
    run: Callable[[str, int], Record | None],
    *,
    jobs: int,
    alone: Collection[str],
    may_start: Callable[[str], bool],
) -> Iterator[tuple[str, Record | None]]:
    """
    Yield the result of each group when it ends. `run` gets its name, and a job number that no running group has.

    A group in `alone` waits until nothing else runs, and later groups may start before it.
    """
    waiting, running = list(names), dict[Future[Record | None], _Job]()
    with ThreadPoolExecutor(jobs) as executor:
        while True:
            for name in list(waiting):
                together = [name, *(job.name for job in running.values())]
                if len(together) > jobs or (running and any(member in alone for member in together)):
                    continue
                waiting.remove(name)
                if may_start(name):
                    number = min(set(range(jobs)) - {job.number for job in running.values()})
                    running[executor.submit(run, name, number)] = _Job(name, number)
            if not running:
                return
            began, cpu_before = time.monotonic(), machine_cpu_seconds()
            ended, _ = wait(running, return_when=FIRST_COMPLETED)
            seconds, cpu_seconds = time.monotonic() - began, machine_cpu_seconds() - cpu_before
            for job in running.values():
                job.seconds += seconds / len(running)
                job.cpu_seconds += cpu_seconds / len(running)
                job.has_shared |= len(running) > 1
            for future in ended:
                job = running.pop(future)
                yield job.name, job.with_share(future.result())
