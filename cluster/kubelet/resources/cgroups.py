"""
Locate, create, limit and remove the cgroups of Pods, on cgroup v1 and v2 and with both cgroup drivers.

The layout is upstream's: /kubepods/pod<uid> for Guaranteed Pods, /kubepods/burstable/pod<uid> and
/kubepods/besteffort/pod<uid>. The runtime creates each container's cgroup below the Pod's. With the systemd driver,
these cgroups are slices such as kubepods-burstable-pod<uid>.slice.
"""

import contextlib
import errno
import logging
import os
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from cluster.kubelet import series
from cluster.kubelet.pods.accessors import uid_of
from cluster.kubelet.resources.requests_and_limits import (
    CPU_PERIOD_MICROSECONDS,
    cpu_quota,
    cpu_shares,
    pod_limits,
    pod_requests,
    qos_class,
)
from cluster.kubelet.resources.systemd_slices import remove_slice, set_properties, slice_properties
from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

CgroupSettings = dict[str, dict[str, str]]
"""The value of each cgroup file, by controller."""

UNLIMITED = 1 << 63
V1_CONTROLLERS = ("cpu", "cpuacct", "memory", "pids", "cpuset", "blkio", "devices", "freezer", "hugetlb", "systemd")


def weight_of_shares(shares: int) -> int:
    """Convert cgroup v1's cpu.shares (2 to 262144) to v2's cpu.weight (1 to 10000), as upstream's kubelet does."""
    return 1 + ((shares - 2) * 9999) // 262142


def cgroup_parent(pod: Object, root: str, driver: str) -> str:
    """Return the Pod's cgroup as it is passed to the runtime: a path, or a slice with the systemd driver."""
    quality = qos_class(pod)
    return _cgroup_name(root, driver, "" if quality == "Guaranteed" else quality.lower(), f"pod{uid_of(pod)}")


def _cgroup_name(root: str, driver: str, *parts: str) -> str:
    if driver == "systemd":
        return "-".join(part.replace("-", "_") for part in ("kubepods", *parts) if part) + ".slice"
    return "/" + "/".join(filter(None, (root.strip("/"), "kubepods", *parts)))


def slice_path(name: str) -> str:
    """Return the cgroup path of a slice: systemd creates `a-b.slice` in `a.slice`."""
    parts = name.removesuffix(".slice").split("-")
    return "/".join(f"{'-'.join(parts[: n + 1])}.slice" for n in range(len(parts)))


def cgroup_settings(version: int, *, request: int, limit: int = 0, memory: int = 0) -> CgroupSettings:
    """`request` and `limit` are in millicores and `memory` is in bytes. A limit of 0 means unlimited."""
    shares, quota = cpu_shares(request), cpu_quota(limit)
    if version == 2:
        cpu = {"cpu.weight": str(weight_of_shares(shares))}
        if quota:
            cpu["cpu.max"] = f"{quota} {CPU_PERIOD_MICROSECONDS}"
        return {"cpu": cpu, "memory": {"memory.max": str(memory)} if memory else {}}
    cpu = {"cpu.shares": str(shares)}
    if quota:
        cpu |= {"cpu.cfs_period_us": str(CPU_PERIOD_MICROSECONDS), "cpu.cfs_quota_us": str(quota)}
    return {"cpu": cpu, "memory": {"memory.limit_in_bytes": str(memory)} if memory else {}}


def pod_settings(pod: Object, version: int) -> CgroupSettings:
    """Return the settings of the Pod's own cgroup."""
    requests, limits = {} if qos_class(pod) == "BestEffort" else pod_requests(pod), pod_limits(pod)
    return cgroup_settings(
        version, request=requests.get("cpu", 0), limit=limits.get("cpu", 0), memory=limits.get("memory", 0)
    )


