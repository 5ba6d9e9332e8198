"""
WATCH: writes changes directly to the connection as pre-encoded chunks.

Each event is encoded once for all watchers that use the same format. A task and a queue per watcher would cost more
than the write, so `deliver` runs inside the cache update and only appends to the socket buffer. A client whose buffer
exceeds a limit is disconnected and must start a new watch.
"""

import asyncio
import random
from collections.abc import Callable
from functools import partial

import orjson
from aiohttp import HttpVersion11, web

from cluster.api import protobuf_encoding
from cluster.apiserver.limits.share import WHOLE, Share
from cluster.apiserver.limits.watch_budgets import WatchBudget, WatchBudgets
from cluster.apiserver.negotiation import OBJECT, TABLE, View
from cluster.apiserver.reads import representations
from cluster.apiserver.reads.list import Lister
from cluster.apiserver.reads.list_options import NOT_OLDER_THAN, ListOptions
from cluster.apiserver.reads.selection import Matches, candidates, everything, subscribe
from cluster.apiserver.reads.watch_batches import WatchBatcher
from cluster.apiserver.reads.watch_sinks import EventSink, ReframingSink, unframed
from cluster.apiserver.registry.kinds import Kind
from cluster.apiserver.requests import UserInfo
from cluster.machinery.decode import PROTOBUF
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Gone
from cluster.store.cacher import Cacher
from cluster.store.encoding import Entry
from cluster.store.watch_cache import ADDED, DELETED, MODIFIED, Change, TooOldError

BUFFER_LIMIT = 4 << 20
"""The maximum number of unsent bytes per watcher."""
MIN_SECONDS, MAX_SECONDS = 1800, 3600
"""A watch times out at a random point in this range, which rebalances watchers across servers."""
STALLED_SECONDS = 60.0
"""The time after which a client that does not read its initial events is disconnected."""
ENDING_BATCH, ENDING_PAUSE = 100, 0.1
"""At shutdown, the number of watches that end together, and the seconds between such batches."""
_BATCH, _BATCH_BYTES = 200, 256 << 10
_UNREPORTED_BYTES = 16 << 10
"""Buffers up to this size are normal and do not count against the tenant's budget."""


def frame(kind: bytes, obj: bytes) -> bytes:
    """Encode an event as an HTTP chunk."""
    line = b'{"type":"%s","object":%s}\n' % (kind, obj)
    return b"%x\r\n%s\r\n" % (len(line), line)


def protobuf_frame(kind: bytes, obj: bytes) -> bytes:
    event = protobuf_encoding.watch_event(kind, obj)
    return b"%x\r\n%s\r\n" % (len(event), event)


