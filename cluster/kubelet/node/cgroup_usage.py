"""
Read the kernel's counters of a cgroup, on cgroup v2 and v1, and those of network interfaces and disks. Blocking.

Counters that the kernel does not provide are omitted. Source of their meaning: google/cadvisor, container/libcontainer.
"""

import contextlib
import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cluster import settings

PROCESSES = Path("/proc")
UNIFIED = "unified"
_BLOCK_DEVICES = Path("/sys/dev/block")
_LAYERS = Path(settings.CONTAINERD_DIR)
"""The directory that contains the containers' writable layers."""
_NO_LIMIT = 1 << 62
_TICKS = os.sysconf("SC_CLK_TCK")
_NETWORK = (
    "receive_bytes", "receive_packets", "receive_errors", "receive_packets_dropped", "", "", "", "",
    "transmit_bytes", "transmit_packets", "transmit_errors", "transmit_packets_dropped",
)  # fmt: skip
"""The columns of /proc/PID/net/dev."""
_IGNORED_INTERFACES = ("lo", "veth", "docker", "nerdctl")
_DISK = (
    "reads_total", "reads_merged_total", "sector_reads_total", "read_seconds_total", "writes_total",
    "writes_merged_total", "sector_writes_total", "write_seconds_total", "io_current", "io_time_seconds_total",
    "io_time_weighted_seconds_total",
)  # fmt: skip
"""The columns of /proc/diskstats. Times are in milliseconds there."""

Counts = Mapping[str, float]
"""Values by cAdvisor's metric name, without the prefix `container_`."""


@dataclass(frozen=True, slots=True)
class Counters:
    values: Counts = field(default_factory=dict)
    disks: Mapping[str, Counts] = field(default_factory=dict)
    """By device."""
    faults: Mapping[str, int] = field(default_factory=dict)
    """`pgfault` and `pgmajfault`, including those of child cgroups."""
    pressure: Mapping[str, Mapping[str, Counts]] = field(default_factory=dict)
    """Pressure stall information: `cpu`, `memory` or `io` -> `some` or `full` -> averages and total microseconds."""
    processes: tuple[str, ...] = ()
    """The IDs of the processes in the cgroup itself."""


def read_counters(directories: Mapping[str, Path], processes: Path = PROCESSES) -> Counters:
    """Read a cgroup from its directory for each controller. The result is empty if the cgroup does not exist."""
    unified = directories.get(UNIFIED)
    main = unified or directories["memory"]
    if not main.is_dir():
        return Counters()
    memory, members = _pairs(main / "memory.stat"), tuple(_lines(main / "cgroup.procs"))
    if unified is None:
        memory = {name.removeprefix("total_"): amount for name, amount in memory.items() if name.startswith("total_")}
        values = _version_1(directories, memory)
        disks = _disks_of_version_1(directories["blkio"]) or _bytes_of_processes(members, processes)
    else:
        values, disks = _version_2(unified, memory), _disks_of_version_2(unified)
    tasks = unified or directories["pids"]
    values |= {
        "memory_total_active_file_bytes": memory.get("active_file", 0),
        "memory_total_inactive_file_bytes": memory.get("inactive_file", 0),
        "memory_working_set_bytes": max(0, values["memory_usage_bytes"] - memory.get("inactive_file", 0)),
        "processes": len(members),
        "threads": _number(tasks / "pids.current"),
        "threads_max": _number(tasks / "pids.max"),
    }
    if not values["spec_cpu_quota"]:
        values = {name: value for name, value in values.items() if name != "spec_cpu_quota" and "_cfs_" not in name}
    faults = {name: memory.get(name, 0) for name in ("pgfault", "pgmajfault")}
    return Counters(values, disks, faults, _pressure(unified) if unified else {}, members)


