"""Host names are resolved concurrently, so an unresponsive name server blocks no other client."""

import asyncio
import socket
import threading
from typing import Any

import pytest
from aiohttp import web

from cluster.api.resources import PODS
from cluster.client.host_lookup import NameLookup
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ServiceUnavailable

MANY = 64
"""More than the event loop's number of resolver threads."""


async def test_hanging_lookups_do_not_block_other_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    silent, real = threading.Event(), socket.getaddrinfo
    requested: set[str] = set()

    def look_up(host: str, *arguments: Any, **named: Any) -> Any:
        if not host.startswith("silent-"):
            return real("127.0.0.1", *arguments, **named)
        requested.add(host)
        silent.wait(20)
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    async def pods(_request: web.BaseRequest) -> web.Response:
        return web.json_response({"items": []})

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    runner = web.ServerRunner(web.Server(pods), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    port = runner.addresses[0][1]
    lost = [ApiClient(ClientConfig(servers=(f"http://silent-{at}.test:{port}",))) for at in range(MANY)]
    waiting = [asyncio.create_task(client.list(PODS)) for client in lost]
    try:
        async with ApiClient(ClientConfig(servers=(f"http://well.test:{port}",))) as client:
            while len(requested) < MANY:  # noqa: ASYNC110 - appended by resolver threads
                await asyncio.sleep(0.001)
            assert await client.list(PODS) == {"items": []}
            assert not any(task.done() for task in waiting)
    finally:
        silent.set()
        results = await asyncio.gather(*waiting, return_exceptions=True)
        for client in lost:
            await client.close()
        await runner.cleanup()
    assert all(isinstance(result, ServiceUnavailable) for result in results)
    assert "name resolution" in str(results[0])


async def test_results_include_ipv6_scope_id(monkeypatch: pytest.MonkeyPatch) -> None:
    addresses = [
        (socket.AF_INET, socket.SOCK_STREAM, 6, "", ("192.0.2.1", 443)),
        (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("2001:db8::1", 443, 0, 0)),
        (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("fe80::1", 443, 0, 2)),
    ]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: addresses)

    response = await NameLookup().resolve("api.test", 443, socket.AF_UNSPEC)

    assert [entry["host"] for entry in response] == ["192.0.2.1", "2001:db8::1", "fe80::1%2"]


async def test_invalid_host_name_raises_os_error() -> None:
    with pytest.raises(OSError, match="is not a valid host name"):
        await NameLookup().resolve("a" * 64 + ".test", 443)
