"""The kubelet's end of the WebSockets that carry instant copies. See cluster/data/copies/instant/streams.py."""

import asyncio
import contextlib
import logging
import re
from collections.abc import AsyncIterator
from typing import NamedTuple

import msgspec
from aiohttp import WSMsgType, web

from cluster.clock import monotonic
from cluster.data.copies.instant.streams import READY, NextStream
from cluster.kubelet.volumes.btrfs import transfers
from cluster.kubelet.volumes.btrfs.checkpoints import Position
from cluster.kubelet.volumes.btrfs.store import COPY_NAME
from cluster.kubelet.volumes.btrfs.volumes import BtrfsVolumes
from cluster.kubelet.volumes.survey import NAME
from cluster.kubelet.volumes.volume import VolumeError

log = logging.getLogger(__name__)

_IDLE_SECONDS = 600
_AUTHORIZED_SECONDS = 300
"""No stream begins on an older connection, because its client was authorized only when it was opened."""
_MESSAGE_BYTES = 256 * 1024
_KEY = re.compile(r"(?:[0-9a-f]{2}){16,64}")
_Messages = asyncio.Queue[bytes | str | None]


class _Stream(NamedTuple):
    direction: str
    volume: str
    name: str
    base: str
    position: Position


def _checked(stream: NextStream) -> _Stream:
    """Raises HTTPException."""
    match stream.path.split("/"):
        case ["volumes", volume, "copies", name, "send" | "receive" as direction]:
            base = stream.base and copy_name(stream.base)
            return _Stream(direction, volume_name(volume), copy_name(name), base, _position(stream.position))
        case _:
            raise web.HTTPNotFound(text="404 page not found\n")


async def serve(
    volumes: BtrfsVolumes, request: web.BaseRequest, first: NextStream, *, keeps_open: bool
) -> web.StreamResponse:
    """Raises HTTPException."""
    stream, socket, until = _checked(first), web.WebSocketResponse(compress=False), monotonic() + _AUTHORIZED_SECONDS
    await socket.prepare(request)
    messages: _Messages = asyncio.Queue(4)
    reading = asyncio.create_task(_read(socket, messages))
    try:
        with contextlib.suppress(ConnectionError, TimeoutError, msgspec.DecodeError, web.HTTPException):
            while True:
                error = await _carry(volumes, stream, socket, messages)
                is_open = keeps_open and not error and monotonic() < until
                async with asyncio.timeout(_IDLE_SECONDS):
                    await socket.send_str(READY if is_open else error.encode(errors="replace").decode())
                    # If this side closed first, the proxies could lose what a slow client has not read yet.
                    while (message := await messages.get()) is not None:
                        if is_open and message and isinstance(message, str):
                            break
                    if message is None or monotonic() > until:
                        break
                    stream = _checked(msgspec.json.decode(message, type=NextStream))
                    await socket.send_str(READY)
    finally:
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
    return socket


async def _carry(volumes: BtrfsVolumes, stream: _Stream, socket: web.WebSocketResponse, messages: _Messages) -> str:
    """Return why the stream has failed."""
    try:
        key = await _next(messages)
        if not isinstance(key, str) or not _KEY.fullmatch(key):
            raise VolumeError("a transfer must begin with a key of 16 to 64 bytes")
        transfer = transfers.Transfer(stream.volume, stream.name, stream.base, bytes.fromhex(key))
        if stream.direction == "send":
            await _send(volumes, transfer, stream.position, socket)
        else:
            await volumes.receive(transfer, _chunks(messages))
    except (VolumeError, OSError) as error:
        why = f"cannot {stream.direction} the copy {stream.name}: {str(error) or 'the other side has stalled'}"
        log.warning("volume %s: %s", stream.volume, why)
        return why
    return ""


async def _send(
    volumes: BtrfsVolumes, transfer: transfers.Transfer, position: Position, socket: web.WebSocketResponse
) -> None:
    async with contextlib.aclosing(volumes.sender.send(transfer, position)) as frames:
        async for frame in frames:
            for start in range(0, len(frame), _MESSAGE_BYTES):
                async with asyncio.timeout(_IDLE_SECONDS):
                    await socket.send_bytes(frame[start : start + _MESSAGE_BYTES])


async def _read(socket: web.WebSocketResponse, messages: _Messages) -> None:
    """Reading also answers the client's pings while the node is busy."""
    async for message in socket:
        if message.type in (WSMsgType.BINARY, WSMsgType.TEXT):
            await messages.put(message.data)
    while True:
        await messages.put(None)


async def _next(messages: _Messages) -> bytes | str | None:
    async with asyncio.timeout(_IDLE_SECONDS):
        return await messages.get()


async def _chunks(messages: _Messages) -> AsyncIterator[bytes]:
    while isinstance(message := await _next(messages), bytes):
        yield message


def volume_name(name: str) -> str:
    if not NAME.fullmatch(name):
        raise web.HTTPBadRequest(text="the name of a volume is invalid\n")
    return name


def copy_name(name: str) -> str:
    if not COPY_NAME.fullmatch(name):
        raise web.HTTPBadRequest(text="the name of a copy must be at most 100 lowercase letters, digits and hyphens\n")
    return name


def _position(text: str) -> Position:
    if not re.fullmatch(r"([0-9]{1,19}-[0-9]{1,10})?", text):
        raise web.HTTPBadRequest(text="the position is invalid\n")
    return Position(*map(int, text.split("-"))) if text else Position()
