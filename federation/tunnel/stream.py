"""One stream of a tunnel: relays bytes between a local socket and the stream's frames."""

import asyncio
import contextlib
import socket
from collections import deque
from collections.abc import Awaitable, Callable

from cluster.net.streams import ending_with
from federation.tunnel.frames import CHUNK, CREDIT, DATA, END, WINDOW, Frame, FrameError

Send = Callable[[Frame], Awaitable[None]]


class Stream:
    """Call `run` in a task and pass it each frame with `take`. It never buffers more than the window."""

    def __init__(self, number: int, send: Send) -> None:
        self._number = number
        self._send = send
        self._credit = WINDOW
        self._may_send = asyncio.Event()
        self._may_send.set()
        self._inbox: deque[bytes] = deque()
        self._waiting = 0
        self._ended = False
        self._readable = asyncio.Event()

    def take(self, frame: Frame) -> None:
        """Handle an incoming frame. Raises FrameError if the peer exceeds its credit."""
        if frame.kind == CREDIT:
            self._credit += frame.credit
            if self._credit > WINDOW:
                raise FrameError(f"stream {self._number} grants credit for data that was never sent")
            if self._credit:
                self._may_send.set()
            return
        if self._ended:
            raise FrameError(f"stream {self._number} sent a frame after END")
        if frame.kind == END:
            self._ended = True
        else:
            self._waiting += len(frame.data)
            if self._waiting > WINDOW:
                raise FrameError(f"stream {self._number} exceeded its window")
            self._inbox.append(frame.data)
        self._readable.set()

    async def run(self, local: socket.socket, *, is_client: bool) -> None:
        """
        Relay until both directions are closed. Raises OSError, and closes `local`, if the local side fails.

        With `is_client`, the stream ends soon after `local` is closed, even if the other end reads nothing.
        """
        reader, writer = await asyncio.open_connection(sock=local, limit=CHUNK)
        inward = asyncio.create_task(self._copy_from_tunnel(writer), name=f"tunnel stream {self._number} inward")
        outward = asyncio.create_task(self._copy_to_tunnel(reader), name=f"tunnel stream {self._number} outward")
        try:
            async with ending_with(writer.transport, grace=True) if is_client else contextlib.nullcontext():
                await asyncio.gather(inward, outward)
            writer.close()
            await writer.wait_closed()  # flush buffered data
        finally:
            for task in (inward, outward):
                task.cancel()
            writer.transport.abort()  # first, because a tunnel that closes after a reset cancels this again
            await asyncio.gather(inward, outward, return_exceptions=True)

    async def _copy_to_tunnel(self, reader: asyncio.StreamReader) -> None:
        while chunk := await reader.read(CHUNK):
            while chunk:
                await self._may_send.wait()
                part, chunk = chunk[: self._credit], chunk[self._credit :]
                self._credit -= len(part)
                if not self._credit:
                    self._may_send.clear()
                await self._send(Frame(DATA, self._number, part))
        await self._send(Frame(END, self._number))

    async def _copy_from_tunnel(self, writer: asyncio.StreamWriter) -> None:
        while True:
            while self._inbox:
                data = self._inbox.popleft()
                writer.write(data)
                await writer.drain()
                self._waiting -= len(data)
                await self._send(Frame(CREDIT, self._number, credit=len(data)))
            if self._ended:
                break
            self._readable.clear()
            await self._readable.wait()
        if writer.can_write_eof():
            writer.write_eof()
