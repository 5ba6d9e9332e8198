"""
exec and attach: bridge the client's websocket to the runtime's SPDY streams.

Channels: 0 stdin, 1 stdout, 2 stderr, 3 the final Status, 4 terminal size. In v5, [255, n] half-closes channel n.
Clients older than v4 get only a failure's message instead of a Status. The base64 protocols send text: a channel digit
followed by the data.

Clients that use SPDY themselves (older kubectl, port-forward) are proxied byte for byte.
"""

import asyncio
import base64
import contextlib
from dataclasses import dataclass
from typing import Any

import aiohttp
import orjson
from aiohttp import web

from cluster.kubelet.server.spdy import SpdyClient, read_frame, upgrade
from cluster.kubelet.server.spdy_status import CUT_OFF, StatusGuard
from cluster.net.streams import GRACE_SECONDS, ClientGone, close_soon

PROTOCOLS = (
    "v5.channel.k8s.io",
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "channel.k8s.io",
    "base64.channel.k8s.io",
)
PORT_FORWARD_TUNNEL = "SPDY/3.1+portforward.k8s.io"
PORT_FORWARD = "portforward.k8s.io"
STDIN, STDOUT, STDERR, ERROR, RESIZE, CLOSE = 0, 1, 2, 3, 4, 255
HALF_CLOSE_PROTOCOL = "v5.channel.k8s.io"
MAX_MESSAGE = 32 << 20
"""The largest WebSocket message in bytes, as upstream."""
_UNSENT_LIMIT = 256 << 10
"""Above this many bytes that the runtime has not taken, reading from a SPDY client is paused."""


@dataclass(frozen=True, slots=True)
class StreamOptions:
    stdin: bool
    stdout: bool
    stderr: bool
    tty: bool


async def bridge_websocket(request: web.BaseRequest, url: str, options: StreamOptions) -> web.StreamResponse:
    """Serve one exec or attach. Raises StreamingError, OSError before the upgrade."""
    runtime = await SpdyClient.connect(url, "v4.channel.k8s.io")
    try:
        wanted = [
            (ERROR, "error", True),
            (STDIN, "stdin", options.stdin),
            (STDOUT, "stdout", options.stdout),
            (STDERR, "stderr", options.stderr and not options.tty),
            (RESIZE, "resize", options.tty),
        ]
        streams = {
            channel: await runtime.open({"streamtype": kind}) for channel, kind, is_wanted in wanted if is_wanted
        }
        # The client's close frame gets its reply only once the command has its input.
        socket = web.WebSocketResponse(protocols=PROTOCOLS, max_msg_size=MAX_MESSAGE, compress=False, autoclose=False)
        await socket.prepare(request)
        # An empty message on the first writable channel tells the client that it is connected.
        await send_on(socket, STDOUT if options.stdout else STDERR if STDERR in streams else ERROR, b"")
        sending = asyncio.create_task(_to_runtime(socket, runtime, streams))
        receiving = asyncio.create_task(_to_client(socket, runtime, streams))
        try:
            await asyncio.wait({sending, receiving}, return_when=asyncio.FIRST_COMPLETED)
            if not (receiving.done() or options.tty or sending.exception()) and sending.result():
                # Before v5, a client can end its input only by disconnecting. The runtime would drop what is unread.
                await asyncio.wait({receiving}, timeout=GRACE_SECONDS)
        finally:
            for task in (sending, receiving):
                task.cancel()
            await asyncio.gather(sending, receiving, return_exceptions=True)
        with contextlib.suppress(ConnectionError):
            await socket.close()
        return socket
    finally:
        await runtime.close()


async def _to_runtime(socket: web.WebSocketResponse, runtime: SpdyClient, streams: dict[int, int]) -> bool:
    """Forward client messages until the client disconnects, which ends its input. Return whether there was any."""
    unclosed, has_input = dict(streams), False
    async for message in socket:
        if message.type not in (aiohttp.WSMsgType.BINARY, aiohttp.WSMsgType.TEXT) or not message.data:
            continue
        channel, payload = received(socket, message.data)
        if channel == CLOSE and payload and socket.ws_protocol == HALF_CLOSE_PROTOCOL:
            if payload[0] in unclosed:
                await runtime.send(unclosed.pop(payload[0]), b"", last=True)
        elif channel in (STDIN, RESIZE) and channel in unclosed and payload:
            has_input = has_input or channel == STDIN
            await runtime.send(streams[channel], payload)
    if has_input and STDIN in unclosed:
        await runtime.send(streams[STDIN], b"", last=True)
    return has_input


async def _to_client(socket: web.WebSocketResponse, runtime: SpdyClient, streams: dict[int, int]) -> None:
    """Forward output, then the Status on channel 3, which the runtime sends last."""
    channels = {stream: channel for channel, stream in streams.items()}
    verdict = b""
    async for frame in runtime.receive():
        channel = channels.get(frame.stream)
        if channel == ERROR:
            verdict += frame.payload
            if frame.last:
                break
        elif channel in (STDOUT, STDERR) and frame.payload:
            with contextlib.suppress(ConnectionError):  # the command may still be reading the client's input
                await send_on(socket, channel, frame.payload)
    verdict = verdict or CUT_OFF
    if not (socket.ws_protocol or "").startswith("v"):
        verdict = failure_text(verdict)
        if not verdict:
            return
    await send_on(socket, ERROR, verdict)


