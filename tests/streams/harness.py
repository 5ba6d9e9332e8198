"""
Check one path that carries a stream with a slow reader, a fast writer and a client that disappears.

The client and the far end are raw sockets in this process. They reuse one block, so any growth is the product's.
"""

import asyncio
import contextlib
import gc
import os
import socket
import struct
import tracemalloc
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from cluster.process.stopping import task_location
from tests.waiting import until

FLOOD = 96 << 20
"""A writer stops after this many bytes. The kernel's buffers along a path hold much less."""
FLAT = 24 << 20
"""The most that the memory may grow."""
BLOCK = 32 << 10


class Peer(asyncio.Protocol):
    """One end of a connection. After the HTTP head, it reads only between `listen(True)` and `listen(False)`."""

    def __init__(self, on_head=None):
        self.sent = self.received = 0
        self.head, self.is_open = b"", False
        self._on_head, self._is_listening, self._is_paused, self._block = on_head, False, False, b""

    def connection_made(self, transport):
        self.transport, self.is_open = transport, True
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)

    def connection_lost(self, exc):
        self.is_open = False

    def data_received(self, data):
        self.received += len(data)
        if not self.head:
            self.head = data[:1000]
            if self._on_head:
                self._on_head(self)
        if not self._is_listening:
            self.transport.pause_reading()

    def listen(self, is_listening):
        self._is_listening = is_listening
        if is_listening and self.is_open:
            self.transport.resume_reading()

    def flood(self, block):
        self._block = block
        self._write()

    def _write(self):
        if self._block and self.sent < FLOOD and not (self._is_paused or self.transport.is_closing()):
            self.sent += len(self._block)
            self.transport.write(self._block)
            asyncio.get_running_loop().call_soon(self._write)

    def pause_writing(self):
        self._is_paused = True

    def resume_writing(self):
        self._is_paused = False
        asyncio.get_running_loop().call_soon(self._write)

    def vanish(self):
        if self.is_open:
            self.transport.get_extra_info("socket").setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
            )
            self.transport.abort()


class FarEnd:
    """A server that answers each request with `greeting`, and then only sends `flood`."""

    def __init__(self, greeting, flood=b""):
        self._greeting, self._flood, self.peers = greeting, flood, []

    def _greet(self, peer):
        peer.transport.write(self._greeting)
        peer.flood(self._flood)

    @contextlib.asynccontextmanager
    async def listening(self, tls=None):
        def accept():
            self.peers.append(peer := Peer(self._greet))
            return peer

        server = await asyncio.get_running_loop().create_server(accept, "127.0.0.1", 0, ssl=tls)
        self.port = server.sockets[0].getsockname()[1]
        try:
            yield self
        finally:
            server.close()
            for peer in self.peers:
                peer.vanish()
            await asyncio.sleep(0)


@dataclass
class Route:
    """A running path."""

    port: int
    request: bytes
    status: bytes
    """How the response begins."""
    input: bytes
    """A valid block from the client."""
    output: bytes = b""
    """A valid block from the far end."""
    far: FarEnd | None = None
    produce: Callable[[], Awaitable[None]] | None = None
    """Causes much output if there is no far end."""
    carries_input: bool = False
    drops_slow_readers: bool = False
    stores_output: bool = False
    """The source keeps the output in memory, so only the buffers of connections are measured."""
    is_endless: bool = False
    tls: object = None
    path: str = ""
    """A Unix socket instead of the port."""


def _files(route):
    return len(os.listdir("/proc/self/fd")) - sum(peer.is_open for peer in (route.far.peers if route.far else ()))


async def _stalled(*peers):
    before = None
    while before != (before := [(peer.sent, peer.received) for peer in peers]):  # noqa: ASYNC110
        await asyncio.sleep(0.3)


def _assert_flat(route):
    if route.stores_output:
        transports = asyncio.get_running_loop()._transports.values()
        held = sum(transport.get_write_buffer_size() for transport in transports)
    else:
        held = tracemalloc.get_traced_memory()[1]
    assert held < FLAT, f"{held >> 20} MiB are held"


async def _continues(reader, *peers):
    """More arrives than all buffers have held."""
    goal = reader.received + max(peer.sent for peer in peers) + (1 << 20)
    receive = reader.data_received

    def until_goal(data):
        reader.listen(reader.received < goal)
        receive(data)

    reader.data_received = until_goal
    reader.listen(True)
    await until(lambda: reader.received >= goal, "the stream to continue")
    await _stalled(reader, *peers)


async def slow_reader(route, client, far):
    if route.produce:
        await route.produce()
    else:
        far.flood(route.output)
    await _stalled(client, far)
    _assert_flat(route)
    if not route.drops_slow_readers:
        await _continues(client, far)
    client.vanish()


async def fast_writer(route, client, far):
    client.flood(route.input)
    await _stalled(client, far)
    _assert_flat(route)
    if route.carries_input:
        await _continues(far, client)
    client.vanish()


async def client_disappears(route, client, far):
    client.listen(not route.is_endless)
    await _stalled(client)
    client.transport.close()


BEHAVIORS = (slow_reader, fast_writer, client_disappears)


async def check(route, behavior, seconds=300):
    """Raises AssertionError if memory grows, or if a task or a file outlives the client."""
    loop = asyncio.get_running_loop()
    await asyncio.sleep(0.3)
    tasks, files = asyncio.all_tasks(), _files(route)
    gc.disable()  # it would close forgotten files
    connecting = (
        loop.create_unix_connection(Peer, route.path)
        if route.path
        else loop.create_connection(Peer, "127.0.0.1", route.port, ssl=route.tls)
    )
    _, client = await connecting
    try:
        client.transport.write(route.request)
        await until(lambda: client.head, "the response")
        assert client.head.startswith(route.status), client.head
        if not route.stores_output:
            tracemalloc.start()
        await behavior(route, client, route.far.peers[-1] if route.far else client)
        tracemalloc.stop()

        def has_ended():
            left = list(map(task_location, asyncio.all_tasks() - tasks))
            assert not left, f"tasks remain: {left}"
            assert _files(route) <= files, "files remain"
            return True

        await until(has_ended, "the stream to end", seconds, interval=0.5, ignore=(AssertionError,))
    finally:
        tracemalloc.stop()
        gc.enable()
        client.vanish()
