"""
Set the limits of systemd slices, for the systemd cgroup driver. Blocking.

systemd overwrites the cgroup files of its units on every reload, so limits must be set as unit properties. A slice
needs no unit file: systemd starts it when the runtime puts the first container into it.
"""

import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

DROP_INS = Path("/run/systemd/system.control")
"""Where `systemctl set-property --runtime` stores properties until the next boot."""
TIMEOUT = 120.0  # seconds

_PROPERTIES = {
    "cpu.weight": "CPUWeight",
    "memory.max": "MemoryMax",
    "memory.swap.max": "MemorySwapMax",
    "cpu.shares": "CPUShares",
    "memory.limit_in_bytes": "MemoryLimit",
}


def slice_properties(files: Mapping[str, str], period: int) -> list[str]:
    """Translate cgroup v1 or v2 files into properties of systemd.resource-control(5). `period` is in microseconds."""
    properties = [f"{_PROPERTIES[name]}={value}" for name, value in files.items() if name in _PROPERTIES]
    if quota := files.get("cpu.max") or files.get("cpu.cfs_quota_us"):
        # systemd stores integer percentages. Round up, so that the Pod's quota is never below its containers'.
        properties.append(f"CPUQuota={-(-int(quota.split()[0]) * 100 // period)}%")
    return properties


def set_properties(name: str, properties: list[str]) -> None:
    """Raises OSError."""
    if properties:
        _systemctl("set-property", "--runtime", name, *properties)


def remove_slice(name: str, cgroup_exists: bool) -> None:
    """Stop the slice and delete its properties. Raises OSError."""
    if cgroup_exists:
        _systemctl("stop", name)
    # `systemctl revert` does the same, but reloads all units.
    if (DROP_INS / f"{name}.d").exists():
        shutil.rmtree(DROP_INS / f"{name}.d")


def _systemctl(*arguments: str) -> None:
    try:
        done = subprocess.run(["systemctl", *arguments], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    except subprocess.TimeoutExpired as error:
        raise OSError(f"systemctl {' '.join(arguments)} timed out after {TIMEOUT:g} s") from error
    if done.returncode:
        raise OSError(f"systemctl {' '.join(arguments)} failed: {done.stderr.strip()}")