@dataclass(frozen=True, slots=True)
class CgroupTree:
    """The host's cgroup file system. The methods that change it are blocking and raise OSError."""

    mount: Path = Path("/sys/fs/cgroup")
    root: str = ""
    driver: str = "cgroupfs"

    @property
    def version(self) -> int:
        return 2 if (self.mount / "cgroup.controllers").exists() else 1

    def parent_of(self, pod: Object) -> str:
        return cgroup_parent(pod, self.root, self.driver)

    def ensure(self, pod: Object) -> None:
        """Create the Pod's cgroup and set its limits."""
        with series.timed(series.CGROUPS, "create"):
            self._ensure(self.parent_of(pod), pod_settings(pod, self.version))

    def ensure_tier(self, tier: str, settings: CgroupSettings) -> None:
        """Create and configure `burstable`, `besteffort`, or `kubepods` itself if `tier` is empty."""
        self._ensure(_cgroup_name(self.root, self.driver, tier), settings)

    def widen(self, pod: Object) -> None:
        """Raise the limits of the Pod's cgroup to those of `pod`, but lower none."""
        raised = {
            controller: {
                name: value
                for name, value in files.items()
                if _is_higher(value, self._directory(controller, self.place_of(pod)) / name)
            }
            for controller, files in pod_settings(pod, self.version).items()
        }
        self._set(self.parent_of(pod), raised)

    def remove(self, pod: Object) -> None:
        """Remove the Pod's cgroup. With the cgroupfs driver, a cgroup that still has processes is kept and logged."""
        relative = self.place_of(pod)
        if self.driver == "systemd":
            remove_slice(self.parent_of(pod), self._directory("systemd", relative).exists())
        # The runtime also creates the Pod's cgroup in v1 hierarchies that the kubelet does not use, such as rdma.
        bases = [self.mount] if self.version == 2 else sorted(d for d in self.mount.iterdir() if d.is_dir())
        for base in bases:
            remove_tree(base / relative)

    def _directory(self, controller: str, relative: str) -> Path:
        return self.mount / relative if self.version == 2 else self.mount / controller / relative

    def _ensure(self, name: str, settings: CgroupSettings) -> None:
        if self.driver == "cgroupfs":
            (self._create_v2 if self.version == 2 else self._create_v1)(name.lstrip("/"))
        self._set(name, settings)

    def _set(self, name: str, settings: CgroupSettings) -> None:
        if self.driver == "systemd":
            files = {file: value for files in settings.values() for file, value in files.items()}
            set_properties(name, slice_properties(files, CPU_PERIOD_MICROSECONDS))
            return
        for controller, files in settings.items():
            _write(self._directory(controller, name.lstrip("/")), files)

    def place_of(self, pod: Object) -> str:
        """Return the path of the Pod's cgroup, relative to the root of a hierarchy."""
        return self._place(self.parent_of(pod))

    def place_of_tier(self, tier: str) -> str:
        """Like `place_of`, for a cgroup of `ensure_tier`."""
        return self._place(_cgroup_name(self.root, self.driver, tier))

    def _place(self, name: str) -> str:
        return slice_path(name) if self.driver == "systemd" else name.lstrip("/")

    def directories(self, place: str) -> dict[str, Path]:
        """Return a cgroup's directory by controller. cgroup v2 has only one, named `unified` here."""
        if self.version == 2:
            return {"unified": self.mount / place}
        return {name: self.mount / name / place for name in ("memory", "cpu", "cpuacct", "blkio", "pids")}

    def freezers(self, uids: Iterable[str]) -> list[Path]:
        """Return the files that freeze these Pods. A Pod without a cgroup has no processes."""
        name = "cgroup.freeze" if self.version == 2 else "freezer.state"
        if not self.has_freezer:
            raise OSError(errno.ENOTSUP, "this host has no freezer cgroup")
        return [file for uid in uids for each in self.pod_directories(uid) if (file := each / name).exists()]

    @property
    def has_freezer(self) -> bool:
        return self.version == 2 or (self.mount / "freezer").is_dir()

    def pod_directories(self, uid: str) -> list[Path]:
        """Return the cgroup of the Pod with this UID, if it has one. With cgroup v1, that is the freezer's."""
        controller = "freezer" if self.has_freezer else "memory"
        names = (_cgroup_name(self.root, self.driver, tier, f"pod{uid}") for tier in ("", "burstable", "besteffort"))
        return [path for name in names if (path := self._directory(controller, self._place(name))).exists()]

    def processes(self, pod: Object) -> int:
        """Return the number of the Pod's processes and threads, or 0 without the pids controller."""
        relative = self.place_of(pod)
        base = self.mount if self.version == 2 else self.mount / "pids"
        try:
            return int((base / relative / "pids.current").read_text())
        except FileNotFoundError:
            return 0

    def _create_v1(self, relative: str) -> None:
        for controller in (name for name in V1_CONTROLLERS if (self.mount / name).is_dir()):
            if controller == "cpuset":
                _create_cpuset(self.mount / controller, relative)
            (self.mount / controller / relative).mkdir(parents=True, exist_ok=True)

    def _create_v2(self, relative: str) -> None:
        current = self.mount
        for part in Path(relative).parts:
            available = (current / "cgroup.controllers").read_text().split()
            for controller in {"cpu", "memory", "pids", "cpuset", "io", "hugetlb"} & set(available):
                # Start the Pod even if a controller cannot be enabled, for example because of realtime processes.
                with contextlib.suppress(OSError):
                    (current / "cgroup.subtree_control").write_text(f"+{controller}")
            current = current / part
            current.mkdir(exist_ok=True)


def _create_cpuset(base: Path, relative: str) -> None:
    """Copy the parent's CPUs and memory nodes: a new v1 cpuset is empty, and no task can enter an empty one."""
    current = base
    for part in Path(relative).parts:
        parent, current = current, current / part
        current.mkdir(exist_ok=True)
        for name in ("cpuset.cpus", "cpuset.mems"):
            file = current / name
            if file.exists() and not file.read_text().strip():
                file.write_text((parent / name).read_text())


def _is_higher(value: str, file: Path) -> bool:
    """Return whether `value` is a higher limit than the one in the file."""
    if not file.exists():
        return False

    def amount(text: str) -> int:
        first = text.split()[0]
        return UNLIMITED if first in ("max", "-1") else int(first)

    return amount(value) > amount(file.read_text())


def _write(directory: Path, files: dict[str, str]) -> None:
    for name, value in files.items():
        file = directory / name
        if file.exists():
            file.write_text(value)


def remove_tree(directory: Path) -> None:
    """Remove a cgroup and its children, deepest first."""
    if not directory.is_dir():
        return
    for current, _, _ in os.walk(directory, topdown=False):
        try:
            Path(current).rmdir()
        except OSError as error:
            if error.errno != errno.ENOENT:
                log.warning("cannot remove cgroup %s: %s", current, error.strerror)
                return
