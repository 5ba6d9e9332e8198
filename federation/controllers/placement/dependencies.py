"""
Tracks the clusters where an object is needed by others: a namespace by its objects, a CRD by its resources, a ConfigMap
by its workload.

Reference counts make each update independent of the number of dependents. No I/O.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from federation.api.refs import Ref

_NOTHING: frozenset[str] = frozenset()


@dataclass(slots=True)
class _Dependents:
    """The dependents of one object."""

    by_cluster: dict[str, int]
    """Number of dependents in each cluster."""
    dependents: dict[Ref, None]
    """Dependents in insertion order."""


class Dependencies:
    def __init__(self) -> None:
        self._of: dict[Ref, tuple[frozenset[Ref], frozenset[str]]] = {}
        self._needed: dict[Ref, _Dependents] = {}

    def put(self, ref: Ref, needed: Iterable[Ref], clusters: Iterable[str]) -> list[Ref]:
        """Record an object's dependencies and clusters. Return the dependencies whose required clusters changed."""
        new_needed, new_clusters = frozenset(needed), frozenset(clusters)
        old_needed, old_clusters = self._of.get(ref, (frozenset[Ref](), _NOTHING))
        if new_needed == old_needed and new_clusters == old_clusters:
            return []
        if new_needed and new_clusters:
            self._of[ref] = (new_needed, new_clusters)
        else:
            self._of.pop(ref, None)
            new_needed = frozenset()
        changed = []
        for dependency in new_needed | old_needed:
            before = old_clusters if dependency in old_needed else _NOTHING
            after = new_clusters if dependency in new_needed else _NOTHING
            if self._count(dependency, ref, before, after):
                changed.append(dependency)
        return changed

    def needed_by(self, ref: Ref) -> frozenset[Ref]:
        """Return the last recorded dependencies of an object."""
        return self._of.get(ref, (frozenset[Ref](), _NOTHING))[0]

    def clusters(self, ref: Ref) -> Iterator[str]:
        """Yield the clusters where other objects need this one."""
        needed = self._needed.get(ref)
        if needed is not None:
            yield from needed.by_cluster

    def dependents(self, ref: Ref) -> Iterator[Ref]:
        needed = self._needed.get(ref)
        if needed is not None:
            yield from needed.dependents

    def _count(self, needed: Ref, by: Ref, before: frozenset[str], after: frozenset[str]) -> bool:
        entry = self._needed.setdefault(needed, _Dependents({}, {}))
        changed = False
        for cluster in after - before:
            entry.by_cluster[cluster] = entry.by_cluster.get(cluster, 0) + 1
            changed = changed or entry.by_cluster[cluster] == 1
        for cluster in before - after:
            entry.by_cluster[cluster] -= 1
            if not entry.by_cluster[cluster]:
                del entry.by_cluster[cluster]
                changed = True
        if after:
            entry.dependents[by] = None
        else:
            entry.dependents.pop(by, None)
        if not entry.by_cluster:
            del self._needed[needed]
        return changed
