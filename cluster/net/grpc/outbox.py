"""A write buffer that is flushed once per event loop iteration and held while the peer is not reading."""

import asyncio

from cluster.net.grpc.errors import ProtocolError
from cluster.net.grpc.frames import ENHANCE_YOUR_CALM

_MAX_OWED = 1000
"""Maximum number of PING and SETTINGS acknowledgements queued while the peer is not reading."""


class Outbox:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._transport: asyncio.Transport | None = None
        self._parts: list[bytes] = []
        self._owed = 0
        self._paused = False

    def connect(self, transport: asyncio.Transport | None) -> None:
        self._transport = transport

    def send(self, data: bytes) -> None:
        if not self._parts:
            self._loop.call_soon(self.flush)
        self._parts.append(data)

    def answer(self, data: bytes) -> None:
        """Queue an acknowledgement. Raises ProtocolError if the peer requests too many without reading."""
        self._owed += 1
        if self._owed > _MAX_OWED:
            raise ProtocolError(ENHANCE_YOUR_CALM, f"the peer requested {_MAX_OWED} acknowledgements without reading")
        self.send(data)

    def flush(self) -> None:
        if self._parts and not self._paused:
            parts, self._parts = self._parts, []
            self._owed = 0
            if self._transport is not None:
                self._transport.write(b"".join(parts))

    def pause(self) -> None:
        self._paused = True

    def resume(self) -> None:
        self._paused = False
        self.flush()