class WatchStream:
    """One watch connection. The cache calls its delivery methods synchronously and in order."""

    def __init__(
        self, kind: Kind, namespace: str, matches: Matches, view: View, include: str, transport: EventSink
    ) -> None:
        self._kind = kind
        self._namespace = namespace
        self._matches = matches
        self._view = view
        self._include = include
        self._transport = transport
        self._form = None if view.shape == OBJECT and not view.protobuf else (view, include)
        self._frame = protobuf_frame if view.protobuf else frame
        self._headers_sent = False
        self._pending: list[Change] | None = []
        """Changes that arrived while the initial events were being written."""
        self.from_revision = 0
        self.done = asyncio.Event()
        self.batcher: WatchBatcher | None = None
        """Batches the events. If None, each event is written immediately."""
        self.budget: WatchBudget | None = None
        self.out: list[bytes] = []
        """The events of the current batch that have not been written yet."""

    def deliver(self, change: Change) -> None:
        entry = change.entry
        if self._namespace and entry.namespace != self._namespace:
            return
        if self._pending is not None:
            self._pending.append(change)
            return
        if change.revision <= self.from_revision:
            return
        kind = change.type
        if self._matches is not everything:
            now = kind != DELETED and self._matches(entry)
            before = change.old is not None and self._matches(change.old)
            if now:
                kind = MODIFIED if before else ADDED
            elif before:
                kind = DELETED
            else:
                return
        chunk = self._encode(change, kind, entry)
        if self.batcher is None:
            self.write(chunk)
            return
        self.out.append(chunk)
        if len(self.out) == 1:
            self.batcher.add(self)

    def _encode(self, change: Change, kind: str, entry: Entry) -> bytes:
        """Return the event's chunk, reusing the one cached on the change if another watcher has encoded it."""
        key = (kind, self._kind.resource.api_version, self._form)
        if self._view.shape == TABLE and not self._headers_sent:
            self._headers_sent = True
            return self._frame(kind.encode(), representations.one(self._kind, entry, self._view, self._include))
        encoded = change.frames.get(key)
        if encoded is None:
            shown = entry
            if kind == DELETED and change.type != DELETED and change.old is not None:
                # The object no longer matches: send its last matching state, at the new revision.
                shown = change.old.at_revision(change.revision)
            encoded = self._frame(
                kind.encode(), representations.one(self._kind, shown, self._view, self._include, headers=False)
            )
            change.frames[key] = encoded
            if self.batcher is not None:
                self.batcher.encoded(change)
        return encoded

    def _write(self, chunk: bytes) -> None:
        """Write a chunk after any batched events."""
        if self.out:
            chunk = b"".join((*self.out, chunk))
            self.out = []
        self.write(chunk)

    def flush(self) -> None:
        if self.out:
            self._write(b"")

    def write(self, chunk: bytes) -> None:
        """Write to the connection, and drop the client if it is too far behind. Also called by `WatchBatcher`."""
        transport = self._transport
        if transport.is_closing():
            self.done.set()
            return
        transport.write(chunk)
        unsent = transport.get_write_buffer_size()
        if unsent > BUFFER_LIMIT:
            transport.abort()
            self.done.set()
        elif unsent > _UNREPORTED_BYTES and self.budget is not None:
            self.budget.report(transport, unsent)

    def bookmark(self, revision: int) -> None:
        if self._pending is None:
            self._write(self._frame(b"BOOKMARK", representations.bookmark(self._kind, revision, self._view)))

    def end(self) -> None:
        self.done.set()

    async def leave(self) -> None:
        """Release resources when the watch ends."""

    async def write_state(self, entries: list[Entry]) -> None:
        """Write all existing objects as ADDED events, in batches and with backpressure."""
        chunks: list[bytes] = []
        size = 0
        for entry in entries:
            headers, self._headers_sent = not self._headers_sent, True
            shown = representations.one(self._kind, entry, self._view, self._include, headers=headers)
            chunks.append(self._frame(b"ADDED", shown))
            size += len(shown)
            if len(chunks) == _BATCH or size >= _BATCH_BYTES:
                self._write(b"".join(chunks))
                chunks, size = [], 0
                if not await self._wait_for_client():
                    return
        if chunks:
            self._write(b"".join(chunks))

    async def _wait_for_client(self) -> bool:
        """Let other requests run until the client has read enough. Return False if the connection is closed."""
        transport, loop = self._transport, asyncio.get_running_loop()
        deadline = loop.time() + STALLED_SECONDS
        await asyncio.sleep(0)
        while not transport.is_closing() and loop.time() < deadline:
            if transport.get_write_buffer_size() <= _BATCH_BYTES:
                return True
            await asyncio.sleep(0.01)
        transport.abort()
        self.done.set()
        return False

    def write_initial_end(self, revision: int) -> None:
        self._write(
            self._frame(b"BOOKMARK", representations.bookmark(self._kind, revision, self._view, initial_end=True))
        )

    def write_error(self, status: Object) -> None:
        self._write(self._frame(b"ERROR", orjson.dumps(status)))

    def prepend(self, missed: list[Change]) -> None:
        """Queue changes from before the subscription, to be delivered first."""
        self._pending = missed + (self._pending or [])

    def go_live(self) -> None:
        pending, self._pending = self._pending or [], None
        for change in pending:
            self.deliver(change)


def _deliver_unless(is_revoked: Callable[[], bool], stream: WatchStream, change: Change) -> None:
    """A deletion can end the permission itself, and shows nothing that the client has not seen."""
    if stream.done.is_set() or (change.type != DELETED and is_revoked()):
        stream.end()
    else:
        stream.deliver(change)


