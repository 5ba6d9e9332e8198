"""Reads ProtectedApplications, including the controller's own recent writes, and is the only writer of their states."""

import contextlib
from collections.abc import Callable, Collection, Iterable, Mapping

from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import AlreadyExists, Conflict, NotFound
from federation.api.records.application import StoredPart, current_part, parts_in
from federation.api.records.placed_data import PlacedData
from federation.api.resources import PROTECTED_APPLICATIONS

Listener = Callable[[Key, Mapping[Key, StoredPart], Mapping[Key, StoredPart], bool], None]
"""Is called with an object's key, its parts before and after a change, and whether this store has made that change."""


def _version(obj: Object) -> int:
    return int(obj["metadata"]["resourceVersion"])


class ApplicationStore:
    """A write-through cache over the informer, which the caller runs. Without an informer, it has no object."""

    def __init__(self, client: ApiClient, informer: Informer | None) -> None:
        self._client, self._informer = client, informer
        self._objects: dict[Key, tuple[Object, dict[Key, StoredPart]]] = {}
        self._ahead: dict[Key, Object] = {}
        """The responses that are newer than what the informer has."""
        self._writing: dict[Key, Object] = {}
        """The status in each unanswered request. Its event can precede the response."""
        self._entries: dict[Key, dict[Key, StoredPart]] = {}
        """By BackupSchedule and then by object. A namespace that joins or leaves a group is in two for a moment."""
        self._homeless: dict[Key, StoredPart] = {}
        """The entries of deleted objects. They count until another object has them, so a deletion loses no fact."""
        self._awaited: dict[Key, Collection[str]] = {}
        """The namespaces of each object whose first spec has not been applied."""
        self._complete_version = 0
        """Every object that is older than this resourceVersion has been seen."""
        self._listener: Listener = lambda *_: None

    async def start(self, listener: Listener) -> None:
        """Wait for the informer, and report each object and then each change."""
        self._listener = listener
        if self._informer is not None:
            await self._informer.wait_synced()
            for stored in self._informer.list():
                self._refresh(key_of(stored))
            self._informer.add_handler(self._on_event, lambda _, new: self._on_event(new), self._on_deletion)

    def get(self, home: Key) -> Object | None:
        return known[0] if (known := self._objects.get(home)) else None

    def parts_in(self, home: Key) -> Mapping[Key, StoredPart]:
        return known[1] if (known := self._objects.get(home)) else {}

    def homes_of(self, schedule: Key) -> Iterable[Key]:
        return self._entries.get(schedule, {}).keys()

    def part(self, schedule: Key, placed: PlacedData) -> StoredPart | None:
        """Return the entry that counts for a BackupSchedule whose Placement has this data."""
        candidates = (*self._entries.get(schedule, {}).values(), *filter(None, [self._homeless.get(schedule)]))
        return current_part(candidates, placed)

    async def catch_up_with(self, other: Object) -> None:
        """Read the objects that were created before this one of another kind, and that the watch has not brought."""
        if self._informer is None or _version(other) <= self._complete_version:
            return
        listed = await self._client.list(PROTECTED_APPLICATIONS, metadata_only=True)
        for home in set(map(key_of, listed["items"] or ())) - self._objects.keys():
            await self._read(home)
        self._complete_version = max(self._complete_version, _version(other), _version(listed))

    def awaits_first_spec(self, namespace: str) -> bool:
        return any(namespace in names for names in self._awaited.values())

    def forget(self, schedule: Key) -> None:
        """Drop the entry of a deleted object, because no policy names the BackupSchedule any longer."""
        self._homeless.pop(schedule, None)

    async def write(self, home: Key, stored: Object | None, status: Object) -> None:
        """Replace an object's status, and create it if `stored` is None. Raises Conflict if it has changed since."""
        try:
            if stored is None:
                metadata = {"name": home.name, "namespace": home.namespace}
                self._adopt(stored := await self._client.create(PROTECTED_APPLICATIONS, {"metadata": metadata}))
            self._writing[home] = status
            metadata = {name: stored["metadata"][name] for name in ("name", "namespace", "uid", "resourceVersion")}
            changed = {**stored, "metadata": metadata, "status": status}
            self._adopt(await self._client.update(PROTECTED_APPLICATIONS, changed, subresource="status"))
        except (AlreadyExists, Conflict, NotFound) as error:
            await self._read(home)
            raise Conflict(f"ProtectedApplication {home} was changed by another client: {error}") from None
        finally:
            self._writing.pop(home, None)

    async def delete(self, stored: Object) -> None:
        """Raises Conflict if the object has changed since it was read."""
        home, conditions = key_of(stored), {name: stored["metadata"][name] for name in ("uid", "resourceVersion")}
        with contextlib.suppress(NotFound):
            await self._client.delete(
                PROTECTED_APPLICATIONS, home.name, namespace=home.namespace, options={"preconditions": conditions}
            )

    async def _read(self, home: Key) -> None:
        self._ahead.pop(home, None)
        if (live := await get_or_none(self._client, PROTECTED_APPLICATIONS, home.name, home.namespace)) is not None:
            self._adopt(live)
        self._refresh(home)

    def _cached(self, home: Key) -> Object | None:
        return self._informer.get(home) if self._informer is not None else None

    def _adopt(self, response: Object) -> None:
        if (cached := self._cached(home := key_of(response))) is None or _version(cached) < _version(response):
            self._ahead[home] = response
        self._refresh(home)

    def _on_event(self, stored: Object) -> None:
        if (ahead := self._ahead.get(home := key_of(stored))) is not None and _version(ahead) <= _version(stored):
            del self._ahead[home]
        self._refresh(home)

    def _on_deletion(self, stored: Object) -> None:
        ahead = self._ahead.get(home := key_of(stored))
        if ahead is not None and ahead["metadata"]["uid"] == stored["metadata"]["uid"]:
            del self._ahead[home]
        self._refresh(home)

    def _refresh(self, home: Key) -> None:
        newest, known, before = self._ahead.get(home) or self._cached(home), self.get(home), self.parts_in(home)
        if (newest and _version(newest)) == (known and _version(known)):
            return
        after = dict(parts_in(newest)) if newest is not None else {}
        if newest is None:
            del self._objects[home]
        else:
            self._objects[home] = newest, after
        self._awaited.pop(home, None)
        if newest is not None and newest.get("spec") and "observedGeneration" not in (newest.get("status") or {}):
            self._awaited[home] = (home.namespace, *(newest["spec"].get("namespaces") or ()))
        is_own = newest is not None and home in self._writing and newest.get("status") == self._writing[home]
        for schedule in before.keys() - after.keys():
            del self._entries[schedule][home]
            if not self._entries[schedule]:
                del self._entries[schedule]
            homeless = self._homeless.get(schedule)
            if not is_own and (homeless is None or homeless.handovers < before[schedule].handovers):
                self._homeless[schedule] = before[schedule]
        for schedule, part in after.items():
            self._entries.setdefault(schedule, {})[home] = part
            if is_own and schedule in self._homeless and self._homeless[schedule].handovers <= part.handovers:
                del self._homeless[schedule]
        self._listener(home, before, after, is_own)
