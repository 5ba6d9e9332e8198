"""
An HTTP proxy through which an etcd member reaches the others at their new addresses. Runs on the host, with Python 3.9.

The member verifies the address that it dials, so the proxy ends TLS with a certificate for the old addresses. It
accepts only clients with a certificate of the etcd CA, and opens its own connection with the host's peer certificate.
"""

import contextlib
import json
import select
import socket
import ssl
import sys
import tempfile
import threading
from urllib.parse import urlsplit

_TIMEOUT = 30.0  # seconds


def main() -> None:
    """Serve until the process is killed. The request is on the standard input, because it contains a key."""
    request = json.load(sys.stdin)
    pki = request["pki"]
    inner, outer = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for context in (inner, outer):
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(f"{pki}/ca.crt")
    outer.load_cert_chain(f"{pki}/peer.crt", f"{pki}/peer.key")
    with tempfile.NamedTemporaryFile("w") as pair:
        pair.write(request["pair"])
        pair.flush()
        inner.load_cert_chain(pair.name)
    with socket.create_server(("127.0.0.1", request["port"])) as listener:
        while True:
            arguments = (listener.accept()[0], request["routes"], inner, outer)
            threading.Thread(target=_serve, args=arguments, daemon=True).start()


def _serve(client: socket.socket, routes: "dict[str, str]", inner: ssl.SSLContext, outer: ssl.SSLContext) -> None:
    with contextlib.suppress(OSError), client:  # etcd logs a failed connection, and dials again
        client.settimeout(_TIMEOUT)
        if (route := routes.get(f"https://{_requested_target(client)}")) is None:
            client.sendall(b"HTTP/1.1 403 Forbidden\r\n\r\n")
            return
        client.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        target = urlsplit(route)
        with inner.wrap_socket(client, server_side=True) as member:
            connection = socket.create_connection((target.hostname, target.port or 0), _TIMEOUT)
            with outer.wrap_socket(connection, server_hostname=target.hostname) as peer:
                _copy(member, peer)


def _requested_target(client: socket.socket) -> str:
    """Read a CONNECT request. The client sends nothing else until it has the response."""
    head = b""
    while b"\r\n\r\n" not in head and len(head) < 4096 and (chunk := client.recv(4096)):
        head += chunk
    return head.decode(errors="replace").removeprefix("CONNECT ").partition(" ")[0]


def _copy(first: ssl.SSLSocket, second: ssl.SSLSocket) -> None:
    """Copy in both directions until one side closes."""
    other = {first: second, second: first}
    while True:
        for source in [side for side in other if side.pending()] or select.select(list(other), [], [])[0]:
            source.setblocking(False)
            try:
                data = source.recv(1 << 16)
            except ssl.SSLWantReadError:  # a part of a record, or one without data
                continue
            if not data:
                return
            other[source].settimeout(_TIMEOUT)
            other[source].sendall(data)


if __name__ == "__main__":
    main()
