"""
A client connection: aiohttp's request handler, with a fast path for simple reads and writes in front of it.

The fast path inspects a request only if aiohttp's parser is between requests and its handler is idle. It then either
writes the complete response or passes the bytes to aiohttp unchanged. Large responses are written in chunks with
backpressure, so a slow client does not cause a list to be copied into a buffer.

The connection also enforces time and size limits on incomplete request headers.
"""

import asyncio
import http
import logging
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from aiohttp import web
from aiohttp.http_exceptions import LineTooLong
from aiohttp.web_protocol import RequestHandler

from cluster.apiserver import responses
from cluster.apiserver.encoding import compression
from cluster.apiserver.fast_path.heads import Boundary, split, split_write, without_repeated_headers
from cluster.apiserver.fast_path.reads import FastReads, ReadRequest
from cluster.apiserver.fast_path.response_heads import CHUNK_SIZE, ResponseHead, chunks
from cluster.apiserver.fast_path.writes import BODY_LIMIT, FastWrites, WriteRequest
from cluster.apiserver.limits import library_caches
from cluster.apiserver.limits.share import WHOLE, Share
from cluster.apiserver.limits.unauthenticated import UnauthenticatedConnections
from cluster.apiserver.requests import ANONYMOUS, UserInfo
from cluster.net.streams import reset_when_gone

log = logging.getLogger(__name__)

HEAD_SECONDS = 10.0
"""The timeout for receiving the request headers, and for the first request on a new connection."""
HEAD_LIMIT = 1 << 20
"""The maximum header size in bytes, as upstream. Tokens, selectors and group lists can be long."""
SEND_TIMEOUT_SECONDS = 60.0
"""The time after which a client that does not read its pending response is disconnected."""
BODY_SECONDS = 1.0
"""How long the fast path waits for more of a body before it falls back to the handler, which waits longer."""
PIPELINE_BUFFER_LIMIT = 64 << 10
"""The number of bytes of pipelined requests that are buffered while a request is served."""


_head = ResponseHead()


