"""An HTTP client that sends raw bytes over TLS without validating them."""

import contextlib
import dataclasses
import http.client
import json
import re
import socket
import ssl

from tests.integration.control_plane_processes import TOKEN, ControlPlane
from tests.waiting import TIMEOUT

HEAD = f"Host: h\r\nAuthorization: Bearer {TOKEN}\r\n"
_REPEATED = re.compile(r"\{([^{}]*?)\*(\d+)\}", re.DOTALL)


@dataclasses.dataclass(frozen=True, slots=True)
class Response:
    """A response. `status` is 0 if the server closed the connection; `seconds` is the server's CPU time."""

    status: int
    headers: dict[str, str]
    body: bytes
    seconds: float


def expand(text: str) -> bytes:
    """`{head}` becomes valid headers, `{abc*3}` becomes abcabcabc; characters become bytes."""
    text = text.replace("{head}", HEAD)
    return _REPEATED.sub(lambda match: match[1] * int(match[2]), text).encode("latin-1")


def connect(plane: ControlPlane) -> ssl.SSLSocket:
    context = ssl.create_default_context(cafile=plane.certificate)
    plain = socket.create_connection(("127.0.0.1", plane.port), timeout=TIMEOUT)
    return context.wrap_socket(plain, server_hostname="127.0.0.1")


def exchange(plane: ControlPlane, request: bytes) -> Response:
    """Send a request on a new connection and read the response, or the start of a stream. Raises TimeoutError."""
    with connect(plane) as channel:
        worked = plane.cpu_seconds()
        with contextlib.suppress(ConnectionError, ssl.SSLError):  # the server closed early but may have responded
            channel.sendall(request)
        try:
            first = channel.recv(65536)
        except (ConnectionError, ssl.SSLEOFError):
            first = b""
        return _read(channel, first, plane.cpu_seconds() - worked)


def _read(channel: ssl.SSLSocket, received: bytes, seconds: float) -> Response:
    if not received:
        return Response(0, {}, b"", seconds)
    while b"\r\n\r\n" not in received and (more := _more(channel)):
        received += more
    head, _, body = received.partition(b"\r\n\r\n")
    line, *rest = head.decode("latin-1").split("\r\n")
    headers = {name.lower(): value.strip() for name, _, value in (entry.partition(":") for entry in rest)}
    length = int(headers.get("content-length", 0))
    while len(body) < length and (more := _more(channel)):
        body += more
    if headers.get("transfer-encoding") == "chunked" and int(line.split(" ")[1]) >= 400:
        while not body.endswith(b"0\r\n\r\n") and (more := _more(channel)):
            body += more
    return Response(int(line.split(" ")[1]), headers, body, seconds)


def _more(channel: ssl.SSLSocket) -> bytes:
    try:
        return channel.recv(65536)
    except (ConnectionError, ssl.SSLEOFError):
        return b""


class Connection:
    """A persistent connection for many well-formed requests with unusual content."""

    def __init__(self, plane: ControlPlane, token: str = TOKEN) -> None:
        context = ssl.create_default_context(cafile=plane.certificate)
        self._plane = plane
        self._login = {"Authorization": f"Bearer {token}"} if token else {}
        self._connection = http.client.HTTPSConnection("127.0.0.1", plane.port, timeout=TIMEOUT, context=context)

    def __enter__(self) -> "Connection":
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def ask(self, method: str, path: str, body: object = None, content_type: str = "application/json") -> Response:
        """`body` is sent as JSON unless it is bytes. Raises TimeoutError."""
        headers = {**self._login, "Content-Type": content_type}
        data = body if isinstance(body, bytes) or body is None else json.dumps(body).encode()
        worked = self._plane.cpu_seconds()
        self._connection.request(method, path, data, headers)
        response = self._connection.getresponse()
        content = response.read()
        response_headers: dict[str, str] = {}
        for name, value in response.getheaders():
            response_headers[name.lower()] = (
                f"{response_headers[name.lower()]}, {value}" if name.lower() in response_headers else value
            )
        return Response(response.status, response_headers, content, self._plane.cpu_seconds() - worked)
