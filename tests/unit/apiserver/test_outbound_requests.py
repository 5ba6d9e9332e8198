"""Tests that outbound requests to webhooks and OIDC issuers use proxies and credentials as kube-apiserver does."""

import base64
import datetime as dt
import json
import ssl
import stat
import textwrap
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from cluster.apiserver.authentication.oidc.claims import ClaimMapping
from cluster.apiserver.authentication.oidc.configuration import IssuerSettings
from cluster.apiserver.authentication.oidc.key_set import KeySet
from cluster.apiserver.webhooks.client import Address, CallError, WebhookClient
from cluster.apiserver.webhooks.kubeconfig import KubeconfigWebhook, WebhookError, load_config
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.fakes.proxy_server import ProxyServer

AUTHORITY = make_authority("ca", now=dt.datetime.now(dt.UTC))
HOST = "hook.example"
KEY = {
    "kty": "EC",
    "crv": "P-256",
    "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
    "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0",
    "kid": "one",
}
"""Source: RFC 7515, A.3."""


@dataclass
class ProxiedServer:
    """A server named hook.example, reachable only through the proxy."""

    port: int
    proxy: ProxyServer
    status: int = 200
    authorized: list[str] = field(default_factory=list)


@pytest.fixture
async def proxied_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ProxiedServer]:
    pair = issue_key_pair(
        AUTHORITY, CertificateContent(HOST, dns_names=(HOST,), usages=(Usage.SERVER,)), now=dt.datetime.now(dt.UTC)
    )
    (tmp_path / "pair").write_bytes(pair.certificate_pem + pair.key_pem)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "pair")

    async def response(request: web.BaseRequest) -> web.Response:
        server.authorized.append(request.headers.get("Authorization", ""))
        documents = {
            "/.well-known/openid-configuration": {"issuer": f"https://{HOST}", "jwks_uri": f"https://{HOST}/keys"},
            "/keys": {"keys": [KEY]},
        }
        return web.json_response(documents.get(request.path, {"kind": "Review"}), status=server.status)

    runner = web.ServerRunner(web.Server(response), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
    port = runner.addresses[0][1]
    async with ProxyServer(f"127.0.0.1:{port}") as proxy:
        server = ProxiedServer(port, proxy)
        monkeypatch.setenv("HTTPS_PROXY", proxy.url())
        monkeypatch.delenv("NO_PROXY", raising=False)
        yield server
    await runner.cleanup()


class NoServices:
    """A resolver without any Services."""

    def resolve(self, *_: Any) -> Any:
        raise AssertionError


async def test_issuer_keys_are_fetched_through_a_proxy(proxied_server: ProxiedServer) -> None:
    authority = AUTHORITY.certificate_pem.decode()
    keys = KeySet(IssuerSettings(f"https://{HOST}", ("a",), ClaimMapping("sub"), authority_pem=authority))
    assert len(await keys.candidates("one")) == 1
    assert proxied_server.proxy.asked == [f"{HOST}:443"] * 2


@pytest.mark.parametrize("status", [200, 201, 206])
async def test_admission_webhook_behind_a_proxy_can_return_any_success_status(
    status: int, proxied_server: ProxiedServer
) -> None:
    proxied_server.status = status
    client = WebhookClient(NoServices())  # type: ignore[arg-type]
    address = Address(f"https://{HOST}/admit", None, AUTHORITY.certificate_pem)
    assert await client.post(address, {}, 10) == {"kind": "Review"}
    assert proxied_server.proxy.asked == [f"{HOST}:443"]
    proxied_server.status = 207
    with pytest.raises(CallError):
        await client.post(address, {}, 10)
    await client.close()


def kubeconfig(folder: Path, server: str, user: dict[str, Any], **cluster: str) -> str:
    """Write a kubeconfig whose CA is wrapped at 76 characters, as `base64` does."""
    authority = "\n".join(textwrap.wrap(base64.b64encode(AUTHORITY.certificate_pem).decode(), 76))
    held = {"server": server, "certificate-authority-data": authority, **cluster}
    text = {"clusters": [{"name": "c", "cluster": held}], "users": [{"name": "u", "user": user}]}
    (folder / "hook.conf").write_text(json.dumps(text))
    return str(folder / "hook.conf")


async def test_webhook_kubeconfig_supports_standard_kubeconfig_features(
    proxied_server: ProxiedServer, tmp_path: Path
) -> None:
    plugin = tmp_path / "plugin"
    response = {"kind": "ExecCredential", "apiVersion": "client.authentication.k8s.io/v1", "status": {"token": "given"}}
    plugin.write_text(f"#!/bin/sh\necho run >> {tmp_path}/runs\necho '{json.dumps(response)}'\n")
    plugin.chmod(plugin.stat().st_mode | stat.S_IXUSR)
    how = {"apiVersion": response["apiVersion"], "command": "./plugin", "interactiveMode": "Never"}
    for server, more, requested in (
        (f"https://{HOST}/hook", {}, [f"{HOST}:443"]),
        (f"https://127.0.0.1:{proxied_server.port}", {"tls-server-name": HOST}, []),
        (
            "https://192.0.2.1:6443",
            {"tls-server-name": HOST, "proxy-url": proxied_server.proxy.url()},
            ["192.0.2.1:6443"],
        ),
    ):
        proxied_server.proxy.asked.clear()
        hook = KubeconfigWebhook(load_config(kubeconfig(tmp_path, server, {"exec": how}, **more)))
        assert await hook.post(b"{}") == {"kind": "Review"}
        await hook.close()
        assert (proxied_server.authorized[-1], proxied_server.proxy.asked) == ("Bearer given", requested)
    proxied_server.status = 401
    before = len((tmp_path / "runs").read_text().split())
    hook = KubeconfigWebhook(load_config(kubeconfig(tmp_path, f"https://{HOST}/hook", {"exec": how})))
    with pytest.raises(WebhookError, match="HTTP 401"):
        await hook.post(b"{}")
    await hook.close()
    assert len((tmp_path / "runs").read_text().split()) == before + 1


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("[1]", "not a mapping"),
        ("a: [", "not YAML"),
        ("clusters: [{name: c, cluster: {x: y}}]", "has no server"),
        ("clusters: [{name: c, cluster: {server: 'https://[a'}}]", "invalid host or port"),
        ("clusters: [{name: c, cluster: {server: 'https://a:b'}}]", "invalid host or port"),
        ("clusters: [{name: c, cluster: {server: 'https://a', proxy-url: 'http://[a'}}]", "invalid proxy-url"),
    ],
)
def test_invalid_kubeconfig_error_names_the_file(text: str, said: str, tmp_path: Path) -> None:
    (tmp_path / "hook.conf").write_text(text)
    with pytest.raises(ValueError, match=rf"hook\.conf: .*{said}"):
        load_config(str(tmp_path / "hook.conf"))
