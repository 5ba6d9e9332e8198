"""
Describe connection errors with the messages of Go's HTTP client, which clients and operators search for.

The messages never include data that the peer sent.
"""

import os
import socket
import ssl
from http.client import responses

import aiohttp

_UNKNOWN_AUTHORITY = frozenset({2, 18, 19, 20, 21, 27})
"""OpenSSL's verify codes for a chain that ends in no trusted certificate."""
_EXPIRED = frozenset({9, 10})
_OTHER_NAME = frozenset({62, 63, 64})
EXPIRED_CERTIFICATE = "certificate has expired or is not yet valid"


class ResponseTooLarge(aiohttp.ClientPayloadError):
    """The message names the limit."""


def why(fault: BaseException, authority: str = "") -> str:
    """Describe an aiohttp client error. `authority` is the host and port, for errors that do not include them."""
    if isinstance(fault, aiohttp.ConnectionTimeoutError):
        return f"dial tcp {authority}: i/o timeout" if authority else "i/o timeout"
    if isinstance(fault, TimeoutError):
        return "context deadline exceeded"
    if isinstance(fault, aiohttp.ClientConnectorCertificateError):
        return _certificate(fault.certificate_error)
    if isinstance(fault, aiohttp.ClientConnectorDNSError):
        return _lookup(fault.host, fault.os_error)
    if isinstance(fault, aiohttp.ClientConnectorSSLError):
        return f"tls: {_reason(fault.os_error)}"
    if isinstance(fault, aiohttp.ClientConnectorError):
        return dial(fault.host, fault.port, fault.os_error)
    if isinstance(fault, aiohttp.ServerDisconnectedError):
        return "EOF"
    if isinstance(fault, aiohttp.ClientHttpProxyError):
        return responses.get(fault.status, f"HTTP {fault.status}")
    if isinstance(fault, ResponseTooLarge):
        return str(fault)
    if isinstance(fault, aiohttp.ClientResponseError | aiohttp.ClientPayloadError):
        return "net/http: HTTP/1.x transport connection broken: malformed HTTP response"
    if isinstance(fault, ssl.SSLError):
        return _certificate(fault)
    if isinstance(fault, OSError):
        return _system(fault)
    return type(fault).__name__


def dial(host: str, port: int | None, error: OSError) -> str:
    """Describe a failed connection attempt: `dial tcp 10.0.0.1:80: connect: connection refused`."""
    if isinstance(error, socket.gaierror):
        return _lookup(host, error)
    shown = f"[{host}]" if ":" in host else host
    return f"dial tcp {shown}:{port}: connect: {_system(error)}"


def _lookup(host: str, error: OSError) -> str:
    silent = error.errno == socket.EAI_AGAIN  # the name server did not respond
    return f"dial tcp: lookup {host}: {error.strerror if silent else 'no such host'}"


def _certificate(error: BaseException) -> str:
    code = getattr(error, "verify_code", 0)
    failed = "tls: failed to verify certificate: x509: "
    if code in _UNKNOWN_AUTHORITY:
        return failed + "certificate signed by unknown authority"
    if code in _EXPIRED:
        return failed + EXPIRED_CERTIFICATE
    if code in _OTHER_NAME:
        return failed + "certificate is not valid for the requested name"
    return failed + str(getattr(error, "verify_message", "") or _reason(error))


def _system(error: BaseException) -> str:
    number = getattr(error, "errno", None)
    return os.strerror(number).lower() if number and number > 0 else str(error) or type(error).__name__


def _reason(fault: BaseException) -> str:
    return str(getattr(fault, "reason", "") or "handshake failure").lower().replace("_", " ")
