"""
A fake member's object store: JSON bodies, a version counter, and recent changes.

Objects are stored as bytes without kind and apiVersion, which depend on the request. All methods are synchronous.
"""

import base64
import bisect
import itertools
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import orjson

from cluster.api.resources import Resource
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import BadRequest, Gone

ADDED, MODIFIED, DELETED = "ADDED", "MODIFIED", "DELETED"
HISTORY = 5000
"""Number of changes kept for watches."""
SNAPSHOTS = 64
"""Number of paginated lists kept for continuation."""

Place = tuple[str, str]
"""Group and plural, which identify a resource across all versions."""


def place_of(resource: Resource) -> Place:
    return resource.group, resource.plural


class Stored(NamedTuple):
    """One version of an object. Shared and immutable."""

    key: Key
    version: int
    body: bytes
    """JSON without kind and apiVersion."""
    labels: Mapping[str, str]

    def decode(self, resource: Resource) -> Object:
        """Return a mutable copy of the object."""
        return {"kind": resource.kind, "apiVersion": resource.api_version, **orjson.loads(self.body)}

    def encode(self, resource: Resource) -> bytes:
        return b'{"kind":"%s","apiVersion":"%s",%s' % (
            resource.kind.encode(),
            resource.api_version.encode(),
            self.body[1:],
        )


class Rest(NamedTuple):
    """The remaining items of a paginated list."""

    version: int
    listed: Sequence[Stored]
    start: int = 0


class Change(NamedTuple):
    type: str
    version: int
    place: Place
    stored: Stored
    """For a deletion: the object's last state, with the deletion's version."""
    old: Stored | None


class Store:
    def __init__(self) -> None:
        self._objects: dict[Place, dict[Key, Stored]] = {}
        self._order: dict[Place, list[Key]] = {}
        self._history: deque[Change] = deque(maxlen=HISTORY)
        self._snapshots: dict[str, Rest] = {}
        self._listed: dict[tuple[Place, str], Sequence[Stored]] = {}
        """Cached lists by resource and namespace, invalidated on change."""
        self._tokens = itertools.count(1)
        self._forgotten = 0
        """The version before which changes have been compacted."""
        self.version = 1
        self.listeners: list[Callable[[Change], None]] = []
        """Callbacks that receive every change, in order."""

    # --- reading

    def get(self, resource: Resource, key: Key) -> Stored | None:
        return self._objects.get(place_of(resource), {}).get(key)

    def objects(self, resource: Resource, namespace: str = "") -> Sequence[Stored]:
        """Return an immutable list of objects, sorted by namespace and name."""
        location = place_of(resource)
        listed = self._listed.get((location, namespace))
        if listed is None:
            listed = self._listed[location, namespace] = tuple(self._in_order(location, namespace))
        return listed

    def _in_order(self, location: Place, namespace: str) -> Iterator[Stored]:
        objects, order = self._objects.get(location, {}), self._order.get(location, [])
        start = bisect.bisect_left(order, Key(namespace, "")) if namespace else 0
        for key in order[start:]:
            if namespace and key.namespace != namespace:
                return
            yield objects[key]

    def places(self) -> list[Place]:
        return [location for location, objects in self._objects.items() if objects]

    def in_namespace(self, namespace: str) -> list[tuple[Place, Key]]:
        entries = ((location, key) for location, objects in self._objects.items() for key in objects)
        return [(location, key) for location, key in entries if key.namespace == namespace]

    def since(self, version: int) -> list[Change]:
        """Return the changes after a version. Raises Gone if some were compacted."""
        if version < self._forgotten or version > self.version:
            # A future version dates from before the store was rewound.
            raise Gone(f"too old resource version: {version} ({self._forgotten + 1})")
        return [change for change in self._history if change.version > version]

    # --- pages

    def page(self, rest: Rest, limit: int) -> tuple[Sequence[Stored], str]:
        """Return the next page of a list and its continue token."""
        start, left = rest.start, len(rest.listed) - rest.start
        if not limit or left <= limit:
            return rest.listed[start:], ""
        token = base64.urlsafe_b64encode(orjson.dumps({"v": "meta.k8s.io/v1", "n": next(self._tokens)})).decode()
        self._snapshots[token] = rest._replace(start=start + limit)
        while len(self._snapshots) > SNAPSHOTS:
            del self._snapshots[next(iter(self._snapshots))]
        return rest.listed[start : start + limit], token

    def continued(self, token: str) -> Rest:
        """Return the rest of a list for a continue token. Raises Gone or BadRequest."""
        snapshot = self._snapshots.get(token)
        if snapshot is None:
            if not token.startswith("eyJ"):
                raise BadRequest("invalid continue token: continue key is not valid")
            raise Gone("The provided continue parameter is too old to display a consistent list result.")
        return snapshot

    # --- writing

    def put(self, resource: Resource, obj: Object) -> Stored:
        """Store `obj` unconditionally and set its resourceVersion."""
        location, key = place_of(resource), key_of(obj)
        self.version += 1
        obj["metadata"]["resourceVersion"] = str(self.version)
        body = orjson.dumps({name: value for name, value in obj.items() if name not in ("kind", "apiVersion")})
        stored = Stored(key, self.version, body, obj["metadata"].get("labels") or {})
        old = self._objects.setdefault(location, {}).get(key)
        self._objects[location][key] = stored
        if old is None:
            bisect.insort(self._order.setdefault(location, []), key)
        self._notify(Change(ADDED if old is None else MODIFIED, self.version, location, stored, old))
        return stored

    def remove(self, resource: Resource, key: Key) -> Stored | None:
        return self.remove_at(place_of(resource), key)

    def remove_at(self, location: Place, key: Key) -> Stored | None:
        old = self._objects.get(location, {}).pop(key, None)
        if old is None:
            return None
        order = self._order[location]
        del order[bisect.bisect_left(order, key)]
        self.version += 1
        content: dict[str, Any] = orjson.loads(old.body)
        content["metadata"]["resourceVersion"] = str(self.version)
        last = Stored(key, self.version, orjson.dumps(content), old.labels)
        self._notify(Change(DELETED, self.version, location, last, old))
        return last

    def fill(self, resource: Resource, objects: Iterable[Stored]) -> None:
        """Load objects in bulk, without generating changes."""
        location = place_of(resource)
        self._objects.setdefault(location, {}).update({stored.key: stored for stored in objects})
        self._order[location] = sorted(self._objects[location])
        self._changed(location)
        self._forgotten = self.version

    def _notify(self, change: Change) -> None:
        self._changed(change.place)
        if len(self._history) == HISTORY:
            self._forgotten = self._history[0].version
        self._history.append(change)
        for listener in list(self.listeners):
            listener(change)

    def _changed(self, place: Place) -> None:
        for known in [known for known in self._listed if known[0] == place]:
            del self._listed[known]

    # --- fault injection

    def forget(self) -> None:
        """Simulate compaction: expire all earlier versions and continue tokens."""
        self._history.clear()
        self._snapshots.clear()
        self._forgotten = self.version

    def go_back(self, version: int) -> None:
        """Restart versions from a lower number, as after a snapshot restore. Objects are kept."""
        self._history.clear()
        self._snapshots.clear()
        self.version = version
        self._forgotten = version
        self._listed.clear()
        for location, objects in self._objects.items():
            for key, stored in objects.items():
                content = orjson.loads(stored.body)
                content["metadata"]["resourceVersion"] = str(min(stored.version, version))
                self._objects[location][key] = stored._replace(
                    version=min(stored.version, version), body=orjson.dumps(content)
                )
