"""Tests raw connections: the fast path and the handler respond identically, and no client can block the server."""

import asyncio
import json
import os
import re
import ssl
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.apiserver.app import Apiserver
from cluster.apiserver.fast_path import connection
from cluster.apiserver.fast_path.reads import FastReads
from cluster.pki.service_account_key import make_service_account_key
from cluster.store.cacher import Cacher, CatchUpCallback
from tests.integration.apiserver.config_maps import fill
from tests.integration.apiserver.raw_connection import BYPASS_FAST_PATH, RawConnection, leave, request, wire
from tests.integration.conftest import TOKEN, Api, server_options
from tests.ports import free_ports
from tests.waiting import TIMEOUT, until


@pytest.fixture
def fast_path_calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Record the collection of each read that the fast path serves."""
    paths: list[str] = []
    body_parts = FastReads.body_parts

    def noting(self: FastReads, read: object) -> object:
        parts = body_parts(self, read)  # type: ignore[arg-type]
        if parts is not None:
            paths.append(read.cached_route.route.path)  # type: ignore[attr-defined]
        return parts

    monkeypatch.setattr(FastReads, "body_parts", noting)
    return paths


def without_date(head: bytes) -> bytes:
    return re.sub(rb"Date: [^\r]*", b"Date:", head)


async def test_fast_path_and_handler_return_identical_responses(api: Api, fast_path_calls: list[str]) -> None:
    path = await fill(api, "same-answers", 7)
    partial = "Accept: application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
    questions: list[tuple[str, list[str]]] = [
        (f"{path}/c1", []),
        (f"{path}/c1?resourceVersion=0", []),
        (f"{path}/c1", [partial]),
        (f"{path}/c1?timeout=5s", ["Accept: application/vnd.kubernetes.protobuf, application/json", "User-Agent: a/1"]),
        (path, []),
        (f"{path}?labelSelector=half%3Deven", []),
        (f"{path}?labelSelector=half+in+(even),!x&resourceVersion=0", []),
        (f"{path}?fieldSelector=metadata.name%3Dc2", []),
        (f"{path}?limit=3", []),
        ("/api/v1/nodes", []),
        ("/apis/rbac.authorization.k8s.io/v1/clusterroles/system:node", []),
    ]
    async with wire(api.server) as client:
        for query, headers in questions:
            for _ in range(3):  # built, built and cached, served from the cache
                before = len(fast_path_calls)
                here = await client.ask(query, *headers)
                assert len(fast_path_calls) == before + 1, query
                existing = await client.ask(query, *headers, BYPASS_FAST_PATH)
                assert len(fast_path_calls) == before + 1
                assert (here.status, here.body) == (200, existing.body), query
                assert without_date(here.head) == without_date(existing.head)


async def test_requests_unsupported_by_the_fast_path_go_to_the_handler(api: Api, fast_path_calls: list[str]) -> None:
    path = await fill(api, "behind", 1)
    async with wire(api.server) as client:
        for query, headers, status in [
            (f"{path}/none", [], 404),
            (f"{path}/c0?resourceVersion=x", [], 500),
            (f"{path}?labelSelector=%3D", [], 400),
            (f"{path}?continue=x", [], 400),
            (f"{path}?timeout=soon", [], 400),
            (f"{path}/c0?timeout=soon", [], 400),
            (f"{path}/c0", ["Accept: text/html"], 406),
            (f"{path}/%2e%2e", [], 400),
            ("/api/v1/nothing/x", [], 404),
        ]:
            assert (await client.ask(query, *headers)).status == status, query
        callback = await client.ask(f"{path}/c0?timeout=soon")
        assert b"invalid timeout specified in the request URL" in callback.body
        assert (await client.ask(f"{path}/c0", token="wrong")).status == 401
        assert (await client.ask(f"{path}/c0", "Impersonate-User: nobody")).status == 403
        head = await client.ask(f"{path}/c0", method="HEAD")
        assert (head.status, head.body) == (200, b"")
        assert fast_path_calls == []
        assert (await client.ask(f"{path}/c0")).status == 200
        assert len(fast_path_calls) == 1


async def test_fragmented_and_pipelined_requests_are_served_in_order(
    api: Api, fast_path_calls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    path = await fill(api, "pieces", 4)
    async with wire(api.server) as client:
        for byte in request(f"{path}/c0"):
            client.writer.write(bytes([byte]))
            await asyncio.sleep(0)
        assert b'"name":"c0"' in (await client.answer()).body
    async with wire(api.server) as client:
        client.writer.write(b"".join(request(f"{path}/c{at}") for at in (3, 1, 2, 0)))
        assert [json.loads((await client.answer()).body)["metadata"]["name"] for _ in range(4)] == [
            "c3", "c1", "c2", "c0",
        ]  # fmt: skip
    async with wire(api.server) as client:
        # A consistent read waits for the store, and later requests wait for that read.
        waiting: list[CatchUpCallback] = []
        with monkeypatch.context() as patch:
            patch.setattr(Cacher, "when_current", lambda _, callback: waiting.append(callback))
            for at in (3, 1, 2, 0):
                client.writer.write(request(f"{path}/c{at}"))
                await asyncio.sleep(0.02)
        (first,) = waiting
        api.server.cache.when_current(first)
        assert [json.loads((await client.answer()).body)["metadata"]["name"] for _ in range(4)] == [
            "c3", "c1", "c2", "c0",
        ]  # fmt: skip
    assert len(fast_path_calls) == 1


async def test_request_inside_a_body_is_not_served(api: Api, fast_path_calls: list[str]) -> None:
    path = await fill(api, "inside", 1)
    text = request(f"{path}/c0").decode()
    obj = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "holder"}, "data": {"text": text}}
    body = json.dumps(obj, indent=1).encode()
    async with wire(api.server) as client:
        whole = request(path, method="POST", body=body)
        cut = whole.index(b"GET ")
        client.writer.write(whole[:cut])
        await client.writer.drain()
        await asyncio.sleep(0.1)
        client.writer.write(whole[cut:])
        assert (await client.answer()).status == 201
        assert fast_path_calls == []
        # The body's length is known, so the next request takes the fast path again.
        assert (await client.ask(f"{path}/c0")).status == 200
        assert len(fast_path_calls) == 1
        # The end of a chunked body is not tracked, so the handler serves all later requests.
        chunked = request(path, "Transfer-Encoding: chunked", "Content-Type: application/json", method="POST")
        client.writer.write(chunked + b"2\r\n{}\r\n0\r\n\r\n")
        assert (await client.answer()).status in (400, 422)
        assert (await client.ask(f"{path}/c0")).status == 200
        assert len(fast_path_calls) == 1


async def test_revoked_permissions_apply_to_open_connections(etcd_url: str, tmp_path: Path) -> None:
    options = server_options(etcd_url, tmp_path)
    tokens = tmp_path / "tokens.csv"
    tokens.write_text(tokens.read_text() + 'reader-token,cached-reader,7,""\n')
    server = Apiserver(options)
    group = "rbac.authorization.k8s.io"
    binding = {
        "apiVersion": f"{group}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "cached-reader"},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": "cached-reader"}],
    }
    path = "/api/v1/namespaces/default/configmaps"
    bindings = f"/apis/{group}/v1/clusterrolebindings"
    async with server.run(), wire(server) as admin, wire(server) as reader:
        admin.writer.write(request(bindings, method="POST", body=json.dumps(binding).encode()))
        assert (await admin.answer()).status == 201
        for _ in range(2):
            await admin.ask(bindings)  # a consistent read, so the cache has the binding
            assert (await reader.ask(path, token="reader-token")).status == 200
        assert (await admin.ask(f"{bindings}/cached-reader", method="DELETE")).status == 200
        await admin.ask(bindings)
        assert (await reader.ask(path, token="reader-token")).status == 403
        tokens.write_text(f'{TOKEN},admin,1,"system:masters"\n')
        for _ in range(500):
            if (await reader.ask(path, token="reader-token")).status == 401:
                break
            await asyncio.sleep(0.1)
        assert (await reader.ask(path, token="reader-token")).status == 401


async def test_fast_path_accepts_service_account_token_until_the_account_is_deleted(
    etcd_url: str, tmp_path: Path, fast_path_calls: list[str]
) -> None:
    key, public = make_service_account_key(temporary=True)
    (tmp_path / "sa.key").write_bytes(key)
    (tmp_path / "sa.pub").write_bytes(public)
    options = server_options(
        etcd_url,
        tmp_path,
        f"--service-account-key-file={tmp_path / 'sa.pub'}",
        f"--service-account-signing-key-file={tmp_path / 'sa.key'}",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--authorization-mode=AlwaysAllow",
    )
    server = Apiserver(options)
    accounts = "/api/v1/namespaces/default/serviceaccounts"
    async with server.run(), wire(server) as client:
        account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "cached"}}
        client.writer.write(request(accounts, method="POST", body=json.dumps(account).encode()))
        assert (await client.answer()).status == 201
        requested = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
        client.writer.write(request(f"{accounts}/cached/token", method="POST", body=json.dumps(requested).encode()))
        token = json.loads((await client.answer()).body)["status"]["token"]
        assert [(await client.ask(accounts, token=token)).status for _ in range(3)] == [200] * 3
        assert len(fast_path_calls) == 2
        assert (await client.ask(f"{accounts}/cached", method="DELETE")).status == 200
        assert (await client.ask(accounts, token=token)).status == 401


async def test_slow_reader_receives_a_complete_large_list(api: Api, fast_path_calls: list[str]) -> None:
    path = await fill(api, "slow-reader", 60, size=100_000)
    async with wire(api.server) as client:
        client.writer.write(request(f"{path}?resourceVersion=0"))
        await asyncio.sleep(0.5)
        client.writer.write(request(f"{path}/c1"))
        response = await client.answer()
        assert len(json.loads(response.body)["items"]) == 60
        assert json.loads((await client.answer()).body)["metadata"]["name"] == "c1"
        assert len(fast_path_calls) == 2


async def test_incomplete_headers_time_out_and_close_the_connection(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "HEAD_SECONDS", 0.5)
    async with wire(api.server) as slow, wire(api.server) as idle:
        slow.writer.write(b"GET /version HTTP/1.1\r\nHost: a\r\n")

        async def drip() -> None:
            while not slow.writer.transport.is_closing():
                slow.writer.write(b"X: y\r\n")
                await asyncio.sleep(0.1)

        dripping = asyncio.create_task(drip())
        assert await slow.ends() == b""
        dripping.cancel()
        # A client that is waiting for a response does not time out.
        assert (await idle.ask("/version")).status == 200
    context = ssl.create_default_context(cafile=api.server.serving[0])
    reader, writer = await asyncio.open_connection("127.0.0.1", api.server.port, ssl=context)
    assert await asyncio.wait_for(reader.read(), TIMEOUT) == b""
    await leave(writer)


async def test_incomplete_body_gets_504(etcd_url: str, tmp_path: Path) -> None:
    server = Apiserver(server_options(etcd_url, tmp_path, "--request-timeout=700ms"))
    async with server.run(), wire(server) as client:
        whole = request("/api/v1/namespaces", method="POST", body=b"{" + b" " * 99)
        client.writer.write(whole[:-50])
        response = await client.answer()
        assert response.status == 504
        callback = json.loads(response.body)
        assert callback["reason"] == "Timeout"
        assert callback["message"] == "Timeout: request did not complete within the allotted timeout"
        assert await client.ends() == b""
        async with wire(server) as other:
            assert (await other.ask("/api/v1/namespaces")).status == 200


async def test_malformed_request_gets_a_one_line_error(api: Api) -> None:
    long = "x" * (connection.HEAD_LIMIT + 1)
    for data, status in [
        (b"\x00\x01nonsense\r\n\r\n", 400),
        (b"GET /version HTTP/1.1\r\nBad Header: x\r\n\r\n", 400),
        (b"GET /version HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n", 400),
        (request("/version", f"X-Long: {long}"), 431),
        (request("/" + long), 431),
        (request("/version", *(f"X-{at}: y" for at in range(9000))), 400),
    ]:
        async with wire(api.server) as client:
            client.writer.write(data)
            response = await client.answer()
            assert response.status == status, data[:60]
            assert len(response.body) < 100
            assert await client.ends() == b""


async def test_expect_100_continue_is_honored(api: Api) -> None:
    body = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "expected"}}).encode()
    async with wire(api.server) as client:
        whole = request("/api/v1/namespaces", "Expect: 100-continue", method="POST", body=body)
        client.writer.write(whole[: -len(body)])
        assert (await client.answer()).status == 100
        client.writer.write(body)
        assert (await client.answer()).status == 201


def test_server_out_of_file_descriptors_serves_open_connections_and_recovers(etcd_url: str, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    tokens = tmp_path / "tokens.csv"
    tokens.write_text(f'{TOKEN},admin,1,"system:masters"\n')
    command = (
        f"ulimit -n 80; exec {sys.executable} -m cluster.apiserver --etcd-servers={etcd_url} --secure-port={port} "
        f"--bind-address=127.0.0.1 --cert-dir={tmp_path} --token-auth-file={tokens} --endpoint-reconciler-type=none"
    )
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(["bash", "-c", command], stdout=log, stderr=log)
    try:
        asyncio.run(_exhaust(port, tmp_path / "apiserver.crt", process.pid))
        assert process.poll() is None
    finally:
        process.terminate()
        process.wait(20)


async def _exhaust(port: int, certificate: Path, pid: int) -> None:
    async def connect() -> RawConnection:
        context = ssl.create_default_context(cafile=str(certificate))
        return RawConnection(*await asyncio.open_connection("127.0.0.1", port, ssl=context))

    for _ in range(500):
        try:
            first = await connect()
            if (await first.ask("/readyz")).status == 200:
                break
            await leave(first.writer)
        except OSError:
            pass
        await asyncio.sleep(0.1)
    held: list[asyncio.StreamWriter] = []
    for _ in range(150):
        try:
            _, writer = await asyncio.wait_for(asyncio.open_connection("127.0.0.1", port), TIMEOUT)
            held.append(writer)
        except (OSError, TimeoutError):
            break
    await until(lambda: len(os.listdir(f"/proc/{pid}/fd")) >= 78, "the server to run out of file descriptors")
    assert (await first.ask("/version")).status == 200
    for writer in held:
        await leave(writer)
    for _ in range(500):
        try:
            again = await connect()
        except OSError:
            await asyncio.sleep(0.1)
            continue
        assert (await again.ask("/version")).status == 200
        await leave(again.writer)
        await leave(first.writer)
        return
    pytest.fail("no new connection was accepted after file descriptors were released")
