"""
GET pods/NAME/log: streams a log from the kubelet as text or as WebSocket messages.

A kubelet error becomes a Status with the kubelet's message.
Source: k8s.io/kubernetes, pkg/registry/core/pod/rest/log.go.
"""

import asyncio
import base64
import contextlib
from collections.abc import AsyncIterator

import aiohttp
from aiohttp import web
from multidict import CIMultiDict
from yarl import URL

from cluster.apiserver.proxy.forwarding import (
    CONNECT_SECONDS,
    MAX_ERROR_BODY_BYTES,
    ProxyOptions,
    Target,
    forward,
    new_session,
)
from cluster.apiserver.reads import watch_websocket
from cluster.machinery.status_errors import ApiError, BadRequest, Forbidden, InternalError, NotFound
from cluster.net.connection_errors import why

_BASE64 = "base64.binary.k8s.io"


def kubelet_error(status: int, text: str, pod: str) -> ApiError:
    """Convert a kubelet error response to an API error."""
    suffix = f"( pods/log {pod})"
    match status:
        case 400:
            return BadRequest(text)
        case 403:
            return Forbidden(f"{text} {suffix}")
        case 404:
            return NotFound(f"the server could not find the requested resource {suffix}")
        case 500:
            return InternalError(f"Internal error occurred: {text}")
        case _:
            return ApiError(f'an error on the server ("{text}") has prevented the request from succeeding {suffix}')


async def serve(request: web.BaseRequest, target: Target, headers: CIMultiDict[str], pod: str) -> web.StreamResponse:
    """Stream the log. Raises ApiError."""
    if watch_websocket.is_requested(request):
        return await _serve_websocket(request, target, headers, pod)
    options = ProxyOptions(_unreachable, refusal=lambda status, text: kubelet_error(status, text, pod))
    return await forward(request, target, headers, options)


async def _serve_websocket(
    request: web.BaseRequest, target: Target, headers: CIMultiDict[str], pod: str
) -> web.StreamResponse:
    for name in ("Connection", "Upgrade"):
        headers.popall(name, None)
    for name in [name for name in headers if name.lower().startswith("sec-websocket-")]:
        headers.popall(name, None)
    headers["Host"] = target.authority
    async with new_session() as session, _request_log(session, target, headers) as response:
        if not 200 <= response.status <= 206:
            text = await response.content.read(MAX_ERROR_BODY_BYTES)
            raise kubelet_error(response.status, text.decode(errors="replace"), pod)
        socket = await watch_websocket.accept(request)
        gone = asyncio.Event()
        jobs = [
            asyncio.create_task(watch_websocket.read(socket, gone)),
            asyncio.create_task(_copy(response.content, socket, encoded=socket.ws_protocol == _BASE64)),
        ]
        try:
            await asyncio.wait(jobs, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for job in jobs:
                job.cancel()
            await asyncio.gather(*jobs, return_exceptions=True)
        await socket.close()
        return socket


async def _copy(log: aiohttp.StreamReader, socket: web.WebSocketResponse, *, encoded: bool) -> None:
    """Copy the log to the WebSocket, after an empty message that confirms the connection."""
    with contextlib.suppress(ConnectionError, aiohttp.ClientError):
        await (socket.send_str("") if encoded else socket.send_bytes(b""))
        async for piece in log.iter_any():
            await (socket.send_str(base64.b64encode(piece).decode()) if encoded else socket.send_bytes(piece))


@contextlib.asynccontextmanager
async def _request_log(
    session: aiohttp.ClientSession, target: Target, headers: CIMultiDict[str]
) -> AsyncIterator[aiohttp.ClientResponse]:
    url = URL(f"https://{target.authority}{target.path}", encoded=True)
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_SECONDS)
    try:
        response = await session.get(
            url, headers=headers, ssl=target.tls or True, allow_redirects=False, timeout=timeout
        )
    except (aiohttp.ClientError, TimeoutError, OSError) as error:
        raise _unreachable(target, why(error, target.authority)) from None
    async with response:
        yield response


def _unreachable(target: Target, why_not: str) -> ApiError:
    return ApiError(f'Get "https://{target.authority}{target.path}": {why_not}', reason="")
