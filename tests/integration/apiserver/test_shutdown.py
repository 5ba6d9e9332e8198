"""An API server that shuts down finishes its requests and leaves no connection open."""

import asyncio
import json
import socket
import ssl
import time
from pathlib import Path

import psutil
import pytest

from cluster.apiserver import app
from cluster.apiserver.app import Apiserver
from cluster.apiserver.audit.log_file import LogFile
from tests.integration.apiserver.raw_connection import BYPASS_FAST_PATH, request, wire
from tests.integration.conftest import server_options
from tests.waiting import TIMEOUT, until


async def _started(etcd_url: str, directory: Path, *flags: str):
    """Return a running server, and a function that starts its shutdown in a task."""
    server = Apiserver(server_options(etcd_url, directory, *flags))
    running = server.run()
    await running.__aenter__()
    return server, lambda: asyncio.create_task(running.__aexit__(None, None, None))


def _create_namespace(name: str, *headers: str) -> bytes:
    body = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}).encode()
    return request("/api/v1/namespaces", *headers, method="POST", body=body)


async def test_shutdown_finishes_requests_and_closes_connections(
    etcd_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server, stop = await _started(etcd_url, tmp_path, "--shutdown-delay-duration=1s")
    checked = asyncio.Event()
    monkeypatch.setattr(type(server.background), "leave", lambda *_: checked.wait())  # the step before the delay
    async with wire(server) as slow, wire(server) as client, wire(server) as idle:
        whole = _create_namespace("while-stopping")
        slow.writer.write(whole[:-5])
        assert (await idle.ask("/version")).status == 200
        stopping = stop()
        await until(lambda: server.in_flight.draining, "the start of the shutdown")
        ready = await client.ask("/readyz")
        assert ready.status == 500
        assert b"[-]shutdown failed" in ready.body
        assert b"Connection: close" in ready.head
        assert await client.ends() == b""
        began = time.monotonic()
        checked.set()
        assert await idle.ends() == b""
        assert time.monotonic() - began >= 1, "the server did not wait for the shutdown delay"
        assert not stopping.done()
        slow.writer.write(whole[-5:])
        assert (await slow.answer()).status == 201
        await asyncio.wait_for(stopping, TIMEOUT)


async def test_shutdown_closes_idle_and_watch_connections_before_it_drains(etcd_url: str, tmp_path: Path) -> None:
    server, stop = await _started(etcd_url, tmp_path)
    async with wire(server) as slow, wire(server) as idle, wire(server) as watching:
        whole = _create_namespace("while-draining", BYPASS_FAST_PATH)
        slow.writer.write(whole[:-5])
        assert (await idle.ask("/readyz")).status == 200
        watching.writer.write(request("/api/v1/namespaces/empty/configmaps?watch=true"))
        await asyncio.wait_for(watching.reader.readuntil(b"\r\n\r\n"), TIMEOUT)
        stopping = stop()
        assert await idle.ends() == b""
        assert await watching.ends() == b"0\r\n\r\n"
        slow.writer.write(whole[-5:])
        assert (await slow.answer()).status == 201
        await asyncio.wait_for(stopping, TIMEOUT)


async def test_a_leader_keeps_its_connection_until_the_watches_have_ended(
    etcd_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server, stop = await _started(etcd_url, tmp_path)
    end_all, checked = server.watcher.end_all, asyncio.Event()

    async def end_many_watches():
        await checked.wait()
        await end_all()

    monkeypatch.setattr(server.watcher, "end_all", end_many_watches)
    leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "kube-scheduler"}}
    async with wire(server) as leader:
        leader.writer.write(request(leases, method="POST", body=json.dumps(lease).encode()))
        assert (await leader.answer()).status == 201
        stopping = stop()
        await until(lambda: server.in_flight.draining, "the start of the shutdown")
        for _ in range(2):
            current = await leader.ask(f"{leases}/kube-scheduler")
            leader.writer.write(request(f"{leases}/kube-scheduler", method="PUT", body=current.body))
            assert (await leader.answer()).status == 200
        checked.set()
        assert await leader.ends() == b""
        await asyncio.wait_for(stopping, TIMEOUT)


