"""
Port forwarding over a plain websocket. Port n uses channel 2n for data and 2n+1 for errors.

Each channel starts with the port number. Source: upstream's port-forward websocket server.
"""

import asyncio
import contextlib
import struct
from collections.abc import Sequence

import aiohttp
from aiohttp import web

from cluster.kubelet.server.remote_command import MAX_MESSAGE, PORT_FORWARD, received, send_on
from cluster.kubelet.server.spdy import SpdyClient

PROTOCOLS = ("v4.channel.k8s.io", "v4.base64.channel.k8s.io")


async def bridge_ports(request: web.BaseRequest, url: str, ports: Sequence[int]) -> web.StreamResponse:
    """Bridge a websocket to the runtime's streams. Raises StreamingError or OSError before the upgrade."""
    runtime = await SpdyClient.connect(url, PORT_FORWARD)
    try:
        streams: dict[int, int] = {}
        for index, port in enumerate(ports):
            headers = {"port": str(port), "requestid": str(index)}
            streams[2 * index + 1] = await runtime.open({"streamtype": "error", **headers})
            await runtime.send(streams[2 * index + 1], b"", last=True)
            streams[2 * index] = await runtime.open({"streamtype": "data", **headers})
        socket = web.WebSocketResponse(protocols=PROTOCOLS, max_msg_size=MAX_MESSAGE, compress=False)
        await socket.prepare(request)
        for channel in sorted(streams):
            await send_on(socket, channel, struct.pack("<H", ports[channel // 2]))
        jobs = [
            asyncio.create_task(_to_runtime(socket, runtime, streams)),
            asyncio.create_task(_to_client(socket, runtime, streams)),
        ]
        try:
            await asyncio.wait(jobs, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for job in jobs:
                job.cancel()
            await asyncio.gather(*jobs, return_exceptions=True)
        with contextlib.suppress(ConnectionError):
            await socket.close()
        return socket
    finally:
        await runtime.close()


async def _to_runtime(socket: web.WebSocketResponse, runtime: SpdyClient, streams: dict[int, int]) -> None:
    async for message in socket:
        if message.type in (aiohttp.WSMsgType.BINARY, aiohttp.WSMsgType.TEXT) and message.data:
            channel, payload = received(socket, message.data)
            if channel % 2 == 0 and channel in streams and payload:
                await runtime.send(streams[channel], payload)


async def _to_client(socket: web.WebSocketResponse, runtime: SpdyClient, streams: dict[int, int]) -> None:
    """Forward the runtime's frames until every port's data stream has ended."""
    channels = {stream: channel for channel, stream in streams.items()}
    open_ports = {channel for channel in streams if channel % 2 == 0}
    async for frame in runtime.receive():
        channel = channels.get(frame.stream)
        if channel is None:
            continue
        if frame.payload:
            await send_on(socket, channel, frame.payload)
        if frame.last:
            open_ports.discard(channel)
            if not open_ports:
                return
