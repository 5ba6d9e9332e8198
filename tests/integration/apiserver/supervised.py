"""An API server process with several workers, and connections to it that stay with one worker."""

import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from tests.integration.conftest import TOKEN
from tests.ports import free_port
from tests.waiting import TIMEOUT

USER = "user-token"


class Connection(http.client.HTTPSConnection):
    def call(self, method: str, path: str, body: Any = None, token: str = TOKEN) -> tuple[int, Any]:
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        self.request(method, path, None if body is None else json.dumps(body), headers)
        response = self.getresponse()
        text = response.read().decode()
        return response.status, json.loads(text) if text.startswith("{") else text

    def total(self, pattern: str) -> float:
        """Return the sum of the series in /metrics that match."""
        lines = self.call("GET", "/metrics")[1].splitlines()
        return sum(float(line.rpartition(" ")[2]) for line in lines if re.match(pattern, line))


@dataclass
class Supervised:
    process: "subprocess.Popen[bytes]"
    port: int
    directory: Path
    systemd: socket.socket
    """Receives the server's notifications."""
    stack: contextlib.ExitStack

    def connect(self) -> Connection:
        context = ssl.create_default_context(cafile=self.directory / "apiserver.crt")
        connection = Connection("127.0.0.1", self.port, context=context, timeout=TIMEOUT)
        self.stack.callback(connection.close)
        connection.connect()
        return connection

    def one_to_each(self) -> list[Connection]:
        """Return a connection to each worker, in the order of `workers`."""
        connections: dict[int, Connection] = {}
        workers = self.workers()
        for connection in (self.connect() for _ in range(100)):
            if connections.setdefault(self.worker_of(connection).pid, connection) is connection:
                connection.call("GET", "/livez")  # the server closes a connection that sends no first request
            if len(connections) == len(workers):
                break
        return [connections[worker.pid] for worker in workers]

    def workers(self) -> list[psutil.Process]:
        """Return the workers, oldest first."""
        started = [int(pid) for pid in re.findall(r"started worker \d+ as process (\d+)", self.log())]
        running = {child.pid: child for child in psutil.Process(self.process.pid).children()}
        return [running[pid] for pid in started if pid in running]

    def worker_of(self, connection: Connection) -> psutil.Process:
        ends = connection.sock.getpeername(), connection.sock.getsockname()
        return next(
            worker for worker in self.workers() if any((to.laddr, to.raddr) == ends for to in worker.net_connections())
        )

    def log(self) -> str:
        return (self.directory / "log").read_text()


@contextlib.contextmanager
def supervised(etcd_url: str, directory: Path, *flags: str, wait: bool = True) -> Iterator[Supervised]:
    """Run a server with two workers. With `wait`, yield once it has told systemd that it is ready."""
    tokens, port = directory / "tokens.csv", free_port()
    tokens.write_text(f'{TOKEN},admin,1,"system:masters"\n{USER},user,2\n')
    argv = [
        sys.executable, "-m", "cluster.apiserver", f"--etcd-servers={etcd_url}", f"--secure-port={port}",
        "--bind-address=127.0.0.1", f"--cert-dir={directory}", f"--token-auth-file={tokens}", "--workers=2",
        "--authorization-mode=Node,RBAC", "--endpoint-reconciler-type=none", *flags,
    ]  # fmt: skip
    with contextlib.ExitStack() as stack:
        systemd = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        systemd.bind(f"\0hanse-test-{port}")
        systemd.settimeout(TIMEOUT)
        log = stack.enter_context((directory / "log").open("wb"))
        environment = {**os.environ, "NOTIFY_SOCKET": f"@hanse-test-{port}"}
        process = stack.enter_context(subprocess.Popen(argv, stdout=log, stderr=log, env=environment))
        stack.callback(process.kill)
        if wait:
            assert systemd.recv(100) == b"READY=1"
        yield Supervised(process, port, directory, systemd, stack)
