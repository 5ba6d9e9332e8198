"""
A local cache of a resource, kept current by list and watch, with a relist when the version is compacted.

All controllers and node services read from informers. Cached objects are shared, so copy them before modifying them.
managedFields, which takes half of the memory and is rarely read, is dropped unless `managed_fields` is set; an update
without it leaves it unchanged. To cache even less, pass a `keep` function that transforms each object. Handlers are
plain functions that usually enqueue a key; they must not block. Source of the protocol: client-go,
tools/cache/reflector.go.
"""

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from cluster.api.projections import Projection
from cluster.api.resources import Resource
from cluster.client.caching import mutation_detector
from cluster.client.caching.sharing import SHAREABLE, Sharer
from cluster.client.caching.trimming import TRIMMED
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError, Gone, TooManyRequests
from cluster.waiting import backoff_delay

log = logging.getLogger(__name__)

PAGE_SIZE = 500
FIRST_BACKOFF = 0.4  # seconds
LAST_BACKOFF = 30.0  # seconds; the backoff doubles with jitter, as in client-go's reflector
MIN_WATCH_SECONDS = 300
"""Each watch requests one to two times this timeout, so that thousands of watches do not end together."""
SHORT_WATCH = 1.0  # seconds: a watch that ended sooner without an event counts as failed

IndexFunction = Callable[[Object], Iterable[str]]
Objects = list[Object]


@dataclass(frozen=True, slots=True)
class Handler:
    on_add: Callable[[Object], None] | None = None
    on_update: Callable[[Object, Object], None] | None = None
    """Called with the old and the new object."""
    on_delete: Callable[[Object], None] | None = None


class Index:
    """Objects by a computed value, e.g. Pods by Node."""

    def __init__(self, values_of: IndexFunction) -> None:
        self.values_of = values_of
        self._by_value: dict[str, dict[Key, Object]] = {}

    def replace(self, key: Key, old: Object | None, new: Object | None) -> None:
        before = tuple(self.values_of(old)) if old is not None else ()
        after = tuple(self.values_of(new)) if new is not None else ()
        if before and before != after:
            for value in set(before).difference(after):
                bucket = self._by_value[value]
                bucket.pop(key, None)
                if not bucket:
                    del self._by_value[value]
        if new is not None:
            for value in after:
                self._by_value.setdefault(value, {})[key] = new

    def get(self, value: str) -> list[Object]:
        return list(self._by_value.get(value, {}).values())


