"""What this node's `local` volumes have reserved, and what their files use. Blocking. Methods raise OSError."""

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

from cluster.api.storage.classes import LOCAL_SUBVOLUME
from cluster.clock import monotonic
from cluster.kubelet.volumes.disk_usage import NOTHING, DiskUse, use_below
from cluster.kubelet.volumes.local_copies import RESERVATIONS, reserved_bytes

SHARE_OF_TIME = 20
"""Measuring a volume may use at most 1/20 of the elapsed time."""
FRESH_SECONDS = 10.0
_MAX_MARGIN, _FOR_BURSTS = 20 * 2**30, 2 * 2**30
RETAINED = ".retained"
"""The suffix of the record that a volume's size is not set aside. See LocalDirectories.expect_retained."""
KEPT = ".kept"
"""The suffix of the record that a volume's claim was deleted. See kept_volumes.py."""


class Disk(NamedTuple):
    capacity: int
    free: int
    threshold: int
    """The kubelet evicts Pods if less is free."""

    @property
    def margin(self) -> int:
        """What volumes leave free above the threshold, for logs and container images."""
        return min(self.capacity // 20, _MAX_MARGIN)

    @property
    def is_low(self) -> bool:
        return self.free < self.threshold + self.margin * 3 // 4

    @property
    def lacking(self) -> int:
        """What kept volumes must free, so that a fast writer does not reach the threshold between two checks."""
        return self.threshold + min(self.margin * 3 // 4, _FOR_BURSTS) - self.free

    @property
    def is_short(self) -> bool:
        return self.free < self.threshold + self.margin // 2


class _Measured(NamedTuple):
    use: DiskUse
    at: float
    seconds: float = 0


class LocalUsage:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.threshold: Callable[[int], int] = lambda capacity: capacity // 10
        """Returns the eviction threshold of a disk."""
        self._measured: dict[str, _Measured] = {}

    def disk(self) -> Disk:
        disk = os.statvfs(self.root)
        return Disk(capacity := disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize, self.threshold(capacity))

    def is_btrfs(self, name: str) -> bool:
        """The link in the volume's directory does not tell, because a container can create one in a plain volume."""
        return (self.root / RESERVATIONS / f"{name}.btrfs").exists()

    def reserved(self) -> dict[str, int]:
        return self._sizes(name for name in self._entries() if "." not in name[1:])

    def reserved_in_btrfs(self) -> dict[str, int]:
        return self._sizes(name.removesuffix(".btrfs") for name in self._entries() if name.endswith(".btrfs"))

    def retained(self) -> set[str]:
        return self.marked(RETAINED)

    def marked(self, suffix: str) -> set[str]:
        return {name.removesuffix(suffix) for name in self._entries() if name.endswith(suffix)}

    def _entries(self) -> list[str]:
        try:
            return os.listdir(self.root / RESERVATIONS)
        except FileNotFoundError:
            return []

    def _sizes(self, names: Iterable[str]) -> dict[str, int]:
        directory = str(self.root / RESERVATIONS)
        return {name: reserved_bytes(f"{directory}/{name}") for name in names}

    def size(self, name: str) -> int:
        return reserved_bytes(self.root / RESERVATIONS / name)

    def used(self, name: str) -> int:
        """Return a recent measurement of the volume's files."""
        return self.recent(name, FRESH_SECONDS).bytes

    def recent(self, name: str, seconds: float) -> DiskUse:
        measured = self._measured.get(name)
        return self.measure(name) if measured is None or self.is_due(name, seconds) else measured.use

    def last(self, name: str) -> int:
        """Return the last measurement, or 0. It does not block."""
        return self._measured.get(name, _Measured(NOTHING, 0)).use.bytes

    def is_due(self, name: str, seconds: float, share: int = SHARE_OF_TIME) -> bool:
        measured = self._measured.get(name)
        return measured is None or monotonic() >= measured.at + max(seconds, measured.seconds * share)

    def measure(self, name: str) -> DiskUse:
        began = monotonic()
        use = use_below(self.root / name / (LOCAL_SUBVOLUME if self.is_btrfs(name) else ""), with_subvolumes=True)
        self._measured[name] = _Measured(use, ended := monotonic(), ended - began)
        return use

    def created(self, name: str, used_bytes: int) -> None:
        self._measured[name] = _Measured(DiskUse(used_bytes, 0), monotonic())

    def forget(self, name: str) -> None:
        self._measured.pop(name, None)


def in_units(size: int) -> str:
    return f"{size / 2**30:.1f} GiB" if size >= 2**30 else f"{max(size, 0) / 2**20:.0f} MiB"
