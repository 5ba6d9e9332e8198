"""Freezes and kills the processes of Pods through their cgroups, on cgroup v1 and v2. No call waits for a process."""

import contextlib
import errno
import os
import signal
from collections.abc import Iterator
from pathlib import Path

from cluster.kubelet.resources.cgroups import CgroupTree


class CgroupProcesses:
    """Implements `cluster.data.leases.enforcement.PodProcesses`."""

    def __init__(self, cgroups: CgroupTree) -> None:
        self._cgroups = cgroups

    def count(self, uid: str) -> int:
        """The runtime gives the sandbox and each container a cgroup below the Pod's."""
        return sum(
            sum(any(map(_processes, _tree(child))) for child in _children(pod)) + bool(_processes(pod))
            for pod in self._cgroups.pod_directories(uid)
        )

    def freeze(self, uid: str) -> None:
        """Freeze each container too, because an instant copy thaws the Pod's own cgroup when it is complete."""
        for pod in self._cgroups.pod_directories(uid):
            for cgroup in (pod, *_children(pod)):
                self._set_frozen(cgroup, is_frozen=True)

    def thaw(self, uid: str) -> None:
        for pod in self._cgroups.pod_directories(uid):
            for cgroup in (*_children(pod), pod):
                self._set_frozen(cgroup, is_frozen=False)

    def kill(self, uid: str) -> None:
        """Signal each process, because `cgroup.kill` needs cgroup v2 and Linux 5.14."""
        killed: set[int] = set()
        pods = self._cgroups.pod_directories(uid)
        while left := {pid for pod in pods for cgroup in _tree(pod) for pid in _processes(cgroup)} - killed:
            for pid in left:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            killed |= left
        if self._cgroups.has_freezer:
            self.thaw(uid)  # with cgroup v1, a frozen process ends only then

    def _set_frozen(self, cgroup: Path, *, is_frozen: bool) -> None:
        if self._cgroups.version == 2:
            file, value = cgroup / "cgroup.freeze", str(int(is_frozen))
        else:
            file, value = cgroup / "freezer.state", "FROZEN" if is_frozen else "THAWED"
        try:
            file.write_text(value)
        except OSError:
            if cgroup.exists():
                raise


def _children(cgroup: Path) -> list[Path]:
    return [cgroup / name for name in next(os.walk(cgroup), ("", [], []))[1]]


def _tree(cgroup: Path) -> Iterator[Path]:
    return (Path(directory) for directory, _, _ in os.walk(cgroup))


def _processes(cgroup: Path) -> list[int]:
    """Return the IDs. Linux lists 0 for a process in another PID namespace, which would kill the caller's group."""
    try:
        return [pid for pid in map(int, (cgroup / "cgroup.procs").read_text().split()) if pid]
    except OSError as error:
        if cgroup.exists() and error.errno != errno.EOPNOTSUPP:  # a threaded cgroup lists them in its parent
            raise
        return []