class Informer:
    """
    A cache of one resource, optionally filtered by selectors.

    Start `run()` in a task; it returns only when cancelled. `wait_synced` returns once the initial list is cached.
    """

    def __init__(
        self,
        client: ApiClient,
        resource: Resource,
        *,
        namespace: str = "",
        field_selector: str = "",
        label_selector: str = "",
        metadata_only: bool = False,
        projection: Projection | None = None,
        managed_fields: bool = False,
        keep: Callable[[Object], Object] | None = None,
        share: bool = False,
        last_backoff: float = LAST_BACKOFF,
    ) -> None:
        """
        `last_backoff` is the maximum retry delay in seconds; lower it only where there are few clients.

        `projection` asks the server for reduced objects, and only for the changes that affect them.

        `keep` receives complete objects, including managedFields, and must preserve name, uid and resourceVersion.

        `share` lets cached objects share their equal parts, if the resource is one of `SHAREABLE`.
        """
        self.resource = resource
        self._client = client
        self._namespace = namespace
        self._field_selector = field_selector
        self._label_selector = label_selector
        self._metadata_only = metadata_only
        self._projection = projection
        self._managed_fields = managed_fields
        self._keep = keep
        self._sharer = Sharer() if share and resource.qualified in SHAREABLE else None
        self._detector = None
        if mutation_detector.is_enabled():
            self._detector = mutation_detector.MutationDetector(resource.qualified)
        self._last_backoff = last_backoff
        self._objects: dict[Key, Object] = {}
        self._by_namespace = Index(lambda obj: (key_of(obj).namespace,))
        self._indexes: dict[str, Index] = {}
        self._handlers: list[Handler] = []
        self._version_handlers: list[Callable[[str], None]] = []
        self._synced = asyncio.Event()
        self._opened = 0.0
        """When the current watch was established, or 0 if it is not."""
        self.last_version = ""
        """resourceVersion up to which the cache is current."""
        self.catching_up = False
        """True while handlers receive changes from a list instead of live watch events."""

    # --- reading -------------------------------------------------------------------------------------------

    @property
    def has_synced(self) -> bool:
        return self._synced.is_set()

    async def wait_synced(self) -> None:
        await self._synced.wait()

    @property
    def is_watching(self) -> bool:
        """Whether a watch is established. False before the initial list and while reconnecting."""
        return self._opened > 0.0

    def get(self, key: Key) -> Object | None:
        return self._objects.get(key)

    def list(self, namespace: str = "") -> Objects:
        return self._by_namespace.get(namespace) if namespace else list(self._objects.values())

    def by_index(self, index: str, value: str) -> Objects:
        """Return the objects with this index value. Raises KeyError for an unknown index."""
        return self._indexes[index].get(value)

    def __len__(self) -> int:
        return len(self._objects)

    # --- set up --------------------------------------------------------------------------------------------

    def add_index(self, name: str, values_of: IndexFunction) -> None:
        index = self._indexes[name] = Index(values_of)
        for key, obj in self._objects.items():
            index.replace(key, None, obj)

    def add_handler(
        self,
        on_add: Callable[[Object], None] | None = None,
        on_update: Callable[[Object, Object], None] | None = None,
        on_delete: Callable[[Object], None] | None = None,
    ) -> None:
        """Add a handler. `on_add` is called for every object that is already cached."""
        handler = Handler(on_add, on_update, on_delete)
        self._handlers.append(handler)
        if on_add is not None:
            for obj in list(self._objects.values()):
                on_add(obj)

    @contextlib.contextmanager
    def followed(
        self,
        on_change: Callable[[Object], None],
        on_delete: Callable[[Object], None],
        on_version: Callable[[str], None],
    ) -> Iterator[None]:
        """Report later changes during the block. `on_version` gets each `last_version` after the changes up to it."""
        handler = Handler(on_change, lambda _, new: on_change(new), on_delete)
        self._handlers.append(handler)
        self._version_handlers.append(on_version)
        try:
            yield
        finally:
            self._handlers.remove(handler)
            self._version_handlers.remove(on_version)

    # --- list and watch ------------------------------------------------------------------------------------

    async def run(self) -> None:
        """List and watch until cancelled. Failures are logged and retried."""
        try:
            await self._keep_current()
        finally:
            if self._detector is not None:
                self._detector.check_all()

    async def _keep_current(self) -> None:
        failures = 0
        while True:
            started = monotonic()
            self._opened = 0.0
            resumes = bool(self.last_version)
            try:
                if not resumes:
                    await self._relist()
                if await self._watch() or monotonic() - started >= SHORT_WATCH:
                    failures = 0
                    continue
                failures += 1
            except Gone:
                log.info("%s: version %s is compacted, listing again", self.resource.qualified, self.last_version)
                self._advance("")
                failures = 1 if self._watch_was_stable() else failures + 1
                if failures == 1 or resumes:  # back off only if a new list expires immediately
                    continue
            except ApiError as error:
                failures = 1 if self._watch_was_stable() or monotonic() - started > LAST_BACKOFF else failures + 1
                level = logging.DEBUG if isinstance(error, TooManyRequests) else logging.WARNING
                log.log(level, "%s: list or watch failed, retrying: %s", self.resource.qualified, error)
                if error.http_code not in (429, 503, 504):
                    self._advance("")
            pause = backoff_delay(failures, FIRST_BACKOFF, self._last_backoff)
            pause *= 1 + random.random()  # noqa: S311  (jitter only)
            self._opened = 0.0
            first, returns = min(pause, FIRST_BACKOFF), self._client.returns
            await asyncio.sleep(first)
            if pause > first:
                await self._client.wait_return(returns, pause - first)

    def _watch_was_stable(self) -> bool:
        """Return whether the last watch stayed open long enough to reset the backoff."""
        return self._opened > 0.0 and monotonic() - self._opened >= SHORT_WATCH

    def _mark_watch_open(self) -> None:
        self._opened = monotonic()

    async def _relist(self) -> None:
        """List all pages at one resourceVersion, then replace the cache atomically."""
        listed: dict[Key, Object] = {}
        continue_ = ""
        while True:
            page = await self._client.list(
                self.resource,
                namespace=self._namespace,
                field_selector=self._field_selector,
                label_selector=self._label_selector,
                limit=PAGE_SIZE,
                continue_=continue_,
                metadata_only=self._metadata_only,
                projection=self._projection,
            )
            # List items have no kind, but readers of the cache expect one.
            kind, api_version = self.resource.kind, self.resource.api_version
            for item in page.get("items") or ():
                item["kind"], item["apiVersion"] = kind, api_version
                key, obj = self._transform(item)
                listed[key] = obj
            metadata = page.get("metadata") or {}
            continue_ = metadata.get("continue") or ""
            if not continue_:
                break
        self._replace_all(listed)
        self._advance(str(metadata.get("resourceVersion") or ""))
        self._synced.set()

    async def _watch(self) -> bool:
        """Run one watch until it ends. Return whether it delivered any event."""
        received = False
        seconds = int(MIN_WATCH_SECONDS * (1 + random.random()))  # noqa: S311  (jitter only)
        async for event in self._client.watch(
            self.resource,
            namespace=self._namespace,
            field_selector=self._field_selector,
            label_selector=self._label_selector,
            resource_version=self.last_version,
            timeout_seconds=seconds,
            metadata_only=self._metadata_only,
            projection=self._projection,
            on_open=self._mark_watch_open,
        ):
            received = True
            version = str((event.object.get("metadata") or {}).get("resourceVersion") or "")
            if _is_older_version(self.last_version, version):
                # The store was restored from a snapshot, or this server lags behind another: relist.
                raise Gone(f"{self.resource.qualified}: the watch went back from {self.last_version} to {version}")
            if event.type in ("ADDED", "MODIFIED"):
                if self._metadata_only:
                    event.object["kind"], event.object["apiVersion"] = self.resource.kind, self.resource.api_version
                self._put(*self._transform(event.object))
            elif event.type == "DELETED":
                self._remove(key_of(event.object), event.object if self._keep is None else self._keep(event.object))
            self._advance(version or self.last_version)
        return received

    def _advance(self, version: str) -> None:
        self.last_version = version
        for handler in self._version_handlers:
            handler(version)

    def _transform(self, obj: Object) -> tuple[Key, Object]:
        """Return the key of a received object and the form in which it is cached."""
        key = key_of(obj)
        if self._keep is not None:
            obj = self._keep(obj)
        elif not self._managed_fields:
            obj["metadata"].pop("managedFields", None)
        if self._projection is not None:
            obj[TRIMMED] = True
        if self._sharer is not None:
            self._sharer.share(obj, self._objects.get(key))
        return key, obj

    def _replace_all(self, listed: Mapping[Key, Object]) -> None:
        self.catching_up = True
        try:
            self._apply_list(listed)
        finally:
            self.catching_up = False

    def _apply_list(self, listed: Mapping[Key, Object]) -> None:
        for key in [key for key in self._objects if key not in listed]:
            self._remove(key, None)
        for key, obj in listed.items():
            old = self._objects.get(key)
            if old is not None and old["metadata"].get("uid") != obj["metadata"].get("uid"):
                self._remove(key, None)  # deleted and recreated while the watch was down
            self._put(key, obj)

    def _put(self, key: Key, obj: Object) -> None:
        old = self._objects.get(key)
        if old is not None and old["metadata"].get("resourceVersion") == obj["metadata"].get("resourceVersion"):
            return
        self._objects[key] = obj
        self._reindex(key, old, obj)
        for handler in self._handlers:
            if old is None and handler.on_add is not None:
                self._call(handler.on_add, obj)
            elif old is not None and handler.on_update is not None:
                self._call(handler.on_update, old, obj)

    def _remove(self, key: Key, last: Object | None) -> None:
        """Remove an object. `last` is its final state from the watch; if None, handlers get the cached state."""
        old = self._objects.pop(key, None)
        if old is None:
            return
        self._reindex(key, old, None)
        if self._sharer is not None:
            self._sharer.forget(old)
        for handler in self._handlers:
            if handler.on_delete is not None:
                self._call(handler.on_delete, last if last is not None else old)

    def _reindex(self, key: Key, old: Object | None, new: Object | None) -> None:
        if self._detector is not None:
            self._detector.replace(key, new)
        self._by_namespace.replace(key, old, new)
        for index in self._indexes.values():
            index.replace(key, old, new)

    def _call(self, function: Callable[..., None], *objects: Object) -> None:
        """Call a handler and log any exception, so that it affects neither the cache nor other handlers."""
        try:
            function(*objects)
        except Exception:
            log.exception("%s: a handler failed on %s", self.resource.qualified, key_of(objects[-1]))


def _is_older_version(last: str, new: str) -> bool:
    return last.isdigit() and new.isdigit() and int(new) < int(last)
