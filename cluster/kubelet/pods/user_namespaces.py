"""
Allocate a separate range of 65536 host user IDs to each pod with `hostUsers: false`.

The range is stored in the pod's directory to survive kubelet restarts. Blocking. Source: upstream pkg/kubelet/userns.
"""

from pathlib import Path

from cluster.kubelet.runtime.interface import IdRange, RuntimeHandler
from cluster.kubelet.state_files import read_state, write_state

LENGTH = 65536
LAST = 1 << 32


class NoUserNamespace(Exception):
    """The pod cannot get a user namespace on this node. Use another runtime or node, or set `hostUsers: true`."""


def check_support(handler: str, handlers: tuple[RuntimeHandler, ...]) -> None:
    """Raise NoUserNamespace unless the runtime handler supports user namespaces."""
    if any(h.name == handler and h.user_namespaces for h in handlers):
        return
    subject = f'RuntimeClass handler "{handler}"' if handler else "runtime"
    raise NoUserNamespace(f"can't set `spec.hostUsers: false`, {subject} does not support user namespaces")


def user_range(pods_dir: Path, uid: str) -> IdRange:
    """Return the pod's ID range, allocating one if needed. Raises NoUserNamespace or OSError."""
    file = pods_dir / uid / "userns"
    if stored := _read(file):
        return stored
    taken = {other.first for other in map(_read, pods_dir.glob("*/userns")) if other}
    first = next((start for start in range(LENGTH, LAST, LENGTH) if start not in taken), None)
    if first is None:
        raise NoUserNamespace("could not find an empty slot to allocate a user namespace")
    mapping = [{"hostId": first, "containerId": 0, "length": LENGTH}]
    write_state(file, {"uidMappings": mapping, "gidMappings": mapping})
    return IdRange(first, LENGTH)


def _read(file: Path) -> IdRange | None:
    if (stored := read_state(file)) is None:
        return None
    mapping = stored["uidMappings"][0]
    return IdRange(int(mapping["hostId"]), int(mapping["length"]))