class Connection(RequestHandler):
    """One client connection, created by `Listener`."""

    def __init__(
        self,
        manager: web.Server,
        reads: FastReads | None,
        writes: FastWrites | None,
        unauthenticated: UnauthenticatedConnections,
        **options: Any,
    ) -> None:
        super().__init__(manager, **options)
        self._unauthenticated: UnauthenticatedConnections | None = unauthenticated
        """The budget that this connection counts against until a request authenticates."""
        self._reads = reads
        self._writes = writes
        self._peer: bytes | None = None
        self._address = ""
        self._boundary = Boundary()
        self._read: ReadRequest | None = None
        """The read that the fast path is serving."""
        self._compressing: asyncio.Task[None] | None = None
        self._write: WriteRequest | None = None
        """The write that the fast path is serving. Its body is incomplete until `_write_task` is set."""
        self._write_task: asyncio.Task[None] | None = None
        self._body_timer: asyncio.TimerHandle | None = None
        self._request = b""
        self._unwritten: deque[memoryview] = deque()
        self._held: list[bytes] = []
        self._closing = False
        self._head_bytes = 0
        """The number of bytes received of an incomplete request head."""
        self._head_timer: asyncio.TimerHandle | None = None
        self._send_timer: asyncio.TimerHandle | None = None
        self._request_done: asyncio.Future[None] | None = None
        self._end_drain_delay: Callable[[], None] | None = None

    # Transport callbacks.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        tls = transport.get_extra_info("ssl_object")
        self._peer = (tls.getpeercert(True) or None) if tls is not None else None
        self._address = (transport.get_extra_info("peername") or ("",))[0]
        self._head_timer = self._loop.call_later(HEAD_SECONDS, self._on_head_timeout)
        if self._peer is not None:
            self._unauthenticated = None  # the handshake has verified the client certificate
        elif self._unauthenticated is not None:
            self._unauthenticated.add(self, self._address)

    def connection_lost(self, exc: BaseException | None) -> None:
        if self._unauthenticated is not None:
            self._unauthenticated.remove(self)
        if self._end_drain_delay is not None:
            self._end_drain_delay()
        self._stop_head_timer()
        self._held.clear()
        self._unwritten.clear()
        if self._read is not None:
            if self._compressing is not None:
                self._compressing.cancel()
            self._read.close()
            self._read.audit(None)
            self._end()
        elif self._write is not None:
            if self._write_task is not None:
                self._write_task.cancel()
            self._end()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        if self._read is not None or self._write_task is not None:
            self._hold(data)
            return
        if self._write is not None:
            self._receive_body(self._write, self._request + data)
            return
        waiter, reads, writes = self._waiter, self._reads, self._writes
        if (
            reads is not None
            and writes is not None
            and waiter is not None
            and not waiter.done()
            and self._boundary.reached
            and not (self._messages or self._upgraded or self._close or self._force_close or self._buffer_paused)
        ):
            if (head := split(data)) is not None:
                read = reads.open(head[0], head[1], self._peer, self._address, time.perf_counter())
                if read is not None:
                    self._begin(read, reads, data)
                    return
            elif (write_head := split_write(data, BODY_LIMIT)) is not None:
                write = writes.open(write_head, self._peer, self._address, time.perf_counter())
                if write is not None:
                    self._stop_head_timer()
                    if self._unauthenticated is not None:
                        self.authenticated(write.user)
                    self._write = write
                    self._receive_body(write, data)
                    return
        self._feed_parser(data)

    def _pause_reading_for_buffer(self) -> None:
        """The client has sent too much behind a request that may be a watch."""
        super()._pause_reading_for_buffer()
        reset_when_gone(self.transport, lambda: self._buffer_paused)

    def resume_writing(self) -> None:
        super().resume_writing()
        if self._unwritten:
            self._write_chunks()

    # Server callbacks.

    def authenticated(self, user: UserInfo) -> None:
        """Record the user of a request on this connection."""
        if self._unauthenticated is not None and user.name != ANONYMOUS.name:
            self._unauthenticated.remove(self)
            self._unauthenticated = None

    def close(self) -> None:
        """Stop accepting requests, but finish the current one."""
        if self._write is not None and self._write_task is None and self._writes is not None:
            self._end_drain_delay = self._writes.in_flight.delay_drain()  # the handler takes a slot only later
            self._fall_back()
        if self._read is not None or self._write is not None:
            self._closing = True
        elif not self._handler_is_busy():
            self.force_close()  # aiohttp's close() leaves the socket open, and ignores the requests that arrive on it
        # Otherwise aiohttp's close() would drop the rest of the body. The response will have `Connection: close`.

    async def shutdown(self, timeout: float | None = 15.0) -> None:  # noqa: ASYNC109 - aiohttp's signature
        if self._read is not None or self._write is not None:
            self._request_done = self._loop.create_future()
            await asyncio.wait([self._request_done], timeout=timeout)
        await super().shutdown(timeout)

    # The fast path.

    def _begin(self, read: ReadRequest, reads: FastReads, data: bytes) -> None:
        self._stop_head_timer()
        if self._unauthenticated is not None:
            self.authenticated(read.user)
        self._read = read
        self._request = data
        self._next_keepalive_close_time = self._loop.time() + self._keepalive_timeout
        if read.cached_route.consistent:
            reads.cache.when_current(lambda current: self._serve_consistent_read(read, current=current))
        else:
            self._serve_read(read)

    def _serve_consistent_read(self, read: ReadRequest, *, current: bool) -> None:
        """Serve a consistent read once the cache has caught up, or fall back to the handler if that timed out."""
        if self._read is not read:
            return  # the client disconnected
        if current:
            self._serve_read(read)
        else:
            self._fall_back()

    def _serve_read(self, read: ReadRequest) -> None:
        try:
            parts = read.body_parts()
        except Exception:
            # The handler sends the error response; only the traceback is logged here.
            log.exception("a fast path read failed")
            parts = None
        if parts is None or self.transport is None:
            self._fall_back()
        elif not read.accepts_gzip or sum(map(len, parts)) <= compression.THRESHOLD:
            self._finish_read(read, parts)
        elif (ready := compression.compressed_now(parts)) is not None:
            self._finish_read(read, ready, compression.HEADER_LINES)
        else:
            self._compressing = self._loop.create_task(self._compress_read(read, parts))

    async def _compress_read(self, read: ReadRequest, parts: tuple[bytes, ...]) -> None:
        """The read keeps its slot meanwhile, which bounds the number of bodies that wait for a thread."""
        try:
            compressed = await compression.compressed(parts, self._address)
        except Exception:
            log.exception("cannot compress a response")
            self._fall_back()
        else:
            self._finish_read(read, compressed, compression.HEADER_LINES)

    def _finish_read(self, read: ReadRequest, parts: tuple[bytes, ...], encoding: bytes = b"") -> None:
        read.close()
        headers = read.response_headers() + encoding
        read.cached_route.ended(time.perf_counter() - read.began)
        logged = read.audit(200)
        if logged is None:
            self._send_read_response(read, headers, parts)
        else:
            logged.add_done_callback(lambda _: self._send_read_response(read, headers, parts))

    def _send_read_response(self, read: ReadRequest, headers: bytes, parts: tuple[bytes, ...]) -> None:
        transport = self.transport
        if self._read is not read or transport is None:
            return  # the client disconnected
        length = sum(map(len, parts))
        head = _head.of(length, headers)
        if length <= CHUNK_SIZE:
            transport.write(b"".join((head, *parts)))
            self._end()
        else:
            self._unwritten.append(memoryview(head))
            self._unwritten.extend(chunks(parts))
            self._write_chunks()

    def _receive_body(self, write: WriteRequest, data: bytes) -> None:
        """Accumulate the request, and start the write once its body is complete."""
        self._request = data
        if self._body_timer is not None:
            self._body_timer.cancel()
            self._body_timer = None
        writes = self._writes
        if len(data) < write.size:
            self._body_timer = self._loop.call_later(BODY_SECONDS, self._fall_back)
            return
        if len(data) == write.size and writes is not None:
            self._next_keepalive_close_time = self._loop.time() + self._keepalive_timeout
            self._write_task = writes.start(write, data, self._send_write_response)
        if self._write_task is None:
            self._fall_back()  # pipelined requests, no certain permission, or no free slot

    def _send_write_response(self, response: web.Response) -> None:
        write = self._write
        if (
            write is not None
            and write.head.accepts_gzip
            and len(responses.whole_body(response)) > compression.THRESHOLD
        ):
            self._write_task = self._loop.create_task(self._compress_write_response(response))
        else:
            self._send_encoded_write_response(response)

    async def _compress_write_response(self, response: web.Response) -> None:
        try:
            await compression.compress(response, self._address)
        except Exception:
            log.exception("cannot compress a response")
        self._send_encoded_write_response(response)

    def _send_encoded_write_response(self, response: web.Response) -> None:
        transport, writes = self.transport, self._writes
        if transport is None or writes is None:
            return
        body = responses.whole_body(response)
        last = writes.in_flight.draining
        if last and (write := self._write) is not None:
            last = writes.in_flight.closes_after(write.cached_route.route.resource, write.name)
        head = _head.of_response(response, len(body), last=last)
        self._closing = self._closing or last
        if len(body) <= CHUNK_SIZE:
            transport.write(head + body)
            self._end()
        else:
            self._unwritten.append(memoryview(head))
            self._unwritten.extend(chunks((body,)))
            self._write_chunks()

    def _write_chunks(self) -> None:
        """Write chunks until the transport pauses. `resume_writing` continues."""
        unwritten, transport = self._unwritten, self.transport
        self._stop_send_timer()
        while unwritten and not self._paused and transport is not None:
            transport.write(unwritten.popleft())
        if unwritten:
            self._send_timer = self._loop.call_later(SEND_TIMEOUT_SECONDS, self.abort)
        elif self._read is not None or self._write is not None:
            self._end()

    def _end(self) -> None:
        """Finish the request after its response was written or the client disconnected."""
        self._reset_request()
        if self._closing:
            super().close()
        elif self._held:
            held = self._take_held()
            if self.transport is not None:
                self.data_received(held)

    def _fall_back(self) -> None:
        request = self._request
        if self._read is not None:
            self._read.close()
        self._reset_request()
        held = self._take_held()
        if self.transport is not None:
            self._feed_parser(request)
            if held:
                self._feed_parser(held)
        if self._closing:
            super().close()

    def _reset_request(self) -> None:
        self._read, self._write, self._write_task, self._request = None, None, None, b""
        self._compressing = None
        if self._body_timer is not None:
            self._body_timer.cancel()
            self._body_timer = None
        self._stop_send_timer()
        if self._request_done is not None and not self._request_done.done():
            self._request_done.set_result(None)

    def _hold(self, data: bytes) -> None:
        self._held.append(data)
        if sum(map(len, self._held)) > PIPELINE_BUFFER_LIMIT:
            self._pause_transport_reading()

    def _take_held(self) -> bytes:
        if not self._held:
            return b""
        held = b"".join(self._held)
        self._held.clear()
        self._resume_transport_reading()
        return held

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[web.StreamResponse, bool]:
        """Send the handler's response, compressed and with a timeout if it is large."""
        await responses.compress(resp, request)
        if len(responses.whole_body(resp)) <= CHUNK_SIZE:
            return await super().finish_response(request, resp, start_time)
        try:
            async with asyncio.timeout(SEND_TIMEOUT_SECONDS):
                return await super().finish_response(request, resp, start_time)
        except TimeoutError:
            self.abort()
            return resp, True

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Reply to malformed HTTP with one line and without logging a traceback, because any client can send it."""
        if status != 400 or request.writer.output_size > 0:
            return super().handle_error(request, status, exc, message)
        if isinstance(exc, LineTooLong):
            status = 431
        log.debug("malformed HTTP request: %s", exc)
        text = f"{status} {http.HTTPStatus(status).phrase}"
        response = web.Response(status=status, text=text)
        response.force_close()
        return response

    def log_exception(self, *args: Any, **kw: Any) -> None:
        """Suppress the error that aiohttp logs if a client disconnects before its rejected body has been read."""
        if self.transport is not None or not isinstance(kw.get("exc_info"), RuntimeError):
            super().log_exception(*args, **kw)

    # Fallback to aiohttp.

    def _feed_parser(self, data: bytes) -> None:
        before = self._request_count
        if self._boundary.reached:
            data = without_repeated_headers(data)
        self._boundary.passed(data)
        super().data_received(data)
        if self._request_count != before:
            library_caches.forget_if_long(message for message, _ in self._messages)
        complete = self._request_count != before or self._handler_is_busy()
        self._head_bytes = 0 if complete else self._head_bytes + len(data)
        if complete:
            self._stop_head_timer()
        elif self._head_bytes > HEAD_LIMIT and not self._upgraded:
            self.force_close()  # aiohttp limits each line, but not their total size
        elif data and self._head_timer is None and not self._upgraded:
            self._head_timer = self._loop.call_later(HEAD_SECONDS, self._on_head_timeout)
        if self._unauthenticated is not None:
            self._unauthenticated.buffered(self, self._head_bytes)

    def _handler_is_busy(self) -> bool:
        """Return whether a request is in progress, in which case the request timeout applies instead."""
        return self._request_in_progress or bool(self._messages) or self._payload_parser is not None

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()

    def _stop_send_timer(self) -> None:
        if self._send_timer is not None:
            self._send_timer.cancel()
            self._send_timer = None

    def _stop_head_timer(self) -> None:
        if self._head_timer is not None:
            self._head_timer.cancel()
            self._head_timer = None

    def _on_head_timeout(self) -> None:
        self._head_timer = None
        if self._read is None and self._write is None and not self._handler_is_busy():
            self.force_close()


class Listener(web.Server):
    """Creates a Connection for each client."""

    def __init__(
        self, handler: Any, reads: FastReads | None, writes: FastWrites | None, share: Share = WHOLE, **options: Any
    ) -> None:
        """If `reads` and `writes` are None, every request goes to the handler."""
        super().__init__(handler, **options)
        self._reads = reads
        self._writes = writes
        self._unauthenticated = UnauthenticatedConnections(share)

    def __call__(self) -> RequestHandler:
        return Connection(self, self._reads, self._writes, self._unauthenticated, loop=self._loop, **self._kwargs)