class Watcher:
    """Serves watches from the cache."""

    def __init__(
        self,
        cache: Cacher,
        lister: Lister,
        converting: "Callable[..., WatchStream] | None" = None,
        share: Share = WHOLE,
    ) -> None:
        """`converting` creates the streams for kinds that need webhook conversion."""
        self._cache = cache
        self._converting = converting or WatchStream
        self._lister = lister
        self._streams: set[WatchStream] = set()
        self._ending = False
        self._batcher = WatchBatcher()
        self._budgets = WatchBudgets(share)

    @property
    def watching(self) -> int:
        """The number of open watches."""
        return len(self._streams)

    async def end_all(self) -> None:
        """
        End all watches cleanly, including those that are starting. Clients reconnect to another server.

        That takes seconds in a large cluster, so other requests run between the batches.
        """
        self._ending = True
        for count, stream in enumerate(tuple(self._streams), start=1):
            stream.end()
            if count % ENDING_BATCH == 0:
                await asyncio.sleep(ENDING_PAUSE)

    async def serve(
        self,
        request: web.BaseRequest,
        user: UserInfo,
        kind: Kind,
        namespace: str,
        options: ListOptions,
        matches: Matches,
        view: View,
        include: str = "",
        is_revoked: Callable[[], bool] | None = None,
    ) -> web.StreamResponse:
        """Stream events until the watch times out, the client disconnects or the server stops."""
        with self._budgets.watching(user) as budget:
            return await self._stream(request, budget, kind, namespace, options, matches, view, include, is_revoked)

    async def _stream(
        self,
        request: web.BaseRequest,
        budget: WatchBudget,
        kind: Kind,
        namespace: str,
        options: ListOptions,
        matches: Matches,
        view: View,
        include: str,
        is_revoked: Callable[[], bool] | None,
    ) -> web.StreamResponse:
        state = options.send_initial_events is True or (
            options.send_initial_events is None and options.resource_version in ("", "0")
        )
        if options.resource_version == "" or options.match == NOT_OLDER_THAN:
            await self._lister.fresh(options.resource_version)
        if state:
            kind.cache.check_readable(namespace)
        response, transport = await _start_response(request, view)
        form: Callable[..., WatchStream] = self._converting if kind.converts else WatchStream
        stream = form(kind, namespace, matches, view, include, transport)
        stream.batcher, stream.budget = self._batcher, budget
        stops: list[Callable[[], None]] = []
        self._streams.add(stream)
        reading = _start_websocket_reader(response, stream.done)
        try:
            async with asyncio.timeout(options.timeout_seconds or random.uniform(MIN_SECONDS, MAX_SECONDS)):  # noqa: S311
                deliver = stream.deliver if is_revoked is None else partial(_deliver_unless, is_revoked, stream)
                stops.append(subscribe(kind.cache, matches, deliver, stream.end))
                await self._begin(stream, kind, namespace, options, matches, state=state)
                if options.allow_bookmarks:
                    stops.append(self._cache.subscribe_bookmarks(stream.bookmark))
                if not self._ending:
                    await stream.done.wait()
        except TimeoutError:
            long_enough = (options.timeout_seconds or MAX_SECONDS) > 10
            if options.allow_bookmarks and long_enough and not transport.is_closing():
                stream.bookmark(self._cache.revision)
        finally:
            self._streams.discard(stream)
            stream.budget = None
            budget.forget(transport)
            if reading is not None:
                reading.cancel()
            await stream.leave()
            for stop in stops:
                stop()
        stream.flush()
        if self._ending:
            response.force_close()  # otherwise the client would watch again on this connection and delay the shutdown
        if not transport.is_closing():
            await response.write_eof()
        return response

    async def _begin(
        self, stream: WatchStream, kind: Kind, namespace: str, options: ListOptions, matches: Matches, *, state: bool
    ) -> None:
        """Send the initial or missed events. Nothing is awaited between the subscription and the snapshot."""
        if state:
            revision = self._cache.revision
            selected = candidates(kind.cache, namespace, matches)
            entries = list(selected if matches is everything or kind.converts else filter(matches, selected))
            stream.from_revision = revision
            await stream.write_state(entries)
            if options.send_initial_events and options.allow_bookmarks:
                stream.write_initial_end(revision)
        elif options.resource_version not in ("", "0"):
            stream.from_revision = options.revision
            try:
                missed = kind.cache.changes_since(options.revision)
            except TooOldError as error:
                stream.write_error(Gone(str(error)).status)
                stream.end()
                return
            stream.prepend(missed)
        stream.go_live()


async def _start_response(request: web.BaseRequest, view: View) -> tuple[web.StreamResponse, EventSink]:
    """Send the response headers. Raises ConnectionResetError, or Forbidden for a cross-origin WebSocket."""
    if "Upgrade" in request.headers:
        from cluster.apiserver.reads import watch_websocket  # few clients watch over WebSocket

        if watch_websocket.is_requested(request):
            socket = await watch_websocket.accept(request)
            return socket, ReframingSink(_transport(request), partial(watch_websocket.reframed, binary=view.protobuf))
    media = f"{PROTOBUF};stream=watch" if view.protobuf else "application/json"
    response = web.StreamResponse(headers={"Content-Type": media, "Cache-Control": "no-cache, private"})
    writer = await response.prepare(request)
    transport = _transport(request)
    if writer is None:
        raise ConnectionResetError("the client disconnected before its watch started")
    writer.send_headers()
    if request.version < HttpVersion11:
        response.force_close()
        return response, ReframingSink(transport, unframed)
    return response, transport


def _transport(request: web.BaseRequest) -> asyncio.Transport:
    if request.transport is None:
        raise ConnectionResetError("the client disconnected before its watch started")
    return request.transport


def _start_websocket_reader(response: web.StreamResponse, gone: asyncio.Event) -> asyncio.Task[None] | None:
    """Start a task that waits for a WebSocket close frame. Other clients just close the connection."""
    if not isinstance(response, web.WebSocketResponse):
        return None
    from cluster.apiserver.reads import watch_websocket

    return asyncio.create_task(watch_websocket.read(response, gone), name="websocket of a watch")
