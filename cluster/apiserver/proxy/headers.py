"""
Filters the headers of proxied requests and responses. Pure functions.

Source: RFC 9110 section 7.6.1; Go's httputil.ReverseProxy, which upstream uses.
"""

from collections.abc import Iterable, Mapping

from multidict import CIMultiDict, CIMultiDictProxy

from cluster.apiserver.requests import WEBSOCKET_TOKEN_PREFIX

Headers = CIMultiDict[str] | CIMultiDictProxy[str]

_HOP_BY_HOP = frozenset(
    {
        "connection", "proxy-connection", "keep-alive", "proxy-authenticate", "proxy-authorization", "te", "trailer",
        "transfer-encoding", "upgrade",
    }
)  # fmt: skip
_NOT_FORWARDED = frozenset({"host", "authorization"})
"""Headers for this server only. The client's credentials must not reach the backend."""
_PROTOCOLS = "Sec-WebSocket-Protocol"
_CROSS_ORIGIN = "access-control-allow-"


def _named_by_connection(headers: Headers) -> set[str]:
    return {name.strip().lower() for value in headers.getall("Connection", []) for name in value.split(",")}


def is_upgrade(headers: Headers) -> bool:
    """Return whether the request is a protocol upgrade."""
    return "upgrade" in _named_by_connection(headers) and "Upgrade" in headers


def onward(headers: Headers, client_address: str, drop: Iterable[str] = ()) -> CIMultiDict[str]:
    """Return the request headers to send to the backend. `drop` lists additional lowercase names to remove."""
    dropped = _HOP_BY_HOP | _NOT_FORWARDED | _named_by_connection(headers) | set(drop)
    forwarded = CIMultiDict(
        (name, value)
        for name, value in headers.items()
        if name.lower() not in dropped and not name.lower().startswith("impersonate-")
    )
    remove_websocket_token(forwarded)
    if is_upgrade(headers):
        forwarded["Connection"], forwarded["Upgrade"] = "Upgrade", headers["Upgrade"]
    if client_address:
        before = forwarded.popall("X-Forwarded-For", [])
        forwarded["X-Forwarded-For"] = ", ".join([*before, client_address])
    return forwarded


def remove_websocket_token(headers: CIMultiDict[str]) -> None:
    """Remove the bearer token that a browser passes as a WebSocket subprotocol."""
    offered = [part.strip() for value in headers.getall(_PROTOCOLS, []) for part in value.split(",")]
    kept = [protocol for protocol in offered if not protocol.startswith(WEBSOCKET_TOKEN_PREFIX)]
    if kept != offered:
        replace_headers(headers, {_PROTOCOLS: [", ".join(kept)] if kept else []}, ())


def for_client(headers: Headers) -> CIMultiDict[str]:
    """Return the response headers to send to the client. The backend cannot set CORS headers."""
    dropped = _HOP_BY_HOP | _named_by_connection(headers)
    return CIMultiDict(
        (name, value)
        for name, value in headers.items()
        if name.lower() not in dropped and not name.lower().startswith(_CROSS_ORIGIN)
    )


def replace_headers(headers: CIMultiDict[str], wanted: Mapping[str, Iterable[str]], prefixes: Iterable[str]) -> None:
    """Set the `wanted` headers and remove all others that start with one of the lowercase `prefixes`."""
    ends = tuple(prefixes)
    for name in {name for name in headers if name.lower().startswith(ends)}:
        headers.popall(name, None)
    for name, values in wanted.items():
        headers.popall(name, None)
        for value in values:
            headers.add(name, value)
