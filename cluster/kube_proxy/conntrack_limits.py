"""
Set the kernel's conntrack table size and timeouts. Services are unreachable if the table is full.

Source: kubernetes, pkg/proxy/conntrack/sysctls.go and kube-proxy's defaults.
"""

import logging
import os
from pathlib import Path

log = logging.getLogger(__name__)

DIRECTORY = Path("/proc/sys/net/netfilter")
PER_CORE, MIN_ENTRIES, MAX_ENTRIES = 32 * 1024, 128 * 1024, 1024 * 1024

TIMEOUTS = {
    "nf_conntrack_tcp_timeout_established": 24 * 3600,
    # One side may keep sending long after the other has closed.
    "nf_conntrack_tcp_timeout_close_wait": 3600,
}
BE_LIBERAL = "nf_conntrack_tcp_be_liberal"
"""
Treat out-of-window packets as part of their connection. Otherwise they would reach the client with the backend's
address, and the client would reset a healthy connection.
"""


def max_connections(cores: int) -> int:
    return min(max(PER_CORE * cores, MIN_ENTRIES), MAX_ENTRIES)


def set_up(directory: Path = DIRECTORY, cores: int | None = None) -> None:
    """Apply the sysctls. Log and skip those that cannot be set, such as the table size in a container."""
    for name, value in {**TIMEOUTS, BE_LIBERAL: 1}.items():
        _set(directory / name, value)
    # Keep a higher limit that an administrator has set.
    connections = max_connections(cores or os.cpu_count() or 1)
    _set(directory / "nf_conntrack_max", connections, only_raise=True)
    _set(directory / "nf_conntrack_buckets", connections // 4, only_raise=True)


def _set(path: Path, value: int, *, only_raise: bool = False) -> None:
    try:
        current = int(path.read_text())
        if current != value and not (only_raise and current > value):
            path.write_text(f"{value}\n")
    except (OSError, ValueError) as error:
        log.warning("%s cannot be set to %d here: %s", path, value, error)
