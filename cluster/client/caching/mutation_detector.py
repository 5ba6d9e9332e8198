"""
Detect code that modifies a cached object. For tests: set HANSE_CACHE_MUTATION_DETECTOR=1.

Cached objects share subtrees, so modifying one would change others too. The detector encodes each object when it is
cached, and compares the encoding when the object leaves the cache and when the informer stops.
"""

import logging
import os

import orjson

from cluster.machinery.objects import Key, Object

log = logging.getLogger(__name__)

VARIABLE = "HANSE_CACHE_MUTATION_DETECTOR"

detected: list[str] = []
"""A description of each modification that was found in this process. Each is also logged."""


def is_enabled() -> bool:
    return os.environ.get(VARIABLE) == "1"


class MutationDetector:
    """Checks the objects of one informer."""

    def __init__(self, resource: str) -> None:
        self._resource = resource
        self._cached: dict[Key, tuple[Object, bytes]] = {}

    def replace(self, key: Key, new: Object | None) -> None:
        """Check the object that is cached under `key`, and remember `new` instead."""
        if key in self._cached:
            obj, before = self._cached.pop(key)
            if (after := orjson.dumps(obj)) != before:
                at = next(at for at, (item, other) in enumerate(zip(before, after, strict=False)) if item != other)
                # The values are not shown, because the object may be a Secret.
                detected.append(f"{self._resource} {key} was modified in the cache, at byte {at} of its JSON")
                log.error("%s", detected[-1])
        if new is not None:
            self._cached[key] = new, orjson.dumps(new)

    def check_all(self) -> None:
        for key, (obj, _) in list(self._cached.items()):
            self.replace(key, obj)
