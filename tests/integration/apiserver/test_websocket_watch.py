"""Watches over WebSockets, as browsers and web consoles open them."""

import asyncio
import base64
import datetime as dt
import json
import ssl
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.integration.conftest import TOKEN, Api, serving
from tests.waiting import TIMEOUT

TOKEN_PROTOCOL = "base64url.bearer.authorization.k8s.io." + base64.urlsafe_b64encode(TOKEN.encode()).decode().rstrip(
    "="
)
PROTOCOL = "base64.binary.k8s.io"


async def event(socket: aiohttp.ClientWebSocketResponse) -> dict[str, Any]:
    """Return the next event that is not a bookmark."""
    while True:
        received: dict[str, Any] = await socket.receive_json(timeout=TIMEOUT)
        if received["type"] != "BOOKMARK":
            return received


def watched(api: Api, path: str) -> str:
    return f"{api.url}{path}?watch=1&allowWatchBookmarks=true"


def config(name: str, size: int = 1) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": "é" * size}}


async def test_events_come_as_text_frames_of_any_size(api: Api) -> None:
    path = await api.namespace("framed")
    maps = f"{path}/configmaps"
    await api.call("POST", maps, config("before"))
    async with api.session.ws_connect(watched(api, maps), max_msg_size=0) as socket:
        first = await event(socket)
        assert (first["type"], first["object"]["metadata"]["name"]) == ("ADDED", "before")
        for size in (1, 100, 5_000, 40_000):
            await api.call("POST", maps, config(f"of-{size}", size))
            added = await event(socket)
            assert (added["type"], len(added["object"]["data"]["text"])) == ("ADDED", size)
        await asyncio.gather(*(api.call("POST", maps, config(f"one-of-many-{i}")) for i in range(20)))
        names = {(await event(socket))["object"]["metadata"]["name"] for _ in range(20)}
        assert names == {f"one-of-many-{i}" for i in range(20)}
        await api.call("DELETE", f"{maps}/before")
        assert (await event(socket))["type"] == "DELETED"


async def test_token_is_accepted_as_a_subprotocol(api: Api) -> None:
    path = await api.namespace("of-a-browser")
    origin = {"Origin": "https://console.example.com"}
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=False)) as browser:
        url = watched(api, f"{path}/configmaps")
        async with browser.ws_connect(url, protocols=[PROTOCOL, TOKEN_PROTOCOL], headers=origin) as socket:
            assert socket.protocol == PROTOCOL
            await api.call("POST", f"{path}/configmaps", config("new"))
            assert (await event(socket))["object"]["metadata"]["name"] == "new"
        with pytest.raises(aiohttp.WSServerHandshakeError) as rejected:
            await browser.ws_connect(url, protocols=[PROTOCOL, TOKEN_PROTOCOL[:-4] + "AAAA"])
        assert rejected.value.status == 401


async def test_origin_does_not_matter_with_a_bearer_token_in_the_header(api: Api) -> None:
    origin = {"Origin": "https://ui.example.test"}
    async with api.session.ws_connect(watched(api, "/api/v1/namespaces"), headers=origin) as socket:
        assert (await event(socket))["type"] == "ADDED"


async def test_cross_origin_page_cannot_use_browser_credentials(etcd_url: str, tmp_path: Path) -> None:
    now = dt.datetime.now(dt.UTC)
    authority = make_authority("clients", now=now)
    user = CertificateContent("jane", ("system:masters",), usages=(Usage.CLIENT,))
    pair = issue_key_pair(authority, user, now=now, lifetime=dt.timedelta(hours=1))
    (tmp_path / "ca.crt").write_bytes(authority.certificate_pem)
    (tmp_path / "jane.pem").write_bytes(pair.certificate_pem + pair.key_pem)
    async with serving(etcd_url, tmp_path, f"--client-ca-file={tmp_path / 'ca.crt'}") as api:
        context = ssl.create_default_context(cafile=api.server.serving[0])
        context.load_cert_chain(tmp_path / "jane.pem")
        url = watched(api, "/api/v1/namespaces")
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context)) as browser:
            for protocols in ([], [PROTOCOL, TOKEN_PROTOCOL[:-4] + "AAAA"]):
                with pytest.raises(aiohttp.WSServerHandshakeError) as rejected:
                    await browser.ws_connect(url, protocols=protocols, headers={"Origin": "https://evil.example.com"})
                assert rejected.value.status == 403
            for near in (
                *({"Origin": origin} for origin in (api.url, "http://localhost", "http://127.0.0.1:8001")),
                {"Origin": "https://localhost.test", "Host": "localhost.test:443"},
                {"Origin": "http://localhost.test:443", "Host": "localhost.test"},
            ):
                async with browser.ws_connect(url, headers=near) as socket:
                    assert (await event(socket))["type"] == "ADDED"


async def test_expired_version_sends_an_error_and_closes_the_socket(api: Api, etcd_url: str, tmp_path: Path) -> None:
    path = await api.namespace("too-old")
    await api.call("POST", f"{path}/configmaps", config("some"))
    async with (
        serving(etcd_url, tmp_path / "later") as later,  # this server has no earlier history
        later.session.ws_connect(f"{watched(later, '/api/v1/configmaps')}&resourceVersion=1") as socket,
    ):
        reported = await event(socket)
        assert (reported["type"], reported["object"]["code"]) == ("ERROR", 410)
        assert (await socket.receive(timeout=TIMEOUT)).type in (aiohttp.WSMsgType.CLOSE, aiohttp.WSMsgType.CLOSED)


async def test_watch_ends_on_timeout_or_client_disconnect(api: Api) -> None:
    path = await api.namespace("ending")
    async with api.session.ws_connect(f"{watched(api, f'{path}/configmaps')}&timeoutSeconds=1") as socket:
        while (reported := await socket.receive(timeout=TIMEOUT)).type == aiohttp.WSMsgType.TEXT:
            assert json.loads(reported.data)["type"] == "BOOKMARK"
        assert reported.type == aiohttp.WSMsgType.CLOSE
    watcher = api.server.watcher
    async with api.session.ws_connect(watched(api, f"{path}/configmaps")) as socket:
        await socket.send_str("this message is ignored")
        async with asyncio.timeout(TIMEOUT):
            while not watcher.watching:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
    async with asyncio.timeout(TIMEOUT):
        while watcher.watching:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
