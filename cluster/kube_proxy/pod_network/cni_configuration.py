"""
The CNI configuration that the container runtime uses for every pod on this node.

Pods use point-to-point links (the `ptp` plugin) instead of a bridge. Packets between local pods are therefore routed,
and NAT sees the replies even if the host cannot filter bridged packets.
"""

from collections.abc import Sequence
from pathlib import Path

import orjson

from cluster.machinery.objects import Object
from cluster.net.families import family_of
from cluster.process.atomic_file import write_atomically

FILE_NAME = "10-hanse.conflist"
_NETWORK, _ALLOCATIONS = "hanse", "/run/hanse/cni"
_EVERYWHERE = {4: "0.0.0.0/0", 6: "::/0"}


def configuration(pod_cidrs: Sequence[str], mtu: int) -> Object:
    """Build the plugin list for a node. Pods get one IP from each CIDR. `mtu` is in bytes."""
    return {
        "cniVersion": "1.0.0",
        "name": _NETWORK,
        "plugins": [
            {
                "type": "ptp",
                "ipMasq": False,
                "mtu": mtu,
                "ipam": {
                    "type": "host-local",
                    "dataDir": _ALLOCATIONS,
                    "ranges": [[{"subnet": cidr}] for cidr in pod_cidrs],
                    "routes": [{"dst": _EVERYWHERE[family_of(cidr).version]} for cidr in pod_cidrs],
                },
            }
        ],
    }


def write_configuration(directory: Path, content: Object) -> bool:
    """Write the file atomically and return whether it changed. Plugins that others have chained into it are kept."""
    path = directory / FILE_NAME
    content = {**content, "plugins": [*content["plugins"], *_chained_plugins(path)]}
    wanted = orjson.dumps(content, option=orjson.OPT_INDENT_2) + b"\n"
    try:
        if orjson.loads(path.read_bytes()) == content:
            return False
    except (FileNotFoundError, orjson.JSONDecodeError):
        pass  # a damaged file is replaced
    # The runtime reads only *.conf, *.conflist and *.json, so it never sees the temporary file.
    write_atomically(path, wanted)
    return True


def last_change(directory: Path) -> int:
    """Return when the file last changed, in nanoseconds, or 0 if it is missing."""
    try:
        return (directory / FILE_NAME).stat().st_ctime_ns
    except OSError:
        return 0


def is_allocated(address: str) -> bool:
    """Return whether the host-local plugin has given the address to a Pod."""
    return Path(_ALLOCATIONS, _NETWORK, address).exists()


def _chained_plugins(path: Path) -> list[Object]:
    """Return the entries that other programs, such as istio-cni, have added to the file."""
    try:
        return [plugin for plugin in orjson.loads(path.read_bytes())["plugins"] if plugin["type"] != "ptp"]
    except (FileNotFoundError, orjson.JSONDecodeError, KeyError, TypeError):
        return []


def missing_plugins(directory: Path) -> list[str]:
    """Return the required CNI plugins that are not installed."""
    return [name for name in ("ptp", "host-local", "loopback") if not (directory / name).exists()]
