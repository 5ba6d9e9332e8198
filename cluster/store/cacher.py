"""
An in-memory cache of the entire store, fed by a single watch on the key prefix.

One watch for all kinds makes the cache's revision exact: it contains every write up to that revision. A consistent read
fetches the store's current revision, in one request shared by all concurrent readers, and is served from memory once
the cache has reached that revision.
"""

import asyncio
import contextlib
import copy
import heapq
import itertools
import logging
from collections import defaultdict
from collections.abc import Callable
from typing import Any

from cluster.clock import monotonic
from cluster.store.backend import Backend, Event, StoreError, WatchControl, range_end
from cluster.store.encoding import Entry
from cluster.store.encryption import Encryption, UnreadableError, plain_entry
from cluster.store.generated import etcd_pb2 as pb
from cluster.store.keys import PREFIX
from cluster.store.own_writes import OwnWrites
from cluster.store.paging import read_pages
from cluster.store.watch_cache import HistoryBudget, UnreadableValue, WatchCache
from cluster.waiting import backoff_delay

log = logging.getLogger(__name__)

LOAD_PAGE = 2000
_DECODED_TOGETHER = 100
"""Values to decode before the event loop runs, which sends the request for the next page."""
WAIT_TIMEOUT = 3.0
"""Seconds a read waits for a revision that the cache has not seen yet."""
_PROGRESS_AFTER = 0.05
_PROGRESS_TIMEOUT = 1.0
"""Seconds without a response to progress requests before the watch moves to another member."""
_MAX_PAUSE = 2.0
_BOOKMARK_SECONDS = 60.0


CatchUpCallback = Callable[[bool], None]


class TooNewError(StoreError):
    """The cache did not reach the requested revision in time. Like a slow store, that passes, and must end no job."""

    def __init__(self, requested: int, current: int) -> None:
        super().__init__(f"Too large resource version: {requested}, current: {current}")


