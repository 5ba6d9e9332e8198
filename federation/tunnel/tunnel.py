"""
Multiplexes connections over one WebSocket that the member keeps open. Both ends use this code.

federation.apiserver.tunnels dials, and federation.agent.tunnel_client accepts.
"""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from typing import Protocol

import aiohttp

from federation.tunnel.frames import OPEN, RESET, STREAMS, Frame, FrameError, decode, encode
from federation.tunnel.stream import Stream

HEARTBEAT = 6.0
"""Seconds between pings at both ends. The tunnel closes if no pong arrives within half that time."""
Accept = Callable[[socket.socket], Awaitable[None]]


class WebSocket(Protocol):
    """The part of aiohttp's client and server WebSockets that the tunnel uses."""

    async def receive(self) -> aiohttp.WSMessage: ...

    async def send_bytes(self, data: bytes, compress: int | None = None) -> None: ...


class Tunnel:
    """One end of a tunnel. `accept` handles connections that the peer dials; without it they are rejected."""

    def __init__(self, websocket: WebSocket, accept: Accept | None = None) -> None:
        self._websocket = websocket
        self._accept = accept
        self._streams: dict[int, Stream] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._accepting: set[asyncio.Task[bool]] = set()
        self._last = 0
        """Number of the newest stream."""
        self._closed = False

    @property
    def streams(self) -> int:
        """The number of open streams."""
        return len(self._streams)

    async def run(self) -> None:
        """Run until the peer disconnects, then close all streams. Raises FrameError on a protocol violation."""
        try:
            while True:
                message = await self._websocket.receive()
                if message.type is aiohttp.WSMsgType.BINARY:
                    self._take(decode(message.data))
                elif message.type is aiohttp.WSMsgType.TEXT:
                    raise FrameError("text messages are not allowed in a tunnel")
                else:
                    return
        finally:
            self._closed = True
            left = [*self._tasks.values(), *self._accepting]
            for task in left:
                task.cancel()
            await asyncio.gather(*left, return_exceptions=True)

    async def dial(self) -> socket.socket:
        """Open a connection to the peer. Raises ConnectionError if the tunnel is closed or full."""
        if self._closed:
            raise ConnectionResetError("the tunnel is closed")
        if len(self._streams) >= STREAMS:
            raise ConnectionRefusedError(f"the tunnel already has {STREAMS} connections")
        return self._start_stream(self._last + 1, open_first=True)

    def _take(self, frame: Frame) -> None:
        stream = self._streams.get(frame.stream)
        if frame.kind == OPEN:
            self._on_stream_opened(frame.stream)
        elif frame.kind == RESET:
            if (task := self._tasks.get(frame.stream)) is not None:
                task.cancel()
        elif stream is not None:
            stream.take(frame)
        elif frame.stream > self._last:
            raise FrameError(f"stream {frame.stream} was never opened")
        # Otherwise the frame was in flight when the stream closed locally.

    def _on_stream_opened(self, number: int) -> None:
        if self._accept is None or number <= self._last:
            raise FrameError(f"stream {number} cannot be opened")
        if len(self._streams) >= STREAMS:
            raise FrameError(f"more than {STREAMS} concurrent streams")
        remote = self._start_stream(number, open_first=False)
        accepting = asyncio.create_task(self._try_accept(self._accept, remote), name=f"accept stream {number}")
        self._accepting.add(accepting)

        def handed_on(task: "asyncio.Task[bool]") -> None:
            self._accepting.discard(task)
            if task.cancelled() or not task.result():
                remote.close()  # the stream sees EOF

        accepting.add_done_callback(handed_on)

    async def _try_accept(self, accept: Accept, remote: socket.socket) -> bool:
        with contextlib.suppress(OSError):
            await accept(remote)
            return True
        return False

    def _start_stream(self, number: int, *, open_first: bool) -> socket.socket:
        self._last = number
        local, remote = socket.socketpair()
        for sock in (local, remote):
            sock.setblocking(False)
        stream = self._streams[number] = Stream(number, self._send)
        task = asyncio.create_task(self._relay(stream, number, local, open_first=open_first), name=f"stream {number}")
        self._tasks[number] = task

        def ended(_: "asyncio.Task[None]") -> None:  # also runs if the task is cancelled before it starts
            self._streams.pop(number, None)
            self._tasks.pop(number, None)
            local.close()

        task.add_done_callback(ended)
        return remote

    async def _relay(self, stream: Stream, number: int, local: socket.socket, *, open_first: bool) -> None:
        completed = False
        try:
            with contextlib.suppress(OSError):  # the local peer disconnected; RESET notifies the other end
                if open_first:
                    await self._send(Frame(OPEN, number))
                await stream.run(local, is_client=open_first)
                completed = True
        finally:
            if not completed and not self._closed:
                await self._reset(number)

    async def _reset(self, number: int) -> None:
        with contextlib.suppress(ConnectionError):  # the tunnel, and therefore the stream, is already closed
            await self._send(Frame(RESET, number))

    async def _send(self, frame: Frame) -> None:
        await self._websocket.send_bytes(encode(frame))
