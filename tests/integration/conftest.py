"""
Fixtures for a real etcd and a real API server on loopback.

etcd is looked up on PATH, in $HANSE_ETCD_BIN and in /opt/hanse/current/bin. Without it, the tests are skipped.
"""

import asyncio
import contextlib
import json
import os
import shutil
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from yarl import URL

from cluster.apiserver.app import Apiserver
from cluster.apiserver.flags import options
from tests.allowed_skips import NEEDS_SHARED_STORE
from tests.ports import free_ports
from tests.waiting import TIMEOUT

TOKEN = "integration-token"


@pytest.fixture
def dialled(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Record the HOST:PORT of every connection attempt, and block those that are not on loopback."""
    addresses = set[str]()
    query, connect = socket.getaddrinfo, socket.socket.connect

    def heed(host: Any, port: Any) -> None:
        addresses.add(f"{host}:{port}")
        if host not in ("127.0.0.1", "localhost"):
            raise OSError(f"{host} is not a loopback address")

    def asking(host: Any, port: Any, *more: Any, **named: Any) -> Any:
        heed(host, port)
        return query(host, port, *more, **named)

    def connecting(self: socket.socket, address: Any) -> None:
        if self.family != socket.AF_UNIX:
            heed(*address[:2])
        connect(self, address)

    monkeypatch.setattr(socket, "getaddrinfo", asking)
    monkeypatch.setattr(socket.socket, "connect", connecting)
    return addresses


def etcd_program() -> str:
    """Return the path of etcd, or skip the test."""
    return release_program("etcd")


def release_program(name: str) -> str:
    """Return the path of a program that releases include, or skip the test."""
    directories = [os.environ.get("HANSE_ETCD_BIN", ""), "/opt/hanse/current/bin"]
    program = shutil.which(name) or shutil.which(name, path=os.pathsep.join(d for d in directories if d))
    if program is None:
        pytest.skip(f"{name} is not installed; put it on PATH or set HANSE_ETCD_BIN to its directory")
    return program


@pytest.fixture(scope="module")
def etcd_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Run one etcd per test module. Tests isolate themselves with namespaces."""
    program = etcd_program()
    client, peer = free_ports(2)
    url, peer_url = f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
    directory = tmp_path_factory.mktemp("etcd")
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen(
            [
                program, f"--data-dir={directory / 'data'}", f"--listen-client-urls={url}",
                f"--advertise-client-urls={url}", f"--listen-peer-urls={peer_url}",
                f"--initial-advertise-peer-urls={peer_url}", f"--initial-cluster=default={peer_url}",
                "--log-level=error", "--unsafe-no-fsync",
            ],
            stdout=log,
            stderr=log,
        )  # fmt: skip
        try:
            _wait_healthy(f"{url}/health", process)
            yield url
        finally:
            process.terminate()
            process.wait(60)


def _wait_healthy(url: str, process: "subprocess.Popen[bytes]") -> None:
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        if process.poll() is not None:
            pytest.fail(f"etcd exited with {process.returncode} before it was healthy")
        try:
            with urllib.request.urlopen(url, timeout=1) as response:
                if json.load(response).get("health") == "true":
                    return
        except (urllib.error.URLError, OSError):
            time.sleep(0.05)
    pytest.fail(f"etcd at {url} was not healthy within 20 s")


@dataclass(frozen=True, slots=True)
class Api:
    """A client for the server under test. Calls return (HTTP status, decoded body)."""

    server: Apiserver
    session: aiohttp.ClientSession
    url: str

    async def call(
        self, method: str, path: str, body: Any = None, content_type: str = "application/json", **headers: str
    ) -> tuple[int, Any]:
        data = None if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
        sent = {"Content-Type": content_type} if data is not None else {}
        async with self.session.request(
            method, URL(self.url + path, encoded=True), data=data, headers={**sent, **headers}
        ) as response:
            raw = await response.read()
            return response.status, json.loads(raw) if "json" in response.content_type else raw.decode()

    async def namespace(self, name: str) -> str:
        """Create a namespace with its default ServiceAccount and return its core v1 path prefix."""
        meta = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
        assert (await self.call("POST", "/api/v1/namespaces", meta))[0] == 201
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
        assert (await self.call("POST", f"/api/v1/namespaces/{name}/serviceaccounts", account))[0] == 201
        return f"/api/v1/namespaces/{name}"


def server_options(etcd_url: str, directory: Path, *extra: str) -> options.Options:
    directory.mkdir(exist_ok=True)
    tokens = directory / "tokens.csv"
    tokens.write_text(f'{TOKEN},admin,1,"system:masters"\n')
    return options.parse(
        [
            f"--etcd-servers={etcd_url}", "--secure-port=0", "--bind-address=127.0.0.1", f"--cert-dir={directory}",
            f"--token-auth-file={tokens}", "--endpoint-reconciler-type=none",
            "--kubelet-preferred-address-types=InternalIP",
            *([] if any("--authorization-config" in flag for flag in extra) else ["--authorization-mode=Node,RBAC"]),
            *extra,
        ]
    )  # fmt: skip


@contextlib.asynccontextmanager
async def serving(etcd_url: str, directory: Path, *flags: str) -> AsyncIterator[Api]:
    """Run an API server with additional flags and yield an admin client."""
    server = Apiserver(server_options(etcd_url, directory, *flags))
    context = ssl.create_default_context(cafile=server.serving[0])
    async with server.run():
        connector = aiohttp.TCPConnector(ssl=context)
        headers = {"Authorization": f"Bearer {TOKEN}"}
        async with aiohttp.ClientSession(connector=connector, headers=headers) as session:
            yield Api(server, session, f"https://127.0.0.1:{server.port}")
            await asyncio.sleep(0)


@pytest.fixture
def store_url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """Return the store URL for the server under test: etcd, or an embedded store with BOTH_STORES."""
    if getattr(request, "param", "etcd") == "etcd":
        return str(request.getfixturevalue("etcd_url"))
    if "etcd_url" in request.fixturenames:
        pytest.skip(NEEDS_SHARED_STORE)
    return f"embedded://{tmp_path}/store.db"


BOTH_STORES = pytest.mark.parametrize("store_url", ["etcd", "embedded"], indirect=True)
"""A pytestmark that runs each test on both etcd and the embedded store."""


@pytest.fixture
async def api(store_url: str, tmp_path: Path) -> AsyncIterator[Api]:
    async with serving(store_url, tmp_path) as running:
        yield running
