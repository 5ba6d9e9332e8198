"""Benchmark results: printed immediately and collected for the JSON file."""

import json
import time
from pathlib import Path
from typing import Any, TextIO

_TICKS_PER_SECOND = 100  # USER_HZ, which is constant in Linux's user space ABI


class Figures:
    """Collects figures and prints one line for each: name, value and unit."""

    def __init__(self, out: TextIO, *, full: bool = False, file: Path | None = None) -> None:
        """`file` is written after each figure, so that an interrupted run leaves its results."""
        self._out, self._file = out, file
        self.full = full
        """Whether suites run their long form."""
        self._rows: list[dict[str, Any]] = []

    def add(self, name: str, value: float, unit: str) -> None:
        rounded = round(value, 3)
        self._rows.append({"name": name, "value": rounded, "unit": unit})
        self._out.write(f"{name:<52} {rounded:>12} {unit}\n")
        self._out.flush()
        if self._file is not None:
            self._file.write_text(json.dumps(self.as_json(), indent=1) + "\n")

    def as_json(self) -> dict[str, Any]:
        return {"taken": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()), "figures": self._rows}


def machine_cpu_seconds() -> float:
    """Return the machine's total CPU seconds since boot, excluding idle and I/O wait."""
    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:8])
    return (user + nice + system + irq + softirq) / _TICKS_PER_SECOND


def process_cpu_seconds(pid: int) -> float:
    after_name = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(after_name[11]) + int(after_name[12])) / _TICKS_PER_SECOND


def resident_memory(pid: int) -> float:
    """Resident MiB, shared pages included."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmRSS:"):
            return int(line.split()[1]) / 1024
    raise ValueError(f"process {pid} has no VmRSS line")


def process_memory(pid: int) -> float:
    """Return the proportional set size (PSS) in MiB."""
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        if line.startswith("Pss:"):
            return int(line.split()[1]) / 1024
    raise ValueError(f"process {pid} has no Pss line")
