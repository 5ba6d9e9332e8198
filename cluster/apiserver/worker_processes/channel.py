"""Messages between the supervisor and one worker, over a socket pair that no other process can reach."""

import asyncio
import itertools
import logging
import pickle
import socket
import struct
from collections.abc import Awaitable, Callable
from typing import Any

log = logging.getLogger(__name__)

_LENGTH = struct.Struct("!I")
_NOTICE, _CALL, _RESULT, _FAILURE = range(4)


class NoAnswer(Exception):
    """The other process has exited, or its handler failed."""


class Channel(asyncio.Protocol):
    """One end of the socket pair. Both ends can send notices and make calls."""

    def __init__(self) -> None:
        self.on_notice: dict[str, Callable[..., None]] = {}
        self.on_call: dict[str, Callable[..., Awaitable[Any]]] = {}
        self._transport: asyncio.Transport | None = None
        self._buffer = bytearray()
        self._numbers = itertools.count()
        self._calls: dict[int, asyncio.Future[Any]] = {}
        self._answering: set[asyncio.Task[None]] = set()

    async def open(self, end: socket.socket) -> None:
        await asyncio.get_running_loop().create_unix_connection(lambda: self, sock=end)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def notify(self, topic: str, *arguments: Any) -> None:
        """Send a notice. It is dropped if the other process has exited."""
        self._send(_NOTICE, 0, topic, arguments)

    async def call(self, topic: str, *arguments: Any) -> Any:
        """Return the result of the other process's handler. Raises NoAnswer."""
        number = next(self._numbers)
        if not self._send(_CALL, number, topic, arguments):
            raise NoAnswer("the process has exited")
        result = self._calls[number] = asyncio.get_running_loop().create_future()
        try:
            return await result
        finally:
            del self._calls[number]

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        for result in self._calls.values():
            if not result.done():
                result.set_exception(NoAnswer("the process has exited"))

    def data_received(self, data: bytes) -> None:
        buffer = self._buffer
        buffer += data
        while len(buffer) >= _LENGTH.size and len(buffer) >= (end := _LENGTH.size + _LENGTH.unpack_from(buffer)[0]):
            message = pickle.loads(buffer[_LENGTH.size : end])  # noqa: S301 - from a fork of this process
            del buffer[:end]
            self._receive(*message)

    def _receive(self, kind: int, number: int, topic: str, content: Any) -> None:
        if kind == _NOTICE:
            self.on_notice[topic](*content)
        elif kind == _CALL:
            task = asyncio.create_task(self._answer(number, topic, content))
            self._answering.add(task)
            task.add_done_callback(self._answering.discard)
        elif (result := self._calls.get(number)) is not None and not result.done():
            if kind == _RESULT:
                result.set_result(content)
            else:
                result.set_exception(NoAnswer(content))

    async def _answer(self, number: int, topic: str, arguments: tuple[Any, ...]) -> None:
        try:
            self._send(_RESULT, number, topic, await self.on_call[topic](*arguments))
        except Exception as error:
            if not isinstance(error, NoAnswer):
                log.exception("cannot answer the call %r from another process", topic)
            self._send(_FAILURE, number, topic, str(error))

    def _send(self, *message: Any) -> bool:
        if self._transport is None or self._transport.is_closing():
            return False
        data = pickle.dumps(message)
        self._transport.write(_LENGTH.pack(len(data)) + data)
        return True
