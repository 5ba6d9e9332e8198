"""The log shipper's Prometheus metrics and their HTTP server."""

import contextlib
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from cluster import prometheus_text
from cluster.client.metrics import Counter, Gauge, exposition
from cluster.net.connection_budget import ConnectionBudget

SENT = Counter("hanse_log_records_sent_total", "Messages that the receiver has accepted.")
LOST = Counter(
    "hanse_log_lines_lost_total",
    "Lines lost because the receiver rejected them or the retention limit was reached.",
    ("reason",),
)
REFUSED, NO_ROOM = "refused", "no room"
for reason in (REFUSED, NO_ROOM):
    LOST.inc(reason, by=0)  # start at zero, so that the first loss shows as an increase
FAILURES = Counter("hanse_log_send_failures_total", "Send attempts that failed and are retried.")
MALFORMED = Counter("hanse_log_lines_malformed_total", "Lines that are not in the runtime's format.")
BEHIND = Gauge("hanse_log_unread_bytes", "Bytes of logs that are still to be read.")
FAILING = Gauge("hanse_log_receiver_failing_seconds", "How long sending to the receiver has been failing.")

MAX_CONNECTIONS = 32


class _Pages(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        pages = {"/healthz": lambda: "ok", "/metrics": exposition}
        page = pages.get(self.path.partition("?")[0])
        text = (page() if page else "404 page not found\n").encode()
        self.send_response(200 if page else 404)
        self.send_header("Content-Type", prometheus_text.CONTENT_TYPE)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Disable the access log."""


class _BoundedServer(ThreadingHTTPServer):
    """Limits the open connections, each of which has a thread."""

    def __init__(self, address: tuple[str, int]) -> None:
        super().__init__(address, _Pages)
        self._budget = ConnectionBudget(MAX_CONNECTIONS)

    def process_request(self, request: Any, client_address: Any) -> None:
        self._budget.add(request, client_address[0], client_address[1])
        super().process_request(request, client_address)


@contextlib.contextmanager
def serving(address: tuple[str, int]) -> Iterator[int]:
    """Serve the metrics while the context is active and yield the port. Raises OSError if it is in use."""
    server = _BoundedServer(address)
    server.daemon_threads = True
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 5.0}, name="pages", daemon=True)
    thread.start()
    try:
        yield server.server_port
    finally:
        server.shutdown()
        server.server_close()
