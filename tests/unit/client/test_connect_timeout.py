"""A client waits longer for its only server if that is too busy for a TLS handshake. Otherwise it tries the next."""

import socket

import aiohttp
import pytest

from cluster.client import server_pool
from cluster.client.kubeconfig import ClientConfig
from cluster.machinery.status_errors import ServiceUnavailable


@pytest.mark.parametrize(("servers", "expected"), [(1, [0.01, 0.02, 0.04, 0.04]), (2, [0.01] * 12)])
async def test_connect_timeout_grows_only_without_another_server(monkeypatch, servers, expected):
    waits, request = [], aiohttp.ClientSession.request

    def recording(session, *arguments, **options):
        waits.append(options["timeout"].sock_connect)
        return request(session, *arguments, **options)

    monkeypatch.setattr(server_pool, "CONNECT_TIMEOUT", 0.01)
    monkeypatch.setattr(server_pool, "MAX_CONNECT_TIMEOUT", 0.04)
    monkeypatch.setattr(aiohttp.ClientSession, "request", recording)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        config = ClientConfig(servers=(f"https://127.0.0.1:{silent.getsockname()[1]}",) * servers)
        async with server_pool.ServerPool(config) as pool:
            for _ in range(4):
                with pytest.raises(ServiceUnavailable):
                    await pool.request("POST", "/")

    assert waits == expected
