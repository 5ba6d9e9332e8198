"""
The program that envtest starts as `etcd` when the apiserver uses the embedded store.

It does not implement etcd's API. It answers envtest's health check, and tells the apiserver which data directory
envtest chose, so that the objects outlive a restart of the apiserver and are deleted with the environment.
"""

import argparse
import http.client
import signal
import socket
import sys
from collections.abc import Sequence
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from urllib.parse import quote, urlsplit

_PATH = "/hanse/store"
_SECONDS = 10.0


def embedded_store_of(url: str) -> str | None:
    """Return the embedded store's address if this program serves `url`, or None if it may be a real etcd."""
    parts = urlsplit(url)
    if parts.scheme != "http" or "," in url:
        return None
    try:
        connection = http.client.HTTPConnection(parts.netloc, timeout=_SECONDS)
        try:
            connection.request("GET", _PATH)
            answer = connection.getresponse().read(8192)
        finally:
            connection.close()
    except (OSError, http.client.HTTPException):
        return None  # the apiserver's etcd client retries and reports the error
    return answer.decode() if answer.startswith(b"embedded://") else None


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        "etcd",
        description="Takes etcd's place in envtest. For a real etcd, run hanse-envtest with --etcd.",
        allow_abbrev=False,
    )
    parser.add_argument("--data-dir", type=Path, required=True)
    parser.add_argument("--listen-client-urls", type=urlsplit, required=True)
    flags, _ = parser.parse_known_args(argv)  # the other flags configure a server that does not exist here
    url = flags.listen_client_urls
    if url.scheme != "http" or not url.hostname or "," in url.geturl():
        parser.error("--listen-client-urls must be one http:// URL; for a real etcd, run hanse-envtest with --etcd")
    flags.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    store = f"embedded://{quote(str(flags.data_dir.absolute() / 'store.db'))}?synchronous=normal"
    pages = {"/health": b'{"health":"true","reason":""}', _PATH: store.encode()}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = pages.get(self.path, b"this is not etcd; run hanse-envtest with --etcd to use a real one\n")
            self.send_response(200 if self.path in pages else 404)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    class Server(ThreadingTCPServer):
        address_family = socket.AF_INET6 if ":" in url.hostname else socket.AF_INET
        allow_reuse_address = daemon_threads = True

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with Server((url.hostname, url.port or 2379), Handler) as server:
        server.serve_forever()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
