"""
Eviction signals and thresholds, and the evaluation of which are met. No I/O.

Names, defaults and rules match upstream (pkg/kubelet/eviction), except that a signal omitted from the configuration
keeps its default.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from cluster.kubelet.resources.requests_and_limits import parse_amount

MEMORY, DISK, INODES, PIDS = "memory", "ephemeral-storage", "inodes", "pids"


class Signal(StrEnum):
    MEMORY = "memory.available"
    NODEFS = "nodefs.available"
    NODEFS_INODES = "nodefs.inodesFree"
    IMAGEFS = "imagefs.available"
    IMAGEFS_INODES = "imagefs.inodesFree"
    CONTAINERFS = "containerfs.available"
    CONTAINERFS_INODES = "containerfs.inodesFree"
    PIDS = "pid.available"


RESOURCES: Mapping[Signal, str] = {
    Signal.MEMORY: MEMORY,
    Signal.NODEFS: DISK,
    Signal.NODEFS_INODES: INODES,
    Signal.IMAGEFS: DISK,
    Signal.IMAGEFS_INODES: INODES,
    Signal.PIDS: PIDS,
}
CONDITIONS: Mapping[str, str] = {
    MEMORY: "MemoryPressure",
    DISK: "DiskPressure",
    INODES: "DiskPressure",
    PIDS: "PIDPressure",
}
IMAGE_SIGNALS = (Signal.IMAGEFS, Signal.IMAGEFS_INODES)
DEFAULTS: Mapping[str, str] = {
    Signal.NODEFS_INODES: "5%",
    Signal.IMAGEFS: "10%",  # same as nodefs.available, because it is usually the same disk
    Signal.IMAGEFS_INODES: "5%",
}
"""Default thresholds, except for memory.available and nodefs.available, which have their own settings."""


@dataclass(frozen=True, slots=True)
class Threshold:
    signal: Signal
    amount: str
    """A quantity such as `100Mi`, or a percentage of the capacity."""
    grace: float = 0.0
    """Seconds for which the threshold must be met before eviction; 0 for a hard threshold."""
    reclaim: str = ""
    """The minimum reclaim: how much more than `amount` must be free before eviction stops."""


@dataclass(frozen=True, slots=True)
class Observation:
    available: int
    capacity: int


@dataclass(frozen=True, slots=True)
class Shortage:
    """A resource below its threshold, `wanted`."""

    resource: str
    available: int
    wanted: int
    signal: Signal = Signal.MEMORY
    grace: float = 0.0


def amount_of(text: str, capacity: int) -> int:
    """Convert a quantity such as `100Mi` or a percentage of `capacity` to a number. An empty string gives 0."""
    if text.endswith("%"):
        return int(capacity * float(text[:-1]) / 100)
    return int(parse_amount(text)) if text else 0


def thresholds_of(
    hard: Mapping[str, str], soft: Mapping[str, str], grace: Mapping[str, float], reclaim: Mapping[str, str]
) -> tuple[Threshold, ...]:
    """Parse the thresholds. Raises ValueError for an unknown signal, invalid amount or missing grace period."""
    thresholds = []
    for amounts, is_soft in ((hard, False), (soft, True)):
        for name, amount in amounts.items():
            signal = _signal(name)
            if amount in ("", "0%", "100%"):  # these values disable a default
                continue
            if is_soft and name not in grace:
                raise ValueError(f"grace period must be specified for the soft eviction threshold {name}")
            _check(name, amount)
            thresholds.append(Threshold(signal, amount, grace[name] if is_soft else 0.0, reclaim.get(name, "")))
    for name in (*grace, *reclaim):
        _signal(name)
    for name, amount in reclaim.items():
        _check(name, amount)
    # containerfs is the same disk as nodefs or imagefs, so their thresholds apply.
    return tuple(t for t in thresholds if t.signal in RESOURCES)


def _signal(name: str) -> Signal:
    try:
        return Signal(name)
    except ValueError:
        raise ValueError(f"unsupported eviction signal {name}; supported signals are {', '.join(Signal)}") from None


def _check(name: str, amount: str) -> None:
    try:
        is_good = amount_of(amount, 100) >= 0 and not (amount.endswith("%") and float(amount[:-1]) > 100)
    except ValueError:
        is_good = False
    if not is_good:
        raise ValueError(f"eviction threshold {name} must be from 0% to 100%, or a positive amount: {amount}")


def crossed(
    thresholds: Iterable[Threshold], seen: Mapping[Signal, Observation], *, with_reclaim: bool = False
) -> list[Threshold]:
    def wanted(threshold: Threshold) -> int:
        capacity = seen[threshold.signal].capacity
        return amount_of(threshold.amount, capacity) + (amount_of(threshold.reclaim, capacity) if with_reclaim else 0)

    return [
        threshold
        for threshold in thresholds
        if threshold.signal in seen and seen[threshold.signal].available < wanted(threshold)
    ]


@dataclass(slots=True)
class Pressures:
    """Tracks how long each threshold has been met and when each pressure condition was last observed."""

    thresholds: tuple[Threshold, ...]
    transition_seconds: float = 0.0
    """How long a condition stays set after it was last observed."""
    conditions: tuple[str, ...] = ()
    _due: list[Threshold] = field(default_factory=list)
    _since: dict[Threshold, float] = field(default_factory=dict)
    _seen_at: dict[str, float] = field(default_factory=dict)

    def evaluate(self, seen: Mapping[Signal, Observation], now: float) -> list[Shortage]:
        """Return the shortages that require eviction, memory first because it is the most urgent."""
        met = crossed(self.thresholds, seen)
        met += [t for t in crossed(self._due, seen, with_reclaim=True) if t not in met]
        self._since = {t: self._since.get(t, now) for t in met}
        for threshold in met:
            self._seen_at[CONDITIONS[RESOURCES[threshold.signal]]] = now
        self.conditions = tuple(c for c, at in self._seen_at.items() if at == now or now - at < self.transition_seconds)
        self._due = [t for t in met if now - self._since[t] >= t.grace]
        shortages = [
            Shortage(
                RESOURCES[t.signal],
                seen[t.signal].available,
                amount_of(t.amount, seen[t.signal].capacity),
                t.signal,
                t.grace,
            )
            for t in self._due
        ]
        return sorted(shortages, key=lambda shortage: shortage.resource != MEMORY)


def reclaims_images(signal: Signal, *, separate_image_fs: bool) -> bool:
    """Return whether removing unused images frees space for this signal."""
    disks = IMAGE_SIGNALS if separate_image_fs else (*IMAGE_SIGNALS, Signal.NODEFS, Signal.NODEFS_INODES)
    return signal in disks


def parts_of(signal: Signal, *, separate_image_fs: bool) -> Collection[str]:
    """Return the kinds of pod data stored on the signal's file system."""
    if not separate_image_fs:
        return ("layers", "logs", "volumes")
    return ("layers",) if signal in IMAGE_SIGNALS else ("logs", "volumes")
