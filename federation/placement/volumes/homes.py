"""Where the current data of a workload or a claim is, as its Placement records it. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from cluster.problems import Problem
from federation.api.stored import Stored

UNREACHABLE, CANNOT_MOVE, DIVIDED_DATA = "DataUnreachable", "DataCannotMove", "DataDivided"
"""The reasons of a wait."""


class Home(Stored, frozen=True):
    """A cluster with current data."""

    cluster: str
    uid: str = ""
    """That of the Cluster's spec. A cluster that was created again under the same name has none of the data."""
    ordinal_start: int | None = None
    """Set if the cluster has the claims of only these Pods of a StatefulSet."""
    replicas: int = 0

    @property
    def ordinals(self) -> range:
        return range(self.ordinal_start or 0, (self.ordinal_start or 0) + self.replicas)

    def with_ordinals(self, ordinals: range) -> "Home":
        return replace(self, ordinal_start=ordinals.start, replicas=len(ordinals))


class Volumes(Stored, frozen=True):
    claims: tuple[str, ...] = ()
    """The workload's claims. Those of a StatefulSet's claim template are written as `data-db-*`."""
    homes: tuple[Home, ...] = ()
    left: tuple[str, ...] = ()
    """The clusters that have older data."""
    is_retained: bool = False
    """The claims outlast the workload and have no Placement of their own, so this one outlasts it too."""
    wait: Problem | None = None
    """Why the workload does not run where its policy asks."""


def are_by_ordinal(homes: Sequence[Home]) -> bool:
    return bool(homes) and all(home.ordinal_start is not None for home in homes)


def clusters_of(homes: Iterable[Home]) -> frozenset[str]:
    return frozenset(home.cluster for home in homes)


def whole(homes: Iterable[Home]) -> tuple[Home, ...]:
    """Return each cluster once, without ordinals."""
    return tuple(Home(*key) for key in sorted({(home.cluster, home.uid) for home in homes}))


def within(homes: Iterable[Home], ordinals: range) -> list[Home]:
    """Return the parts of the homes that have these ordinals, in their order."""
    parts = (
        home.with_ordinals(range(max(home.ordinals.start, ordinals.start), min(home.ordinals.stop, ordinals.stop)))
        for home in homes
    )
    return sorted((part for part in parts if part.replicas), key=lambda part: part.ordinals.start)


def with_idle_ordinals(running: Sequence[Home], earlier: Iterable[Home]) -> tuple[Home, ...]:
    """Add the ordinals that do not run now. A scale-down leaves their claims where they are."""
    idle = list(earlier)
    for taken in running:
        idle = [rest for home in idle for rest in _outside(home, taken.ordinals)]
    merged: list[Home] = []
    for home in sorted((*running, *idle), key=lambda each: each.ordinals.start):
        last = merged[-1] if merged else None
        if last and (last.cluster, last.uid, last.ordinals.stop) == (home.cluster, home.uid, home.ordinals.start):
            merged[-1] = last.with_ordinals(range(last.ordinals.start, home.ordinals.stop))
        else:
            merged.append(home)
    return tuple(merged)


def _outside(home: Home, taken: range) -> Iterator[Home]:
    own = home.ordinals
    parts = (range(own.start, min(own.stop, taken.start)), range(max(own.start, taken.stop), own.stop))
    yield from (home.with_ordinals(part) for part in parts if part)
