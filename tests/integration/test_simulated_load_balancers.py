"""The proxies of the simulated clouds act on their health checks and firewalls."""

import contextlib
import socket
import socketserver
import threading

import pytest

from tests.clouds.model import HealthCheck, Listener, Rule, Target
from tests.clouds.proxies import Proxies
from tests.ports import free_port
from tests.waiting import eventually

LOCAL = "127.0.0.1"
CHECK = HealthCheck(
    protocol="http", port=0, path="/", statuses=frozenset([200]), interval=0.02, timeout=60, healthy=2, unhealthy=2
)
INSIDE = (Rule("tcp", (1, 65535), ("127.0.0.0/8",)),)


class StatusLine(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(ConnectionError):
            self.wfile.write(b"HTTP/1.1 %d\r\n" % self.server.status)
            self.rfile.read()


@pytest.fixture
def server():
    with socketserver.ThreadingTCPServer((LOCAL, 0), StatusLine) as running:
        running.status, running.daemon_threads = 200, True
        threading.Thread(target=running.serve_forever, args=(0.02,)).start()
        yield running
        running.shutdown()


@pytest.mark.parametrize(
    ("status", "settings", "passes"),
    [
        (200, {}, True),
        (401, {}, False),
        (401, {"fails_open": True}, True),
        (200, {"firewall": INSIDE}, False),
        (200, {"preserves_client": True}, False),
    ],
)
def test_traffic_reaches_only_healthy_and_permitted_targets(server, status, settings, passes):
    targets, proxies = (Target(*server.server_address),), Proxies(LOCAL)
    listener = Listener(address=LOCAL, port=free_port(), targets=targets, check=CHECK, is_public=True, **settings)
    with proxies.running():
        proxies.configure([listener], {LOCAL: INSIDE})
        eventually(lambda: proxies.healthy(LOCAL, listener.port), "the target is healthy")
        server.status = status
        eventually(lambda: bool(proxies.healthy(LOCAL, listener.port)) == (status == 200), "the status takes effect")

        with socket.create_connection((LOCAL, listener.port)) as client:
            assert bool(client.recv(1)) == passes