def _version_2(directory: Path, memory: Mapping[str, int]) -> dict[str, float]:
    cpu, weight = _pairs(directory / "cpu.stat"), _number(directory / "cpu.weight")
    quota, _, period = "".join(_lines(directory / "cpu.max")).partition(" ")
    limit, swap_limit = _number(directory / "memory.max"), _number(directory / "memory.swap.max")
    return {
        "cpu_usage_seconds_total": cpu.get("usage_usec", 0) / 1e6,
        "cpu_user_seconds_total": cpu.get("user_usec", 0) / 1e6,
        "cpu_system_seconds_total": cpu.get("system_usec", 0) / 1e6,
        "cpu_cfs_periods_total": cpu.get("nr_periods", 0),
        "cpu_cfs_throttled_periods_total": cpu.get("nr_throttled", 0),
        "cpu_cfs_throttled_seconds_total": cpu.get("throttled_usec", 0) / 1e6,
        # The root cgroup has no memory.current.
        "memory_usage_bytes": _number(directory / "memory.current") or memory.get("anon", 0) + memory.get("file", 0),
        "memory_max_usage_bytes": _number(directory / "memory.peak"),
        "memory_failcnt": _pairs(directory / "memory.events").get("max", 0),
        "memory_kernel_usage": memory.get("kernel", 0),
        "memory_rss": memory.get("anon", 0),
        "memory_cache": memory.get("file", 0),
        "memory_mapped_file": memory.get("file_mapped", 0),
        "memory_swap": _number(directory / "memory.swap.current"),
        "oom_events_total": _pairs(directory / "memory.events.local").get("oom_kill", 0),
        "spec_cpu_period": _amount(period),
        "spec_cpu_quota": _amount(quota),
        "spec_cpu_shares": 2 + (weight - 1) * 262142 // 9999 if weight else 0,
        "spec_memory_limit_bytes": limit,
        "spec_memory_swap_limit_bytes": swap_limit,
        "spec_memory_reservation_limit_bytes": _number(directory / "memory.min"),
    }


def _version_1(directories: Mapping[str, Path], memory: Mapping[str, int]) -> dict[str, float]:
    cpu, accounts, limits = directories["cpu"], directories["cpuacct"], directories["memory"]
    throttling, ticks = _pairs(cpu / "cpu.stat"), _pairs(accounts / "cpuacct.stat")
    return {
        "cpu_usage_seconds_total": _number(accounts / "cpuacct.usage") / 1e9,
        "cpu_user_seconds_total": ticks.get("user", 0) / _TICKS,
        "cpu_system_seconds_total": ticks.get("system", 0) / _TICKS,
        "cpu_cfs_periods_total": throttling.get("nr_periods", 0),
        "cpu_cfs_throttled_periods_total": throttling.get("nr_throttled", 0),
        "cpu_cfs_throttled_seconds_total": throttling.get("throttled_time", 0) / 1e9,
        "memory_usage_bytes": _number(limits / "memory.usage_in_bytes"),
        "memory_max_usage_bytes": _number(limits / "memory.max_usage_in_bytes"),
        "memory_failcnt": _number(limits / "memory.failcnt"),
        "memory_kernel_usage": _number(limits / "memory.kmem.usage_in_bytes"),
        "memory_rss": memory.get("rss", 0),
        "memory_cache": memory.get("cache", 0),
        "memory_mapped_file": memory.get("mapped_file", 0),
        "memory_swap": memory.get("swap", 0),
        "oom_events_total": _pairs(limits / "memory.oom_control").get("oom_kill", 0),
        "spec_cpu_period": _number(cpu / "cpu.cfs_period_us"),
        "spec_cpu_quota": _number(cpu / "cpu.cfs_quota_us"),
        "spec_cpu_shares": _number(cpu / "cpu.shares"),
        "spec_memory_limit_bytes": _number(limits / "memory.limit_in_bytes"),
        "spec_memory_swap_limit_bytes": _number(limits / "memory.memsw.limit_in_bytes"),
        "spec_memory_reservation_limit_bytes": _number(limits / "memory.soft_limit_in_bytes"),
    }


def _pressure(directory: Path) -> dict[str, dict[str, Counts]]:
    pressure: dict[str, dict[str, Counts]] = {}
    for resource in ("cpu", "memory", "io"):
        for line in _lines(directory / f"{resource}.pressure"):
            kind, *fields = line.split()
            numbers = (text.split("=") for text in fields)
            pressure.setdefault(resource, {})[kind] = {n: int(v) if n == "total" else float(v) for n, v in numbers}
    return pressure


def _disks_of_version_2(directory: Path) -> dict[str, dict[str, float]]:
    disks: dict[str, dict[str, float]] = {}
    for line in _lines(directory / "io.stat"):
        device, *fields = line.split()
        counts = dict(text.split("=", 1) for text in fields if "=" in text)
        disks[device_name(device)] = {
            "fs_reads_total": int(counts.get("rios", 0)),
            "fs_writes_total": int(counts.get("wios", 0)),
            "fs_reads_bytes_total": int(counts.get("rbytes", 0)),
            "fs_writes_bytes_total": int(counts.get("wbytes", 0)),
        }
    return disks


