"""emptyDir volumes on the node's disk, in memory or in huge pages. Source: upstream pkg/volume/emptydir."""

import os
import stat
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


def make_empty_dir(path: Path, ready: Path, pod: Object, source: Object, group: int | None, allocatable: int) -> None:
    """
    Create the volume. Blocking. Raises VolumeError, OSError or ValueError.

    Args:
        ready: a file that records that the mode and group were set. Containers may change them afterwards.
        allocatable: the node's memory.
    """
    medium = source.get("medium") or ""
    if not path.exists():
        ready.unlink(missing_ok=True)
        path.mkdir(parents=True)
    if medium and not os.path.ismount(path) and not _has_files_on_disk(path):
        ready.unlink(missing_ok=True)
        _mount(path, pod, source, allocatable)
    if ready.exists():
        return
    if group is not None:
        os.chown(path, -1, group)
    path.chmod(0o777 | path.stat().st_mode & stat.S_ISVTX | (0 if group is None else stat.S_ISGID))
    ready.parent.mkdir(parents=True, exist_ok=True)
    ready.touch()


def _mount(path: Path, pod: Object, source: Object, allocatable: int) -> None:
    medium = source["medium"]
    if medium == "Memory":
        mount_tmpfs(path, memory_size(pod, source, allocatable))
    elif medium.partition("-")[0] == _HUGE_PAGES:
        mount_host(HostMount("hugetlbfs", "nodev", (f"pagesize={huge_page_size(pod, medium)}",)), path)
    else:
        raise VolumeError(f'unknown storage medium "{medium}"')


def _has_files_on_disk(path: Path) -> bool:
    """Return whether the volume has files on the disk, as that of a Pod from 0.1.0 may. A mount would hide them."""
    return any(path.iterdir())
