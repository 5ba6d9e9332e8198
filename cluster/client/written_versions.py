"""
Track the resourceVersions of a controller's writes until its caches have caught up with them.

A controller records the response to each write and skips an object while an informer is behind any of them. Otherwise a
late watch event could double a ReplicaSet or count a Pod twice. Versions increase per resource, and an informer reaches
each of them through an event, a bookmark or a relist, so the wait always ends. Source: kube-controller-manager,
pkg/controller/util/consistency.
"""

from collections.abc import Callable, Hashable

from cluster.client.informer import Informer
from cluster.clock import monotonic
from cluster.machinery.objects import Object

TIMEOUT = 300.0  # seconds; after that, assume that the server's versions went backwards and trust the cache


class WrittenVersions:
    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self._clock = clock
        self._newest: dict[Hashable, dict[Informer, int]] = {}
        self._since: dict[Hashable, float] = {}

    def wrote(self, key: Hashable, informer: Informer, answer: Object) -> None:
        """Record a write. `answer` is the server's response, or the final state of a deleted object."""
        version = str((answer.get("metadata") or {}).get("resourceVersion") or "")
        if version.isdecimal():
            newest = self._newest.setdefault(key, {})
            newest[informer] = max(newest.get(informer, 0), int(version))
            self._since[key] = self._clock()

    def seen(self, key: Hashable) -> bool:
        """Return whether the caches contain all writes made for `key`."""
        newest = self._newest.get(key)
        if newest is None:
            return True
        late = [i for i, version in newest.items() if not i.last_version.isdecimal() or int(i.last_version) < version]
        if late and self._clock() - self._since[key] <= TIMEOUT:
            return False
        self.forget(key)
        return True

    def forget(self, key: Hashable) -> None:
        self._newest.pop(key, None)
        self._since.pop(key, None)