async def test_shutdown_waits_for_a_write_that_the_fast_path_has_partly_received(etcd_url: str, tmp_path: Path) -> None:
    server, stop = await _started(etcd_url, tmp_path)
    async with wire(server) as slow, wire(server) as idle:
        whole = _create_namespace("partly-received")
        slow.writer.write(whole[:-5])
        assert (await idle.ask("/readyz")).status == 200
        stopping = stop()
        assert await idle.ends() == b""
        slow.writer.write(whole[-5:])
        assert (await slow.answer()).status == 201
        await asyncio.wait_for(stopping, TIMEOUT)


async def test_shutdown_waits_for_a_request_that_is_being_authenticated(
    etcd_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(app, "DRAIN_SECONDS", 0.01)
    server, stop = await _started(etcd_url, tmp_path)
    authenticate, arrived = server.security.authenticate, asyncio.Event()

    async def slow_webhook(*arguments):
        arrived.set()
        await asyncio.sleep(2.5)  # aiohttp may round each of its two timeouts up to a second
        return await authenticate(*arguments)

    async with wire(server) as client:
        monkeypatch.setattr(type(server.security), "authenticate", staticmethod(slow_webhook))
        client.writer.write(_create_namespace("authenticated-late", BYPASS_FAST_PATH))
        await asyncio.wait_for(arrived.wait(), TIMEOUT)
        stopping = stop()
        assert (await client.answer()).status == 201
        await asyncio.wait_for(stopping, TIMEOUT)


@pytest.mark.parametrize("headers", [(), (BYPASS_FAST_PATH,)], ids=["fast path", "handler"])
async def test_shutdown_waits_for_a_stored_write_whose_audit_event_is_being_logged(
    etcd_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, headers: tuple[str, ...]
) -> None:
    rules = [{"level": "Metadata", "verbs": ["create"], "omitStages": ["RequestReceived"]}]
    (tmp_path / "policy").write_text(json.dumps({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules}))
    logging, logged = asyncio.Event(), asyncio.Event()

    async def slow_disk(*_):
        logging.set()
        await logged.wait()

    monkeypatch.setattr(LogFile, "deliver", slow_disk)
    flags = f"--audit-policy-file={tmp_path}/policy", f"--audit-log-path={tmp_path}/log", "--audit-log-mode=blocking"
    server, stop = await _started(etcd_url, tmp_path, *flags)
    async with wire(server) as client:
        client.writer.write(_create_namespace(f"audited-{len(headers)}", *headers))
        await asyncio.wait_for(logging.wait(), TIMEOUT)
        stopping = stop()
        await until(lambda: server.in_flight.draining, "the start of the shutdown")
        is_drained = await server.in_flight.drained(0)
        logged.set()
        assert (await client.answer()).status == 201
        await asyncio.wait_for(stopping, TIMEOUT)
    assert not is_drained


def _sockets(server: Apiserver) -> list[str]:
    """Return the state of each socket that this process has open on the server's port."""
    return [
        connection.status
        for connection in psutil.Process().net_connections("tcp")
        if connection.laddr.port == server.port
    ]


async def test_shutdown_closes_a_connection_that_has_not_finished_its_handshake(etcd_url: str, tmp_path: Path) -> None:
    server, stop = await _started(etcd_url, tmp_path)
    with socket.create_connection(("127.0.0.1", server.port)):
        async with wire(server):  # accepted later, so the other handshake has started
            await until(lambda: _sockets(server).count(psutil.CONN_ESTABLISHED) == 2)
        await asyncio.wait_for(stop(), TIMEOUT)
        assert _sockets(server) == []


async def test_shutdown_closes_a_connection_whose_client_ignores_the_tls_close(etcd_url: str, tmp_path: Path) -> None:
    """Browsers and connection pools do not read from an idle connection."""
    server, stop = await _started(etcd_url, tmp_path)
    context = ssl.create_default_context(cafile=server.serving[0])
    with context.wrap_socket(socket.socket(), server_hostname="127.0.0.1") as idle:
        await asyncio.to_thread(idle.connect, ("127.0.0.1", server.port))
        idle.sendall(request("/version"))
        assert (await asyncio.to_thread(idle.recv)).startswith(b"HTTP/1.1 200")
        await asyncio.wait_for(stop(), TIMEOUT)
        assert _sockets(server) == []