class Cacher:
    """The cache of all resources. Start `run` in a task and await `wait_ready` before the first read."""

    def __init__(self, client: Backend, prefix: str = PREFIX, encryption: Encryption | None = None) -> None:
        """`encryption` decrypts values that are encrypted at rest. It is None if encryption is not configured."""
        self._client = client
        self._encryption = encryption
        if encryption is not None:
            encryption.on_change(self._retry_unreadable)
        self._prefix = prefix.encode()
        self._caches: dict[str, WatchCache] = {}
        self._unclaimed: dict[str, tuple[bytes, int]] = {}
        self._released: set[str] = set()
        """The prefixes whose caches are no longer needed, but still hold objects."""
        self.history = HistoryBudget()
        self._last_put: tuple[Any, int] | None = None
        """The newest key and value that was read, and a revision at which the store had it."""
        self.own_writes = OwnWrites()
        """Writes registered by the object store, which the cache then does not need to parse again."""
        self.revision = 0
        """Every change up to this one has been applied."""
        self.compacted = 0
        """The last known compaction revision of the store."""
        self._cluster_id = 0
        self._watch_responded = False
        """Whether the current watch has received a response."""
        self._ready = asyncio.Event()
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._order = itertools.count()
        self._revision_future: asyncio.Future[int] | None = None
        self._revision_task: asyncio.Task[None] | None = None
        self._listeners: list[CatchUpCallback] = []
        """The callbacks waiting for the next read of the store's revision."""
        self._control: WatchControl | None = None
        self._last_response_at = 0.0
        """The loop time of the watch's last response."""
        self._applied_revision = 0
        self._applied_keys: set[bytes] = set()
        """Which keys of that revision have been applied: a watch may break in the middle of one."""
        self._progress_task: asyncio.Task[None] | None = None
        self._deletion_callbacks: list[tuple[str, Callable[[], None]]] = []
        self._bookmarks: dict[int, Callable[[int], None]] = {}

    @property
    def ready(self) -> bool:
        return self._ready.is_set()

    async def wait_ready(self) -> None:
        await self._ready.wait()

    def register(self, place: str) -> WatchCache:
        """Return the cache for a storage prefix, creating it if needed. Custom resources are added at run time."""
        self._released.discard(place)
        cache = self._caches.get(place)
        if cache is None:
            cache = self._caches[place] = WatchCache(place, self.history)
            entries: dict[str, Entry] = {}
            hidden: dict[str, UnreadableValue] = {}
            for path in [k for k in self._unclaimed if k.startswith(place + "/")]:
                self._decode_into(place, path[len(place) + 1 :], *self._unclaimed.pop(path), entries, hidden)
            self._fill(cache, entries, self.revision, hidden)
        return cache

    def release(self, place: str) -> None:
        """Drop the cache of a deleted CRD with its history, as soon as it holds no objects."""
        if place in self._caches:
            self._released.add(place)
            self._drop_if_empty(place)

    def _drop_if_empty(self, place: str) -> None:
        cache = self._caches[place]
        if self.revision and len(cache) == 0 and not cache.unreadable:  # a reload in progress may find objects
            cache.load({}, self.revision)
            del self._caches[place]
            self._released.remove(place)

    def sweep(self) -> None:
        """Release what has expired in the kinds that no longer change."""
        for place in list(self._released):
            self._drop_if_empty(place)
        for cache in self._caches.values():
            cache.expire_history(monotonic())

    # Reading.

    async def catch_up(self) -> int:
        """Wait until the cache contains all writes made before this call. Return the revision reached."""
        revision = await self.read_revision()
        await self.wait_for(revision)
        return revision

    async def read_revision(self) -> int:
        """Return the store's current revision, using one quorum read for all concurrent callers."""
        if self._revision_future is None:
            self._revision_future = asyncio.get_running_loop().create_future()
            self._start_revision_read()
        return await asyncio.shield(self._revision_future)

    def when_current(self, callback: CatchUpCallback) -> None:
        """
        Like `catch_up`, but with a callback instead of a task per waiter.

        The callback gets True once the cache contains all writes made before this call, or False on an error or
        timeout.
        """
        self._listeners.append(callback)
        self._start_revision_read()

    def _start_revision_read(self) -> None:
        if self._revision_task is None or self._revision_task.done():
            self._revision_task = asyncio.create_task(self._read_revisions(), name="revision-reads")

    async def _read_revisions(self) -> None:
        """Read the store's revision, serving all callers that arrived before each read with that read."""
        while self._revision_future is not None or self._listeners:
            waiting, self._revision_future = self._revision_future, None
            listeners, self._listeners = self._listeners, []
            cached = self.revision
            try:
                revision = await self._client.current_revision()
            except StoreError as error:
                if waiting is not None:
                    waiting.set_exception(error)
                    waiting.exception()
                for callback in listeners:
                    callback(False)
            else:
                if revision < cached <= self.revision:
                    self._reload_after_restore(f"its revision went back from {cached} to {revision}")
                if waiting is not None:
                    waiting.set_result(revision)
                if listeners:
                    self._notify_at(revision, listeners)

    def _reload_after_restore(self, evidence: str) -> None:
        """Make readers wait, and the watch end, until the store has been loaded again."""
        log.error("etcd was restored (%s); reloading the cache", evidence)
        self.revision = self.compacted = 0
        if self._control is not None:
            self._control.abandon()

    async def _evidence_of_restore(self) -> str:
        """Return why the store's history differs from the cached one, or "". Raises StoreError."""
        cached = self.revision
        if (revision := await self._client.current_revision()) < cached:
            return f"its revision went back from {cached} to {revision}"
        if self._last_put is None:
            return ""
        known, at = self._last_put
        try:
            stored = (await self._client.range(known.key, revision=at)).kvs
        except StoreError as error:
            if error.compacted:
                return ""  # the watch reports a compaction that concerns it
            raise
        same = stored and (stored[0].mod_revision, stored[0].value) == (known.mod_revision, known.value)
        return "" if same else f"revision {at} has other contents"

    def _notify_at(self, revision: int, listeners: list[CatchUpCallback]) -> None:
        """Call the listeners when the cache reaches `revision`."""
        if revision <= self.revision:
            for callback in listeners:
                callback(True)
            return
        future = self._future_for_revision(revision)
        expiry = asyncio.get_running_loop().call_later(WAIT_TIMEOUT, future.cancel)

        def notify(done: asyncio.Future[None]) -> None:
            expiry.cancel()
            for callback in listeners:
                callback(not done.cancelled())

        future.add_done_callback(notify)

    async def wait_for(self, revision: int, seconds: float = WAIT_TIMEOUT) -> None:
        """Return once the cache is at `revision` or later. Raises TooNewError."""
        if revision <= self.revision:
            return
        try:
            async with asyncio.timeout(seconds):
                await self._future_for_revision(revision)
        except TimeoutError:
            raise TooNewError(revision, self.revision) from None

    def _future_for_revision(self, revision: int) -> asyncio.Future[None]:
        """Return a future that completes when the cache reaches `revision`."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heapq.heappush(self._waiting, (revision, next(self._order), future))
        if self._progress_task is None or self._progress_task.done():
            self._progress_task = asyncio.create_task(self._request_progress(), name="watch-progress")
        return future

    async def _request_progress(self) -> None:
        """Request watch progress while readers wait. Writes outside the prefix advance the revision without events."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        while self._waiting:
            await asyncio.sleep(_PROGRESS_AFTER)
            self._waiting = [w for w in self._waiting if not w[2].done()]
            heapq.heapify(self._waiting)
            control = self._control
            if not self._waiting or control is None:
                continue
            if loop.time() - max(began, self._last_response_at) > _PROGRESS_TIMEOUT:
                control.abandon()
                began = loop.time()
                continue
            try:
                await control.ask_progress()
            except Exception as error:
                log.debug("cannot request progress on a broken watch: %s", error)

    def subscribe_bookmarks(self, deliver: Callable[[int], None]) -> Callable[[], None]:
        """`deliver` gets the cache's revision about once a minute. Call the result to stop."""
        key = next(self._order)
        self._bookmarks[key] = deliver

        def stop() -> None:
            self._bookmarks.pop(key, None)

        return stop

    def on_key_deleted(self, location: str, notify: Callable[[], None]) -> None:
        """Register a callback for when a non-object key under this prefix is deleted or its lease expires."""
        self._deletion_callbacks.append((location + "/", notify))

    # Keeping the cache current.

    async def run(self) -> None:
        """Load the store, then watch it until cancelled. Resume broken watches, or reload if that is not possible."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._send_bookmarks())
            failures = 0
            while True:
                self._watch_responded = False
                try:
                    if self.revision and (evidence := await self._evidence_of_restore()):
                        self._reload_after_restore(evidence)
                    if self.revision == 0:
                        await self._load()
                    await self._follow()
                except StoreError as error:
                    failures = 0 if self._watch_responded else failures + 1
                    if error.compacted:
                        log.warning("the watch fell behind compaction, reloading the cache")
                        self.revision = 0
                        continue
                    pause = self._retry_delay(failures)
                    log.warning("the watch failed, retrying in %.1f s: %s", pause, error)
                    await asyncio.sleep(pause)

    def _retry_delay(self, failures: int) -> float:
        """Return the retry delay in seconds: zero until every member has been tried."""
        rounds = failures // self._client.endpoints
        return backoff_delay(rounds, 0.1, _MAX_PAUSE)

    async def _load(self) -> None:
        """Replace the contents of all caches. Pages are decoded as they arrive, so the store is not held twice."""
        revision, newest = 0, None
        entries: defaultdict[str, dict[str, Entry]] = defaultdict(dict)
        # Values without a cache or a key. Either can be added before the last page arrives.
        deferred: dict[str, tuple[bytes, int]] = {}
        async with contextlib.aclosing(read_pages(self._client, self._prefix, LOAD_PAGE)) as pages:
            async for page in pages:
                revision = revision or page.header.revision
                self._cluster_id = page.header.cluster_id
                for number, kv in enumerate(page.kvs, 1):
                    if number % _DECODED_TOGETHER == 0:
                        await asyncio.sleep(0)
                    if newest is None or kv.mod_revision > newest.mod_revision:
                        newest = kv
                    path = kv.key.decode()[len(self._prefix) :]
                    cache, rest = self._locate(path)
                    if cache is not None:
                        with contextlib.suppress(UnreadableError):
                            entries[cache.place][rest] = self._entry(cache.place, kv.key, kv.value, kv.mod_revision)
                            continue
                    deferred[path] = (kv.value, kv.mod_revision)
        self._last_put = None if newest is None else (copy.deepcopy(newest), revision)  # without the rest of its page
        self.own_writes.clear()
        hidden: defaultdict[str, dict[str, UnreadableValue]] = defaultdict(dict)
        self._unclaimed = {}
        for path, (value, mod_revision) in deferred.items():
            cache, rest = self._locate(path)
            if cache is None:
                self._unclaimed[path] = (value, mod_revision)
            else:
                self._decode_into(cache.place, rest, value, mod_revision, entries[cache.place], hidden[cache.place])
        for place, cache in list(self._caches.items()):
            self._fill(cache, entries[place], revision, hidden[place])
        self._applied_revision = revision
        self._applied_keys.clear()
        self._advance(revision)
        self._ready.set()

    async def _follow(self) -> None:
        stream = self._client.watch(self._prefix, range_end(self._prefix), self.revision + 1, self._on_watch_opened)
        newest = self.revision
        loop = asyncio.get_running_loop()
        try:
            async for response in stream:
                self._last_response_at = loop.time()
                self._watch_responded = True
                if self._cluster_id and response.header.cluster_id != self._cluster_id:
                    self._control = None  # the watch ends here
                    self._reload_after_restore("its cluster ID changed")
                if self.revision == 0:
                    return
                for event in response.events:
                    newest = event.kv.mod_revision
                    if self._is_new(newest, event.kv.key):
                        self._apply(event)
                if not response.events and not response.created:
                    newest = max(newest, response.header.revision)
                if not response.fragment and newest > self.revision:
                    self._advance(newest)
        finally:
            self._control = None
            await stream.aclose()  # type: ignore[attr-defined]

    def _on_watch_opened(self, control: WatchControl) -> None:
        self._control = control

    def _is_new(self, revision: int, key: bytes) -> bool:
        """
        Return False for an event that is redelivered after a watch broke within a revision or fragmented response.
        """
        if revision <= self.revision or revision < self._applied_revision:
            return False
        if revision > self._applied_revision:
            self._applied_revision = revision
            self._applied_keys.clear()
        if key in self._applied_keys:
            return False
        self._applied_keys.add(key)
        return True

    def _apply(self, event: Event) -> None:
        path = event.kv.key.decode()[len(self._prefix) :]
        revision = event.kv.mod_revision
        cache, rest = self._locate(path)
        deleted = event.type == pb.Event.DELETE
        if not deleted:
            self._last_put = event.kv, revision
        if cache is None:
            if deleted:
                self._unclaimed.pop(path, None)
                for prefix, notify in self._deletion_callbacks:
                    if path.startswith(prefix):
                        notify()
            else:
                self._unclaimed[path] = (event.kv.value, revision)
            return
        if deleted:
            cache.remove(rest, revision)
            return
        entry = self.own_writes.seen(event.kv.key, event.kv.value, revision)
        if entry is not None:
            cache.put(rest, entry)
            return
        try:
            entry = self._entry(cache.place, event.kv.key, event.kv.value, revision)
        except UnreadableError as error:
            # One unreadable value must not block the other objects.
            log.error("%s", error)
            cache.hide(rest, UnreadableValue(event.kv.value, revision, error))
            return
        cache.put(rest, entry)

    def _entry(self, place: str, key: bytes, value: bytes, revision: int) -> Entry:
        if self._encryption is None:
            return plain_entry(key, value, revision)
        return self._encryption.entry(place, key, value, revision)

    def _decode_into(
        self,
        location: str,
        rest: str,
        value: bytes,
        revision: int,
        entries: dict[str, Entry],
        hidden: dict[str, UnreadableValue],
    ) -> None:
        try:
            entries[rest] = self._entry(location, self._prefix + f"{location}/{rest}".encode(), value, revision)
        except UnreadableError as error:
            hidden[rest] = UnreadableValue(value, revision, error)

    @staticmethod
    def _fill(cache: WatchCache, entries: dict[str, Entry], revision: int, hidden: dict[str, UnreadableValue]) -> None:
        cache.load(entries, revision, hidden)
        if hidden:
            example = next(iter(hidden.values())).fault
            log.error("%d objects of %s cannot be read, for example: %s", len(hidden), cache.place, example)

    def _retry_unreadable(self) -> None:
        """Retry the unreadable values after the encryption keys changed."""
        for cache in self._caches.values():
            readable: dict[str, Entry] = {}
            for rest, (value, revision, _) in cache.unreadable.items():
                self._decode_into(cache.place, rest, value, revision, readable, {})
            if readable:
                log.info("%d objects of %s can be read again", len(readable), cache.place)
                cache.reveal(readable, self.revision)

    def _locate(self, path: str) -> tuple[WatchCache | None, str]:
        first, _, rest = path.partition("/")
        cache = self._caches.get(first)
        if cache is not None:
            return cache, rest
        second, _, rest = rest.partition("/")
        return self._caches.get(f"{first}/{second}"), rest

    def _advance(self, revision: int) -> None:
        self.revision = revision
        waiting = self._waiting
        while waiting and waiting[0][0] <= revision:
            future = heapq.heappop(waiting)[2]
            if not future.done():
                future.set_result(None)

    async def _send_bookmarks(self) -> None:
        while True:
            await asyncio.sleep(_BOOKMARK_SECONDS)
            for deliver in tuple(self._bookmarks.values()):
                deliver(self.revision)
