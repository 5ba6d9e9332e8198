"""Chooses the number of worker processes from the CPUs and memory that this process may use."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

MAX_AUTOMATIC = 8
"""Every worker processes every change in etcd, so further workers add little."""
CPUS_PER_WORKER = 2
"""The other half is left to etcd, the controller manager and the scheduler."""
BYTES_PER_WORKER = 4 << 30
"""Every worker has its own watch cache."""


def for_resources(cpus: float, memory: float) -> int:
    return max(1, int(min(cpus // CPUS_PER_WORKER, memory // BYTES_PER_WORKER, MAX_AUTOMATIC)))


def for_this_host() -> int:
    if sys.platform != "linux":
        return 1
    cpus, memory = cgroup_limits(Path("/sys/fs/cgroup"), _read(Path("/proc/self/cgroup")))
    installed = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return for_resources(min([len(os.sched_getaffinity(0)), *cpus]), min([installed, *memory]))


def cgroup_limits(root: Path, membership: str) -> tuple[list[float], list[float]]:
    """Return the CPU and memory limits of a process's cgroups and their parents. `membership` is /proc/PID/cgroup."""
    cpus: list[float] = []
    memory: list[float] = []
    for directory in _directories(root, membership):
        quota = _read(directory / "cpu.max").split() or [
            _read(directory / name) for name in ("cpu.cfs_quota_us", "cpu.cfs_period_us")
        ]
        if all(word.isdecimal() for word in quota):  # "max" and -1 mean no limit
            cpus.append(int(quota[0]) / int(quota[1]))
        limits = (_read(directory / name) for name in ("memory.max", "memory.high", "memory.limit_in_bytes"))
        memory += [int(limit) for limit in limits if limit.isdecimal()]
    return cpus, memory


def _directories(root: Path, membership: str) -> Iterator[Path]:
    for line in membership.splitlines():
        _, controllers, path = line.split(":", 2)  # cgroup v2 lists no controllers
        own = Path(path.lstrip("/"))
        for group in (own, *own.parents):
            yield root / controllers / group


def _read(path: Path) -> str:
    """Return the content of a file, or an empty string if this kernel or cgroup does not provide it."""
    try:
        return path.read_text().strip()
    except OSError:
        return ""
