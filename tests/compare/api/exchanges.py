"""Send a request exactly as it is written, and describe the response without what differs between runs."""

import functools
import gzip
import hashlib
import http.client
import json
import socket
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.integration.apiserver.recordings import normalized
from tests.integration.control_plane_processes import TOKEN, ControlPlane
from tests.waiting import TIMEOUT

Request = dict[str, Any]
_LONG_BODY = 20_000
_HEADERS = ("Content-Type", "Content-Encoding", "Location")


def request(
    method: str,
    target: str,
    body: Any = None,
    *headers: str,
    media: str = "application/json",
    version: str = "1.1",
    observe: str = "body",
) -> Request:
    """
    Describe a request. `@` in its target and body stands for the scenario's namespace.

    Args:
        body: JSON, or a string with one character for each byte.
        observe: `body`, `headers` or `status`. Each includes those after it.
    """
    text = body if body is None or isinstance(body, str) else json.dumps(body)
    lines = [*([f"Content-Type: {media}"] if text is not None and media else []), *headers]
    return {"line": f"{method} {target} HTTP/{version}", "headers": lines, "body": text, "observe": observe}


@functools.cache
def _context(certificate: Path) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=certificate)


class Connection:
    """A connection that has served a request, so that the next one can take Hanse's fast path."""

    def __init__(self, plane: ControlPlane, namespace: str = "") -> None:
        context = _context(plane.certificate)
        plain = socket.create_connection(("127.0.0.1", plane.port), TIMEOUT)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket = context.wrap_socket(plain, server_hostname="127.0.0.1")
        self._namespace = namespace
        self.send(request("GET", "/version"))

    def close(self) -> None:
        self._socket.close()

    def send(self, sent: Request) -> tuple[http.client.HTTPResponse, bytes]:
        body = b"" if sent["body"] is None else sent["body"].replace("@", self._namespace).encode("latin-1")
        lines = [sent["line"].replace("@", self._namespace), "Host: 127.0.0.1", f"Authorization: Bearer {TOKEN}"]
        lines += sent["headers"]
        if sent["body"] is not None and not any(line.startswith("Transfer-Encoding") for line in lines):
            lines.append(f"Content-Length: {len(body)}")
        self._socket.sendall("\r\n".join([*lines, "", ""]).encode("latin-1") + body)
        with http.client.HTTPResponse(self._socket, method=sent["line"].partition(" ")[0]) as response:
            response.begin()
            return response, response.read()

    def require(self, requests: Sequence[Request]) -> None:
        for sent in requests:
            response, body = self.send(sent)
            assert response.status < 300, f"{sent['line']}: {response.status} {body[:500]!r}"

    def observe(self, sent: Request) -> dict[str, Any]:
        response, data = self.send(sent)
        observed: dict[str, Any] = {"status": response.status}
        if sent["observe"] == "status":
            return observed
        observed |= {name: response.headers[name] for name in _HEADERS if name in response.headers}
        if warnings := response.headers.get_all("Warning"):
            observed["Warning"] = warnings
        if data and response.headers["Content-Encoding"] == "gzip":
            data = gzip.decompress(data)
        if sent["observe"] == "body":
            text = data.decode(errors="replace").replace(self._namespace, "@")
            observed |= _content(text) if "json" in observed.get("Content-Type", "") else {"text": text}
        return observed


def _content(text: str) -> dict[str, Any]:
    if text.startswith('{"type":'):
        return {"events": [_shortened(json.loads(line)) for line in text.splitlines()]}
    if not text:
        return {"text": ""}
    return {"indented": text.startswith('{\n  "'), "json": _shortened(json.loads(text, parse_float="float {}".format))}


def _shortened(document: Any) -> Any:
    document = normalized(document)
    text = json.dumps(document, sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest() if len(text) > _LONG_BODY else document
