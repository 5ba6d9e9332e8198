"""Measure the CPU and memory usage of the node, and compute CPU rates."""

import time
from typing import NamedTuple

import psutil

from cluster.kubelet.runtime.interface import Container
from cluster.machinery.objects import Object


class Running(NamedTuple):
    pod: Object
    container: Container


class NodeUsage(NamedTuple):
    cpu_nanoseconds: int
    cpu_nanocores: int
    memory_working_set: int
    memory_available: int
    memory_usage: int
    swap_usage: int = 0
    timestamp: int = 0
    """Nanoseconds since the epoch."""


class Rates:
    """Computes CPU usage in nanocores from consecutive counter readings. The first reading gives 0."""

    def __init__(self) -> None:
        self._last: dict[str, tuple[int, int]] = {}
        self._rates: dict[str, int] = {}

    def nanocores(self, key: str, at: int, counter: int) -> int:
        before = self._last.get(key)
        if before is None or at > before[0]:
            if before is not None and counter >= before[1]:
                self._rates[key] = (counter - before[1]) * 1_000_000_000 // (at - before[0])
            self._last[key] = (at, counter)
        return self._rates.get(key, 0)

    def forget_before(self, at: int) -> None:
        """Drop the counters that have not been read since this time."""
        self._last = {key: reading for key, reading in self._last.items() if reading[0] >= at}
        self._rates = {key: rate for key, rate in self._rates.items() if key in self._last}


def read_node_usage(rates: Rates) -> NodeUsage:
    times, memory = psutil.cpu_times(), psutil.virtual_memory()
    busy = int((times.user + times.system + times.nice + times.irq + times.softirq) * 1e9)
    used = memory.total - memory.available
    now = time.time_ns()
    nanocores = rates.nanocores("", now, busy)
    swap = psutil.swap_memory().used
    return NodeUsage(busy, nanocores, used, memory.available, memory.total - memory.free, swap, now)
