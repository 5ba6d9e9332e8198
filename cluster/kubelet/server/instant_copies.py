"""
The API of the instant copies of Btrfs volumes, below /hanse. Its client is cluster/backups/instant/copies.py.

    PUT    copies/COPY?volumes=A,B                        take a copy of these volumes at one instant
    GET    survey?copies=A/COPY,B/COPY                    {"present": […], "unchanged": […]}
    GET    volumes/NAME/copies                            {"copies": [{"name": …, "id": …, "time": …}], "incomplete": …}
    PUT    volumes/NAME/copies/COPY?source=NAME           share another volume's copy
    PUT    volumes/NAME/copies/COPY/activate?replace=yes  423 if a pod uses the volume, 412 if it has files
    PUT    volumes/NAME/copies/COPY/expendable?percent=N  keep it while all copies hold N % of the volume's size
    DELETE volumes/NAME/copies/COPY
    PUT    volumes/NAME/copies/COPY/interrupt             stop receiving it, and return {"base": …, "position": …}
    GET    volumes/NAME/copies/COPY/send?base=…&position=…  a WebSocket, see cluster/backups/instant/streams.py
    GET    volumes/NAME/copies/COPY/receive?base=COPY     the same
"""

import asyncio
import contextlib
import logging
import re
from collections.abc import AsyncIterator, Callable
from functools import partial
from http import HTTPStatus

import msgspec
from aiohttp import WSMsgType, web

from cluster.kubelet.server.request_options import query_of
from cluster.kubelet.volumes.btrfs import transfers
from cluster.kubelet.volumes.btrfs.checkpoints import Checkpoint, Position
from cluster.kubelet.volumes.btrfs.store import COPY_NAME, HasFiles, Missing
from cluster.kubelet.volumes.btrfs.volumes import BtrfsVolumes
from cluster.kubelet.volumes.survey import NAME
from cluster.kubelet.volumes.volume import InUse, VolumeError
from cluster.process.cancellation import run_uninterrupted

log = logging.getLogger(__name__)

_IDLE_SECONDS = 600
_MESSAGE_BYTES = 256 * 1024
_KEY = re.compile(r"(?:[0-9a-f]{2}){16,64}")
_CODES: dict[type, HTTPStatus] = {
    InUse: HTTPStatus.LOCKED,
    HasFiles: HTTPStatus.PRECONDITION_FAILED,
    Missing: HTTPStatus.NOT_FOUND,
}


async def answer(volumes: BtrfsVolumes, request: web.BaseRequest, parts: list[str]) -> web.StreamResponse:
    """Raises HTTPException."""
    query, store = query_of(request), volumes.store
    work: Callable[[], object]
    match request.method, parts:
        case "PUT", ["copies", name]:
            names = sorted({_volume(each) for each in query.get("volumes", "").split(",")})
            work = partial(_take, volumes, names, _copy(name))
        case "GET", ["survey"]:
            pairs = (each.partition("/") for each in query.get("copies", "").split(","))
            work = partial(_survey, volumes, [(_volume(volume), _copy(name)) for volume, _, name in pairs])
        case "PUT", ["volumes", volume, "copies", name, "interrupt"]:
            work = partial(_checkpoint, await volumes.interrupt(_volume(volume), _copy(name)))
        case "GET", ["volumes", volume, "copies"]:
            work = partial(_list, volumes, _volume(volume))
        case "PUT", ["volumes", volume, "copies", name]:
            work = partial(store.share, _volume(query.get("source", "")), _copy(name), _volume(volume))
        case "PUT", ["volumes", volume, "copies", name, "activate"]:
            work = partial(volumes.activate, _volume(volume), _copy(name), replace=query.get("replace") == "yes")
        case "PUT", ["volumes", volume, "copies", name, "expendable"]:
            work = partial(store.make_expendable, _volume(volume), _copy(name), _percent(query.get("percent", "")))
        case "DELETE", ["volumes", volume, "copies", name]:
            work = partial(store.drop, _volume(volume), _copy(name))
        case "GET", ["volumes", volume, "copies", name, "send" | "receive" as direction]:
            base = query.get("base", "")
            return await _stream(volumes, request, direction, _volume(volume), _copy(name), base and _copy(base))
        case _:
            raise web.HTTPNotFound(text="404 page not found\n")
    try:
        return _json(await run_uninterrupted(asyncio.to_thread(work)) or {})
    except (InUse, VolumeError, OSError) as error:
        code = _CODES.get(type(error), HTTPStatus.INTERNAL_SERVER_ERROR)
        return _json({"kind": "Status", "message": str(error)}, code)
    finally:
        if request.method != "GET":
            volumes.changed.set()


