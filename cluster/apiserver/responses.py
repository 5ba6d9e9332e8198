"""Builds aiohttp responses from encoded bodies, Status objects and errors."""

import asyncio
import logging
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence

import orjson
from aiohttp import web

from cluster.api import protobuf_encoding, resources
from cluster.apiserver.encoding import compression, indentation
from cluster.apiserver.limits import threads
from cluster.machinery import causes
from cluster.machinery.decode import PROTOBUF
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import (
    ApiError,
    BadRequest,
    InternalError,
    RequestEntityTooLarge,
    ServiceUnavailable,
    Timeout,
    path_not_found,
)
from cluster.store.errors import StoreError

log = logging.getLogger(__name__)

JSON = "application/json"
YAML = "application/yaml"
LARGE = 1 << 20  # bytes
_BUILT_IN_GROUPS = frozenset(resource.group for resource in resources.ALL)
WARNINGS_LIMIT, WARNING_LIMIT = 4096, 256
"""If the warnings exceed the first number of characters, each is cut to the second, as upstream."""
_NO_CACHE = "no-cache, private"


class StreamedResponse(web.Response):
    """A response with a large body that is produced in parts."""

    def __init__(self, parts: AsyncIterator[bytes], headers: Mapping[str, str] | None, content_type: str) -> None:
        super().__init__(
            body=parts, headers={"Content-Type": content_type, "Cache-Control": _NO_CACHE, **(headers or {})}
        )
        self.parts = parts


def body(
    data: bytes, *, status: int = 200, headers: Mapping[str, str] | None = None, content_type: str = JSON
) -> web.Response:
    """Return a response with `data` as its body."""
    return web.Response(
        body=data,
        status=status,
        headers={"Content-Type": content_type, "Cache-Control": _NO_CACHE, **(headers or {})},
    )


def pieces(data: list[bytes], *, always_join: bool = False) -> web.Response:
    """
    Return a response whose body is the parts in `data`, which is consumed.

    Large bodies are streamed, because joining them would double their memory use.

    Args:
        always_join: Always join the parts, for callers that read the body again.
    """
    if always_join or sum(map(len, data)) < LARGE:
        return body(b"".join(data))
    data.reverse()

    async def in_turn() -> AsyncIterator[bytes]:
        while data:
            yield data.pop()

    return StreamedResponse(in_turn(), None, JSON)


def streamed(
    data: Iterable[bytes], *, headers: Mapping[str, str] | None = None, content_type: str = JSON
) -> web.Response:
    """Return a response that lets other requests run between the parts of its body."""

    async def in_turn() -> AsyncIterator[bytes]:
        for part in data:
            yield part
            await asyncio.sleep(0)

    return StreamedResponse(in_turn(), headers, content_type)


async def as_yaml(response: web.StreamResponse, tenant: str) -> web.StreamResponse:
    """Convert a JSON response to YAML with sorted keys. Other responses are unchanged."""
    if not isinstance(response, web.Response) or response.content_type != JSON or not isinstance(response.body, bytes):
        return response
    data = response.body
    response.body = await threads.run(tenant, _yaml, data) if threads.is_large(data) else _yaml(data)
    response.headers["Content-Type"] = YAML
    return response


async def as_protobuf(response: web.StreamResponse, tenant: str) -> web.StreamResponse:
    """Convert a JSON response to protobuf if its kind has that form. Other responses are unchanged."""
    if not isinstance(response, web.Response) or response.content_type != JSON or not isinstance(response.body, bytes):
        return response
    data, encode = response.body, protobuf_encoding.envelope
    converted = await threads.run(tenant, encode, data) if threads.is_large(data) else encode(data)
    if converted is not None:
        response.body = converted
        response.headers["Content-Type"] = PROTOBUF
    return response


async def indent(response: web.StreamResponse, tenant: str) -> None:
    """Indent a JSON response. Other responses are unchanged."""
    if isinstance(response, web.Response) and response.content_type == JSON and isinstance(response.body, bytes):
        data, indented = response.body, indentation.indented
        if data:
            response.body = await threads.run(tenant, indented, data) if len(data) > LARGE else indented(data)


