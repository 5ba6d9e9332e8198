"""
Read a container's kernel counters: memory by kind, disk I/O, CPU throttling and network packets.

Supports cgroup v2 and v1. Counters that the kernel does not provide are omitted.
"""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cluster import settings

_BLOCK_DEVICES = Path("/sys/dev/block")
_PROCESSES = Path("/proc")
_LAYERS = Path(settings.CONTAINERD_DIR)
"""The directory that contains the containers' writable layers."""
_NOWHERE = Path("/nonexistent")
_NETWORK = (
    "receive_bytes", "receive_packets", "receive_errors", "receive_packets_dropped", "", "", "", "",
    "transmit_bytes", "transmit_packets", "transmit_errors", "transmit_packets_dropped",
)  # fmt: skip
"""The columns of /proc/PID/net/dev."""


@dataclass(frozen=True, slots=True)
class Counters:
    values: Mapping[str, float] = field(default_factory=dict)
    """Keyed by cAdvisor metric name, without the `container_` prefix."""
    disks: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """By device and name."""


def container_directories(pod_directories: Mapping[str, Path], container_id: str) -> dict[str, Path]:
    """Return a container's cgroup directory per controller. It is below the Pod's and has the ID in its name."""
    found = {}
    for controller, directory in pod_directories.items():
        location = next(directory.glob(f"*{container_id}*"), None)
        if location is not None:
            found[controller] = location
    return found


def read_counters(directories: Mapping[str, Path], processes: Path = _PROCESSES) -> Counters:
    """Read the counters from `directories`, keyed by controller (`unified` for v2; empty if the container exited)."""
    unified = directories.get("unified")
    if unified is None:
        return _version_1(directories, processes)
    cpu, memory = _pairs(unified / "cpu.stat"), _pairs(unified / "memory.stat")
    values = {
        "cpu_user_seconds_total": cpu.get("user_usec", 0) / 1e6,
        "cpu_system_seconds_total": cpu.get("system_usec", 0) / 1e6,
        "cpu_cfs_periods_total": cpu.get("nr_periods", 0),
        "cpu_cfs_throttled_periods_total": cpu.get("nr_throttled", 0),
        "cpu_cfs_throttled_seconds_total": cpu.get("throttled_usec", 0) / 1e6,
        "memory_rss": memory.get("anon", 0),
        "memory_cache": memory.get("file", 0),
        "memory_mapped_file": memory.get("file_mapped", 0),
        "memory_swap": _number(unified / "memory.swap.current"),
    }
    disks = {}
    for line in _lines(unified / "io.stat"):
        device, *message = line.split()
        counts = dict(one.split("=", 1) for one in message if "=" in one)
        disks[device_name(device)] = {
            "fs_reads_total": int(counts.get("rios", 0)),
            "fs_writes_total": int(counts.get("wios", 0)),
            "fs_reads_bytes_total": int(counts.get("rbytes", 0)),
            "fs_writes_bytes_total": int(counts.get("wbytes", 0)),
        }
    return Counters(values, disks)


def _version_1(directories: Mapping[str, Path], processes: Path) -> Counters:
    cpu = _pairs(directories.get("cpu", _NOWHERE) / "cpu.stat")
    memory = _pairs(directories.get("memory", _NOWHERE) / "memory.stat")
    values = {
        "cpu_cfs_periods_total": cpu.get("nr_periods", 0),
        "cpu_cfs_throttled_periods_total": cpu.get("nr_throttled", 0),
        "cpu_cfs_throttled_seconds_total": cpu.get("throttled_time", 0) / 1e9,
        "memory_rss": memory.get("total_rss", 0),
        "memory_cache": memory.get("total_cache", 0),
        "memory_mapped_file": memory.get("total_mapped_file", 0),
        "memory_swap": memory.get("total_swap", 0),
    }
    disks: dict[str, dict[str, int]] = {}
    for file, suffix in (("io_serviced", "total"), ("io_service_bytes", "bytes_total")):
        for line in _lines(directories.get("blkio", _NOWHERE) / f"blkio.throttle.{file}"):
            device, _, message = line.partition(" ")
            kind, _, number = message.partition(" ")
            if kind in ("Read", "Write"):
                disks.setdefault(device_name(device), {})[f"fs_{kind.lower()}s_{suffix}"] = int(number)
    return Counters(values, disks or _bytes_of_processes(directories, processes))


def _bytes_of_processes(directories: Mapping[str, Path], processes: Path) -> dict[str, dict[str, int]]:
    """
    Sum disk I/O from /proc, because since Linux 6.10 cgroup v1 counts it only for throttled disks.

    Process counters include exited children and are not per disk, so all I/O is attributed to the disk of the container
    layers.
    """
    read = written = 0
    members = _lines(directories.get("memory", _NOWHERE) / "cgroup.procs")
    for process in members:
        reported = dict(line.split(": ", 1) for line in _lines(processes / process / "io"))
        read, written = read + int(reported.get("read_bytes", 0)), written + int(reported.get("write_bytes", 0))
    try:
        number = _LAYERS.stat().st_dev
    except OSError:
        return {}
    disk = device_name(f"{os.major(number)}:{os.minor(number)}")
    return {disk: {"fs_reads_bytes_total": read, "fs_writes_bytes_total": written}} if members else {}


def read_network(directories: Mapping[str, Path], processes: Path = _PROCESSES) -> dict[str, dict[str, int]]:
    """Return the counters per interface, except loopback, in the network namespace of the container's process."""
    for directory in directories.values():
        for process in _lines(directory / "cgroup.procs"):
            found = dict(_interfaces(processes / process / "net/dev"))
            if found:
                return found
    return {}


def _interfaces(file: Path) -> Iterator[tuple[str, dict[str, int]]]:
    for line in _lines(file)[2:]:
        name, _, numbers = line.partition(":")
        if name.strip() != "lo":
            counts = zip(_NETWORK, numbers.split(), strict=False)
            yield name.strip(), {f"network_{column}_total": int(number) for column, number in counts if column}


def device_name(number: str) -> str:
    """`8:0` -> `/dev/sda`; the number itself where the kernel has no name for it."""
    try:
        return f"/dev/{(_BLOCK_DEVICES / number).resolve(strict=True).name}"
    except OSError:
        return number


def _lines(file: Path) -> list[str]:
    try:
        return file.read_text().splitlines()
    except OSError:  # not available on this kernel, or the container has exited
        return []


def _pairs(file: Path) -> dict[str, int]:
    found = {}
    for line in _lines(file):
        name, _, number = line.partition(" ")
        if number.isdigit():
            found[name] = int(number)
    return found


def _number(file: Path) -> int:
    lines = _lines(file)
    return int(lines[0]) if lines and lines[0].isdigit() else 0