def _disks_of_version_1(directory: Path) -> dict[str, dict[str, float]]:
    disks: dict[str, dict[str, float]] = {}
    for file, suffix in (("io_serviced", "total"), ("io_service_bytes", "bytes_total")):
        for line in _lines(directory / f"blkio.throttle.{file}"):
            device, _, rest = line.partition(" ")
            kind, _, number = rest.partition(" ")
            if kind in ("Read", "Write"):
                disks.setdefault(device_name(device), {})[f"fs_{kind.lower()}s_{suffix}"] = int(number)
    return disks


def _bytes_of_processes(members: Iterable[str], processes: Path) -> dict[str, dict[str, float]]:
    """
    Sum disk I/O from /proc, because since Linux 6.10 cgroup v1 counts it only for throttled disks.

    Process counters include exited children and are not per disk, so all I/O is attributed to the disk of the container
    layers.
    """
    counts = [_pairs(processes / process / "io") for process in members]
    try:
        disk = device_name(device_number(_LAYERS))
    except OSError:
        return {}
    read, written = (sum(count.get(name, 0) for count in counts) for name in ("read_bytes:", "write_bytes:"))
    return {disk: {"fs_reads_bytes_total": read, "fs_writes_bytes_total": written}} if counts else {}


def read_descriptors(members: Iterable[str], processes: Path = PROCESSES) -> Counts:
    """Count the open files and sockets of processes."""
    files = sockets = 0
    for process in members:
        with contextlib.suppress(OSError), os.scandir(processes / process / "fd") as entries:  # the process may exit
            for entry in entries:
                with contextlib.suppress(FileNotFoundError):
                    sockets += os.readlink(entry.path).startswith("socket:")
                    files += 1
    return {"file_descriptors": files, "sockets": sockets}


def read_open_file_limit(process: str, processes: Path = PROCESSES) -> int | None:
    """Return the soft limit of a process, or None if it has exited."""
    lines = (line for line in _lines(processes / process / "limits") if line.startswith("Max open files"))
    return next((_amount(line.split()[3]) for line in lines), None)


def read_network(members: Iterable[str], processes: Path = PROCESSES) -> dict[str, Counts]:
    """Return the counters of each interface in the network namespace of these processes."""
    return next(filter(None, (dict(_interfaces(processes / process / "net/dev")) for process in members)), {})


def _interfaces(file: Path) -> Iterator[tuple[str, Counts]]:
    for line in _lines(file)[2:]:
        name, _, numbers = line.strip().partition(":")
        if not name.startswith(_IGNORED_INTERFACES):
            counts = zip(_NETWORK, numbers.split(), strict=False)
            yield name, {f"network_{column}_total": int(number) for column, number in counts if column}


def read_disk_activity(number: str, processes: Path = PROCESSES) -> Counts:
    """Return the I/O counters of a whole device, given as MAJOR:MINOR."""
    for line in _lines(processes / "diskstats"):
        major, minor, _, *numbers = line.split()
        if f"{major}:{minor}" == number:
            counts = zip(_DISK, map(int, numbers), strict=False)
            return {f"fs_{name}": count / 1000 if "seconds" in name else count for name, count in counts}
    return {}


def device_number(path: Path) -> str:
    """Return MAJOR:MINOR of the file system that contains a path. Raises OSError."""
    number = path.stat().st_dev
    return f"{os.major(number)}:{os.minor(number)}"


def device_name(number: str) -> str:
    """`8:0` -> `/dev/sda`; the number itself where the kernel has no name for it."""
    try:
        return f"/dev/{(_BLOCK_DEVICES / number).readlink().name}"
    except OSError:
        return number


def _lines(file: Path) -> list[str]:
    try:
        return file.read_bytes().decode(errors="replace").splitlines()
    except OSError:  # not available on this kernel, or the container has exited
        return []


def _pairs(file: Path) -> dict[str, int]:
    pairs = (line.partition(" ") for line in _lines(file))
    return {name: int(number) for name, _, number in pairs if number.isdecimal()}


def _number(file: Path) -> int:
    return _amount("".join(_lines(file)))


def _amount(text: str) -> int:
    """Parse a counter or a limit. As in cAdvisor, no limit is 0."""
    return int(text) if text.isdecimal() and int(text) < _NO_LIMIT else 0