async def compress(
    response: web.StreamResponse, request: web.BaseRequest, threshold: int = compression.THRESHOLD
) -> None:
    """Compress a response that is larger than `threshold`, if the client accepts gzip and it has no encoding yet."""
    streams = isinstance(response, StreamedResponse)
    if not isinstance(response, web.Response) or not (streams or len(whole_body(response)) > threshold):
        return
    if "Content-Encoding" in response.headers or not compression.accepts_gzip(
        request.headers.get("Accept-Encoding", "")
    ):
        return
    if isinstance(response, StreamedResponse):
        compression.compress_stream(response, response.parts, request.remote or "")
    else:
        await compression.compress(response, request.remote or "")


def whole_body(response: web.StreamResponse) -> bytes:
    """Return the body, or nothing if it is streamed."""
    data = response.body if isinstance(response, web.Response) else None
    return data if isinstance(data, bytes) else b""


def _yaml(data: bytes) -> bytes:
    from cluster.machinery import yaml_document  # few clients request YAML

    return b"".join(part.encode() for part in yaml_document.dump_in_parts(data))


def text(data: str, status: int = 200) -> web.Response:
    headers = {"Content-Type": "text/plain; charset=utf-8", "X-Content-Type-Options": "nosniff"}
    return web.Response(body=data.encode(), status=status, headers=headers)


def json(obj: Object, status: int = 200) -> web.Response:
    return body(orjson.dumps(obj), status=status)


def error(fault: ApiError) -> web.Response:
    headers = {"Retry-After": str(fault.retry_after)} if fault.retry_after is not None else {}
    if fault.cause is not None:
        headers[causes.HEADER] = fault.cause.encode()
    return body(orjson.dumps(fault.status), status=fault.http_code, headers=headers)


def page_not_found() -> web.Response:
    return text("404 page not found\n", 404)


def no_such_page(path: str) -> web.Response:
    """Return a 404: a Status under a built-in API group, otherwise plain text."""
    parts = path.split("/")
    own = path.startswith("/api/") or (path.startswith("/apis/") and len(parts) > 3 and parts[2] in _BUILT_IN_GROUPS)
    return error(path_not_found()) if own else page_not_found()


def as_api_error(error: Exception) -> ApiError:
    """Convert any exception to an API error. Internal errors are logged with a traceback; their message is withheld."""
    if isinstance(error, ApiError):
        return error
    if isinstance(error, StoreError):
        if error.too_large:
            return RequestEntityTooLarge("etcdserver: request is too large")
        log.warning("the store failed: %s", error)
        if error.full:
            return ServiceUnavailable(
                "etcdserver: mvcc: database space exceeded; deletes still work, "
                "then compact, defragment and disarm the alarm",
                code=507,
                reason="InternalError",
            )
        if error.ambiguous:
            return Timeout("Timeout: request did not complete within the allotted timeout", code=504)
        return ServiceUnavailable("the store is not available, try again", retry_after=1)
    if isinstance(error, web.RequestPayloadError):
        return BadRequest("the request body is truncated or malformed")
    if isinstance(error, TimeoutError):
        return Timeout("Timeout: request did not complete within the allotted timeout")
    log.error("internal error while serving a request", exc_info=error)
    return InternalError(f"Internal error occurred: {type(error).__name__}")


def add_warnings(response: web.StreamResponse, warnings: Sequence[str]) -> None:
    """Add an RFC 7234 Warning header for each distinct warning, up to the size limit."""
    if not warnings:
        return
    for warning in _truncated(list(dict.fromkeys(warnings))):
        line = warning.replace("\n", " ").replace("\r", " ")
        # A header cannot contain control characters.
        printable = "".join(c if c.isprintable() else quoted(c)[1:-1] for c in line)
        escaped = printable.replace("\\", "\\\\").replace('"', '\\"')
        response.headers.add("Warning", f'299 - "{escaped}"')


def _truncated(warnings: list[str]) -> list[str]:
    """Source: k8s.io/apiserver, pkg/endpoints/filters/warning.go."""
    if sum(map(len, warnings)) <= WARNINGS_LIMIT:
        return warnings
    kept, written = [], 0
    for warning in warnings:
        if written >= WARNINGS_LIMIT:
            break
        kept.append(warning[:WARNING_LIMIT])
        written += len(kept[-1])
    return kept