def failure_text(status: bytes) -> bytes:
    """Return the error message of a Status object, or nothing for a success."""
    reported = orjson.loads(status)
    return b"" if reported.get("status") == "Success" else str(reported.get("message") or "").encode()


def _is_base64(socket: web.WebSocketResponse) -> bool:
    return "base64" in (socket.ws_protocol or "")


def received(socket: web.WebSocketResponse, content: str | bytes) -> tuple[int, bytes]:
    """Channel and payload of a message."""
    # The Python client sends strings in text frames. Upstream treats both frame types alike.
    data = content.encode() if isinstance(content, str) else content
    if _is_base64(socket):
        return data[0] - ord("0"), base64.b64decode(data[1:])
    return data[0], data[1:]


async def send_on(socket: web.WebSocketResponse, channel: int, payload: bytes) -> None:
    if _is_base64(socket):
        await socket.send_str(f"{channel}{base64.b64encode(payload).decode()}")
    else:
        await socket.send_bytes(bytes([channel]) + payload)


async def tunnel_websocket(request: web.BaseRequest, url: str) -> web.StreamResponse:
    """port-forward in a websocket: SPDY bytes inside binary messages, for the runtime's SPDY server."""
    reader, writer, _ = await upgrade(url, PORT_FORWARD)
    try:
        socket = web.WebSocketResponse(protocols=(PORT_FORWARD_TUNNEL,), max_msg_size=MAX_MESSAGE, compress=False)
        await socket.prepare(request)

        async def inward() -> None:
            async for message in socket:
                if message.type is aiohttp.WSMsgType.BINARY:
                    writer.write(message.data)
                    await writer.drain()

        async def outward() -> None:
            while data := await reader.read(64 * 1024):
                await socket.send_bytes(data)

        await _until_first(inward(), outward())
        with contextlib.suppress(ConnectionError):
            await socket.close()
        return socket
    finally:
        close_soon(writer)


class _RawParser:
    """Replaces aiohttp's HTTP parser after the upgrade, and passes raw bytes to the runtime."""

    def __init__(self, client: asyncio.Transport, runtime: asyncio.StreamWriter, guard: StatusGuard | None) -> None:
        self._client, self._runtime, self._guard = client, runtime, guard
        self._changed = asyncio.Event()
        self._has_ended = False

    def feed_data(self, data: bytes) -> tuple[bool, bytes]:
        if self._guard is not None:
            self._guard.from_client(data)
        if not self._runtime.is_closing():
            self._runtime.write(data)
            if self._runtime.transport.get_write_buffer_size() > _UNSENT_LIMIT:
                self._client.pause_reading()
                self._changed.set()
        return False, b""

    def feed_eof(self) -> None:
        self._has_ended = True
        self._changed.set()

    async def run(self) -> None:
        """Resume reading whenever the runtime has caught up, until the client disconnects."""
        while not self._has_ended:
            await self._changed.wait()
            self._changed.clear()
            with contextlib.suppress(ConnectionError):  # the runtime's last frames must still reach the client
                await self._runtime.drain()
            if not self._client.is_closing():
                self._client.resume_reading()


async def pass_through_spdy(request: web.BaseRequest, url: str) -> web.StreamResponse:
    """Proxy a SPDY/3.1 client to the runtime's streaming server byte for byte."""
    offered = ",".join(p.strip() for p in request.headers.getall("X-Stream-Protocol-Version", [])).replace(" ", "")
    # containerd supports up to v4. A client that offers newer versions accepts the one chosen.
    reader, writer, chosen = await upgrade(url, offered)
    transport = request.transport
    if transport is None:
        writer.close()
        raise ClientGone("the client disconnected before the upgrade")
    guard = StatusGuard(chosen) if chosen != PORT_FORWARD else None
    parser = _RawParser(transport, writer, guard)
    protocol: Any = request.protocol
    protocol.set_parser(parser)
    response = ["HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: SPDY/3.1"]
    if chosen:
        response.append(f"X-Stream-Protocol-Version: {chosen}")
    transport.write("\r\n".join([*response, "", ""]).encode())

    async def send(data: bytes) -> None:
        if transport.is_closing():
            raise ClientGone("the client disconnected")
        transport.write(data)
        await protocol._drain_helper()

    async def outward() -> None:
        if guard is None:
            while data := await reader.read(64 * 1024):
                await send(data)
            return
        while frame := await read_frame(reader):
            await send(guard.before(frame) + frame)
        await send(guard.at_end())

    try:
        await _until_first(parser.run(), outward())
    finally:
        close_soon(writer)
        protocol.force_close()
        transport.close()
    return web.Response(status=101)


async def _until_first(*jobs: Any) -> None:
    tasks = [asyncio.create_task(job) for job in jobs]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
