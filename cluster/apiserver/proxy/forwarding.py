"""
Proxies one request, streaming both the request and the response without buffering.

Redirects are never followed, so that a backend cannot make the apiserver connect to another host.
Source: k8s.io/apimachinery, pkg/util/proxy (UpgradeAwareHandler).
"""

import asyncio
import logging
import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Protocol

import aiohttp
from aiohttp import web
from aiohttp.abc import AbstractStreamWriter
from multidict import CIMultiDict
from yarl import URL

from cluster.apiserver import responses
from cluster.apiserver.proxy import headers as proxied
from cluster.apiserver.proxy.tunnel import tunnel
from cluster.machinery.status_errors import ApiError
from cluster.net.connection_errors import why
from cluster.net.dialled import Dial, DialledConnector
from cluster.net.proxy_connections import connector_through, http_proxy
from cluster.net.streams import ClientGone, ending_with, reset_if_stuck

log = logging.getLogger(__name__)

CONNECT_SECONDS = 10.0
MAX_ERROR_BODY_BYTES = 50_000
REDIRECT_REFUSED = "the backend attempted to redirect this request, which is not permitted"


@dataclass(frozen=True, slots=True)
class Target:
    """The destination of a proxied request."""

    scheme: str
    host: str
    """The address to dial. IPv6 addresses have no brackets."""
    port: int
    path: str
    """The URL-encoded path and query."""
    tls: ssl.SSLContext | None = None
    """The TLS context for https."""
    server_name: str = ""
    """The name expected in the server's certificate; defaults to the host."""
    host_header: str = ""
    """Defaults to host:port."""
    dial: Dial | None = None
    """A custom dialer for targets that are not reachable by host and port."""
    proxy: str = ""
    """The URL of a proxy through which to connect."""

    @property
    def authority(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"


class Rewriter(Protocol):
    """Rewrites a backend's response."""

    def location(self, url: str) -> str: ...

    def body(self, headers: CIMultiDict[str]) -> "Filter | None":
        """Return a body filter, adjusting the headers to match its output, or None to leave the body unchanged."""


class Filter(Protocol):
    def feed(self, chunk: bytes) -> Iterator[bytes]: ...

    def end(self) -> bytes: ...


Failure = Callable[[Target, str], ApiError | web.Response]
"""Builds the client's error for an unreachable target, from (target, reason)."""


@dataclass(frozen=True, slots=True)
class ProxyOptions:
    """The options for proxying a request."""

    failure: Failure
    total_seconds: float | None = None
    """The timeout for the entire exchange; None for no timeout."""
    refuse_redirects: bool = False
    rewriter: Rewriter | None = None
    refusal: Callable[[int, str], ApiError] | None = None
    """Converts an unsuccessful response to an error. By default the response is passed through."""
    session: aiohttp.ClientSession | None = None
    """A shared connection pool. By default each request gets its own connection."""


async def forward(
    request: web.BaseRequest, target: Target, headers: CIMultiDict[str], options: ProxyOptions
) -> web.StreamResponse:
    """
    Return the backend's response, or the result of `manner.failure` if the backend is unreachable.

    Args:
        headers: The request headers to send, from `headers.onward`.
    """
    headers["Host"] = target.host_header or target.authority
    try:
        async with ending_with(request.transport, grace=True):
            return await _forward(request, target, headers, options)
    except ClientGone:
        raise asyncio.CancelledError from None  # as aiohttp does when it notices the disconnect itself


async def _forward(
    request: web.BaseRequest, target: Target, headers: CIMultiDict[str], options: ProxyOptions
) -> web.StreamResponse:
    if proxied.is_upgrade(request.headers):
        try:
            return await tunnel(
                request, target, headers, CONNECT_SECONDS, REDIRECT_REFUSED if options.refuse_redirects else ""
            )
        except (OSError, TimeoutError) as error:
            return _failed(options, target, error)
    if options.session is not None:
        return await _exchange(options.session, request, target, headers, options)
    async with new_session(target.dial, target.proxy) as session:
        return await _exchange(session, request, target, headers, options)


def new_session(dial: Dial | None = None, proxy: str = "", **options: Any) -> aiohttp.ClientSession:
    """Create a session for `forward`, with options for its connector. No cookies can leak between its clients."""
    return aiohttp.ClientSession(
        # No connection limit: watches hold connections and would block other requests.
        connector=connector_through(proxy, limit=0, **options) if dial is None else DialledConnector(dial),
        auto_decompress=False,
        cookie_jar=aiohttp.DummyCookieJar(),
        skip_auto_headers=("User-Agent", "Accept", "Accept-Encoding", "Content-Type"),
    )


class _Body(aiohttp.payload.StreamReaderPayload):
    """A request's body. If it is abandoned, the connection does not wait for a backend that reads nothing."""

    async def write_with_length(self, writer: AbstractStreamWriter, content_length: int | None) -> None:
        transport = getattr(writer, "transport", None)
        try:
            await super().write_with_length(writer, content_length)
        except BaseException:
            reset_if_stuck(transport)
            raise


async def _exchange(
    session: aiohttp.ClientSession,
    request: web.BaseRequest,
    target: Target,
    headers: CIMultiDict[str],
    options: ProxyOptions,
) -> web.StreamResponse:
    response: web.StreamResponse | None = None
    try:
        async with session.request(
            request.method,
            URL(f"{target.scheme}://{target.authority}{target.path}", encoded=True),
            data=_Body(request.content) if request.can_read_body else None,
            headers=headers,
            ssl=target.tls or True,
            server_hostname=(target.server_name or None) if target.scheme == "https" else None,
            proxy=http_proxy(target.proxy),
            allow_redirects=False,
            timeout=aiohttp.ClientTimeout(total=options.total_seconds, sock_connect=CONNECT_SECONDS),
        ) as answer:
            if options.refuse_redirects and 300 <= answer.status <= 399 and answer.headers.get("Location"):
                return responses.text(REDIRECT_REFUSED, HTTPStatus.BAD_GATEWAY)
            if options.refusal is not None and not 200 <= answer.status <= 206:
                text = await answer.content.read(MAX_ERROR_BODY_BYTES)
                raise options.refusal(answer.status, text.decode(errors="replace"))
            response = web.StreamResponse(status=answer.status, reason=answer.reason)
            await _stream_response(request, answer, response, options.rewriter)
            return response
    except (aiohttp.ClientError, TimeoutError, OSError) as error:
        if response is None or not response.prepared:
            return _failed(options, target, error)
        # Abort the connection, so that a truncated response does not look complete.
        log.debug("the response from %s was interrupted: %s", target.authority, error)
        if request.transport is not None:
            request.transport.abort()
        return response


async def _stream_response(
    request: web.BaseRequest, answer: aiohttp.ClientResponse, response: web.StreamResponse, rewriter: Rewriter | None
) -> None:
    kept = proxied.for_client(answer.headers)
    change = None
    if rewriter is not None:
        if "Location" in kept:
            kept["Location"] = rewriter.location(kept["Location"])
        elif request.method != "HEAD":
            change = rewriter.body(kept)
    response.headers.extend(kept)
    writer = await response.prepare(request)
    if writer is not None:
        writer.send_headers()
    async for chunk in answer.content.iter_any():
        if change is None:
            await response.write(chunk)
            continue
        for piece in change.feed(chunk):
            if piece:
                await response.write(piece)
            await asyncio.sleep(0)  # a write does not yield while the client keeps up
    if change and (rest := change.end()):
        await response.write(rest)
    await response.write_eof()


def _failed(options: ProxyOptions, target: Target, error: BaseException) -> web.StreamResponse:
    failure = options.failure(target, why(error, target.authority))
    if isinstance(failure, ApiError):
        raise failure from None
    return failure
