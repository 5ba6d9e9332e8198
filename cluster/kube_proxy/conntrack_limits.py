"""
Set the kernel's conntrack table size and timeouts. Services are unreachable if the table is full.

Source: kubernetes, pkg/proxy/conntrack/sysctls.go and kube-proxy's defaults.
"""

import logging
import os
from pathlib import Path

from cluster.kube_proxy.inventory_sysctls import is_set_by_inventory
from cluster.process.host_items import HostItem

log = logging.getLogger(__name__)

DIRECTORY = Path("/proc/sys/net/netfilter")
_MAX, _BUCKETS = "nf_conntrack_max", "nf_conntrack_buckets"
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


def set_up(directory: Path = DIRECTORY, cores: int | None = None) -> dict[Path, int]:
    """Apply the sysctls and return them. Log and skip those that cannot be set, such as the size in a container."""
    connections = max_connections(cores or os.cpu_count() or 1)
    applied = {}
    for name, value in {**TIMEOUTS, BE_LIBERAL: 1, _MAX: connections, _BUCKETS: connections // 4}.items():
        try:
            _set(directory / name, value)
            applied[directory / name] = value
        except (OSError, ValueError) as error:
            log.warning("%s cannot be set to %d here: %s", directory / name, value, error)
    return applied


async def keep() -> None:
    """Apply the sysctls, and restore them until cancelled."""
    applied = set_up()

    async def reconcile() -> bool:
        return sum(_set(path, value) for path, value in applied.items()) > 0

    await HostItem("the settings of connection tracking", reconcile).keep()


def _set(path: Path, value: int) -> bool:
    """Return whether the sysctl had to be set. A higher limit stays, and so does a value from the inventory."""
    current = int(path.read_bytes())
    if current == value or (path.name in (_MAX, _BUCKETS) and current > value):
        return False
    if is_set_by_inventory(f"net.netfilter.{path.name}", current):
        return False
    path.write_text(f"{value}\n")
    return True