def _take(volumes: BtrfsVolumes, names: list[str], name: str) -> object:
    return volumes.snapshots.take(names, name)._asdict()


def _list(volumes: BtrfsVolumes, volume: str) -> object:
    return {"copies": volumes.store.copies(volume), "incomplete": volumes.incomplete(volume)}


def _survey(volumes: BtrfsVolumes, copies: list[tuple[str, str]]) -> object:
    present = [copy for copy in copies if volumes.store.has_files(*copy)] if volumes.store.pool.open() else []
    return {"present": list(map("/".join, present)), "unchanged": list(map("/".join, volumes.store.unchanged(present)))}


def _checkpoint(saved: Checkpoint | None) -> object:
    return saved and {"base": saved.base, "position": f"{saved.position.offset}-{saved.position.checksum}"}


async def _stream(
    volumes: BtrfsVolumes, request: web.BaseRequest, direction: str, volume: str, name: str, base: str
) -> web.StreamResponse:
    socket, position = web.WebSocketResponse(compress=False), _position(query_of(request).get("position", ""))
    await socket.prepare(request)
    messages: asyncio.Queue[bytes | str | None] = asyncio.Queue(4)
    reading, result = asyncio.create_task(_read(socket, messages)), ""
    try:
        key = await _next(messages)
        if not isinstance(key, str) or not _KEY.fullmatch(key):
            raise VolumeError("a transfer must begin with a key of 16 to 64 bytes")
        transfer = transfers.Transfer(volume, name, base, bytes.fromhex(key))
        if direction == "send":
            await _send(volumes, transfer, position, socket)
        else:
            await volumes.receive(transfer, _chunks(messages))
    except (VolumeError, OSError) as error:
        result = f"cannot {direction} the copy {name}: {str(error) or 'the other side has stalled'}"
        log.warning("volume %s: %s", volume, result)
    finally:
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
    with contextlib.suppress(ConnectionError, TimeoutError):
        async with asyncio.timeout(_IDLE_SECONDS):
            await socket.send_str(result.encode(errors="replace").decode())
            # If this side closed first, the proxies could lose what a slow client has not read yet.
            async for _ in socket:
                pass
    return socket


async def _send(
    volumes: BtrfsVolumes, transfer: transfers.Transfer, position: Position, socket: web.WebSocketResponse
) -> None:
    async with contextlib.aclosing(volumes.sender.send(transfer, position)) as frames:
        async for frame in frames:
            for start in range(0, len(frame), _MESSAGE_BYTES):
                async with asyncio.timeout(_IDLE_SECONDS):
                    await socket.send_bytes(frame[start : start + _MESSAGE_BYTES])


async def _read(socket: web.WebSocketResponse, messages: asyncio.Queue[bytes | str | None]) -> None:
    """Reading also answers the client's pings while the node is busy."""
    async for message in socket:
        if message.type in (WSMsgType.BINARY, WSMsgType.TEXT):
            await messages.put(message.data)
    await messages.put(None)


async def _next(messages: asyncio.Queue[bytes | str | None]) -> bytes | str | None:
    async with asyncio.timeout(_IDLE_SECONDS):
        return await messages.get()


async def _chunks(messages: asyncio.Queue[bytes | str | None]) -> AsyncIterator[bytes]:
    while isinstance(message := await _next(messages), bytes):
        yield message


def _volume(name: str) -> str:
    if not NAME.fullmatch(name):
        raise web.HTTPBadRequest(text="the name of a volume is invalid\n")
    return name


def _copy(name: str) -> str:
    if not COPY_NAME.fullmatch(name):
        raise web.HTTPBadRequest(text="the name of a copy must be at most 100 lowercase letters, digits and hyphens\n")
    return name


def _position(text: str) -> Position:
    if not re.fullmatch(r"([0-9]{1,19}-[0-9]{1,10})?", text):
        raise web.HTTPBadRequest(text="the position is invalid\n")
    return Position(*map(int, text.split("-"))) if text else Position()


def _percent(text: str) -> int:
    if not re.fullmatch(r"[1-9][0-9]{0,2}", text):
        raise web.HTTPBadRequest(text="percent must be a number from 1 to 999\n")
    return int(text)


def _json(document: object, status: int = HTTPStatus.OK) -> web.Response:
    return web.Response(status=status, body=msgspec.json.encode(document), content_type="application/json")
