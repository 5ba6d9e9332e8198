"""
Find sandboxes whose address is no longer in the node's Pod range.

A Node that is deleted and registers again may get another range, and other nodes then cannot reach its old addresses.
"""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import orjson

from cluster.kubelet.runtime.interface import Sandbox

CNI_DIRECTORY = Path("/etc/cni/net.d")
_OWN_FILE = "10-hanse.conflist"


@dataclass(frozen=True, slots=True)
class PodRange:
    cidrs: tuple[str, ...]
    since: int
    """When the CNI configuration was written, in nanoseconds since the epoch."""

    def excludes(self, sandbox: Sandbox) -> bool:
        """Return whether the sandbox predates this range and has an address outside it."""
        networks = [ipaddress.ip_network(cidr) for cidr in self.cidrs]
        outside = (not any(ipaddress.ip_address(ip) in network for network in networks) for ip in sandbox.ips)
        return sandbox.ready and sandbox.created_at < self.since and any(outside)


def range_in_effect(directory: Path, node_cidrs: Sequence[str]) -> PodRange | None:
    """
    Return the Node's range if a new sandbox would get its address from it. Blocking. Raises OSError.

    That is not so before kube-proxy has written the range, or with another CNI plugin, which may assign any address.
    """
    files = sorted(file for file in directory.glob("*") if file.suffix in (".conf", ".conflist", ".json"))
    if not node_cidrs or not files or files[0].name != _OWN_FILE:  # the runtime uses the first file
        return None
    since = files[0].stat().st_mtime_ns
    try:
        ranges = orjson.loads(files[0].read_bytes())["plugins"][0]["ipam"]["ranges"]
        configured = {entry["subnet"] for entries in ranges for entry in entries}
    except (ValueError, LookupError, TypeError):
        return None  # kube-proxy replaces a damaged file
    return PodRange(tuple(node_cidrs), since) if configured == set(node_cidrs) else None
