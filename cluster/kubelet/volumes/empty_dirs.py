"""emptyDir volumes on the node's disk, in memory or in huge pages. Source: upstream pkg/volume/emptydir."""

import os
from pathlib import Path

from cluster.api import quota
from cluster.kubelet.pods.accessors import all_containers
from cluster.kubelet.resources.requests_and_limits import parse_amount
from cluster.kubelet.runtime.interface import HostMount
from cluster.kubelet.volumes.mounts import mount_host, mount_tmpfs
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.objects import Object

_HUGE_PAGES = "HugePages"


def memory_size(pod: Object, source: Object, allocatable: int) -> int:
    """Return the bytes of a volume in memory: the least of its sizeLimit, the pod's limit and the node's memory."""
    spec = pod["spec"]
    limited = [spec] if _memory_limit(spec) else [*(spec.get("initContainers") or ()), *spec["containers"]]
    of_pod = quota.pod_amounts(spec, "limits")["memory"].value if all(map(_memory_limit, limited)) else 0
    return min(filter(None, (int(parse_amount(source.get("sizeLimit") or "0")), of_pod, allocatable)), default=0)


def _memory_limit(owner: Object) -> object:
    return ((owner.get("resources") or {}).get("limits") or {}).get("memory")


def huge_page_size(pod: Object, medium: str) -> int:
    """Return the page size in bytes for `HugePages` or `HugePages-SIZE`. Raises VolumeError or ValueError."""
    owners = [pod["spec"], *(container.spec for container in all_containers(pod))]
    names = {name for owner in owners for name in (owner.get("resources") or {}).get("limits") or ()}
    sizes = {int(parse_amount(name.removeprefix("hugepages-"))) for name in names if name.startswith("hugepages-")}
    if medium != _HUGE_PAGES:
        sizes &= {int(parse_amount(medium.removeprefix(f"{_HUGE_PAGES}-")))}
    if not sizes:
        raise VolumeError(f"medium {medium} requires a container that requests huge pages of that size")
    if len(sizes) > 1:
        raise VolumeError(f"the pod requests several huge page sizes; choose one with a medium such as {medium}-2Mi")
    return sizes.pop()


def make_empty_dir(path: Path, pod: Object, source: Object, group: int | None, allocatable: int) -> None:
    """Create the volume. `allocatable` is the node's memory. Blocking. Raises VolumeError, OSError or ValueError."""
    medium = source.get("medium") or ""
    is_new = not path.exists()
    if os.path.ismount(path) or not medium:
        path.mkdir(parents=True, exist_ok=True)
    elif medium == "Memory":
        path.mkdir(parents=True, exist_ok=True)
        mount_tmpfs(path, memory_size(pod, source, allocatable))
    elif is_new or not any(path.iterdir()):  # an older kubelet used the disk, and a mount would hide the files
        if medium.partition("-")[0] != _HUGE_PAGES:
            raise VolumeError(f'unknown storage medium "{medium}"')
        options = (f"pagesize={huge_page_size(pod, medium)}",)
        path.mkdir(parents=True, exist_ok=True)
        mount_host(HostMount("hugetlbfs", "nodev", options), path)
    path.chmod(0o777 if group is None else 0o2777)
    if group is not None:
        os.chown(path, -1, group)
