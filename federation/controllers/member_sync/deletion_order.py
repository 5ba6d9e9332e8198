"""
Orders deletions in a member as the reverse of creation.

Custom resources go before workloads, workloads before their dependencies, CRDs after their objects, and the namespace
last. An object that cannot be deleted now does not block the others.
"""

from collections import Counter
from typing import Any

from federation.api.refs import Ref
from federation.placement.dependencies import rank

_DEFINITION = ("apiextensions.k8s.io", "CustomResourceDefinition")
_LAST_RANK = 9


def rank_of(ref: Ref) -> int:
    return rank({"apiVersion": f"{ref.group}/v1" if ref.group else "v1", "kind": ref.kind})


def _add(counts: Counter[Any], key: object, by: int) -> None:
    counts[key] += by
    if not counts[key]:
        del counts[key]


class DeletionOrder:
    """Tracks objects with tombstones whose deletion has not been sent yet."""

    def __init__(self) -> None:
        self._open: set[Ref] = set()
        self._ranks: Counter[tuple[str, int]] = Counter()
        self._namespaces: Counter[str] = Counter()
        self._groups: Counter[str] = Counter()

    def open(self, ref: Ref) -> None:
        if ref not in self._open:
            self._open.add(ref)
            self._count(ref, 1)

    def close(self, ref: Ref) -> bool:
        """Mark a deletion as sent or abandoned. Return whether that may unblock other deletions."""
        if ref not in self._open:
            return False
        self._open.discard(ref)
        self._count(ref, -1)
        left = (self._ranks[ref.namespace, rank_of(ref)], self._namespaces[ref.namespace], self._groups[ref.group])
        return 0 in left

    def _count(self, ref: Ref, by: int) -> None:
        _add(self._ranks, (ref.namespace, rank_of(ref)), by)
        _add(self._namespaces, ref.namespace, by)
        _add(self._groups, ref.group, by)

    def must_wait(self, ref: Ref) -> bool:
        """Return whether another object must be deleted first."""
        if (ref.group, ref.kind) == ("", "Namespace"):
            return self._namespaces[ref.name] > 0
        if (ref.group, ref.kind) == _DEFINITION:
            return self._groups[ref.name.partition(".")[2]] > 0
        return any(self._ranks[ref.namespace, higher] > 0 for higher in range(rank_of(ref) + 1, _LAST_RANK + 1))
