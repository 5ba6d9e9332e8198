"""
Track a controller's writes that have not yet appeared in its cache.

A controller registers creates and deletes here before making them. Until the informer has reported all of them, the
cache is stale and the controller creates and deletes nothing more for that key. Otherwise one late watch event could
double a ReplicaSet. If the responses to the writes are available, `written_versions` is more precise. Source:
kube-controller-manager, pkg/controller/controller_utils.go.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

from cluster.clock import monotonic

TIMEOUT = 300.0  # seconds; after that, assume that the event was lost and trust the cache


@dataclass(slots=True)
class _Expected:
    since: float
    creates: int = 0
    deletes: set[str] = field(default_factory=set)


class Expectations:
    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self._clock = clock
        self._by_key: dict[Hashable, _Expected] = {}

    def met(self, key: Hashable) -> bool:
        """Return whether all expectations for `key` are met or have expired."""
        expected = self._by_key.get(key)
        if expected is None:
            return True
        if (expected.creates <= 0 and not expected.deletes) or self._clock() - expected.since > TIMEOUT:
            del self._by_key[key]
            return True
        return False

    def expect(self, key: Hashable, *, creates: int = 0, deletes: set[str] | frozenset[str] = frozenset()) -> None:
        """Register expected writes. `deletes` contains UIDs because each deletion is reported twice."""
        expected = self._by_key.setdefault(key, _Expected(self._clock()))
        expected.since = self._clock()
        expected.creates += creates
        expected.deletes |= deletes

    def created(self, key: Hashable, count: int = 1) -> None:
        """Record that an expected create appeared in the cache or failed."""
        if expected := self._by_key.get(key):
            expected.creates -= count

    def deleted(self, key: Hashable, uid: str) -> None:
        if expected := self._by_key.get(key):
            expected.deletes.discard(uid)

    def forget(self, key: Hashable) -> None:
        self._by_key.pop(key, None)
