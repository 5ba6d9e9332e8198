"""The client uses its configured proxy to reach servers that only the proxy can resolve."""

import datetime as dt
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig, KubeconfigError, parse_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.net import proxy_connections
from cluster.net.proxy_connections import connect_through
from cluster.net.server_verification import verifying_context
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.fakes.fake_member import FakeMember
from tests.fakes.proxy_server import ProxyServer

SERVER = "member.example"
AUTHORITY = make_authority("ca", now=dt.datetime.now(dt.UTC))


@pytest.fixture
def tls(tmp_path: Path) -> ssl.SSLContext:
    """Return a TLS context valid for both the server member.example and the proxy at 127.0.0.1."""
    content = CertificateContent(SERVER, dns_names=(SERVER,), ip_addresses=("127.0.0.1",), usages=(Usage.SERVER,))
    pair = issue_key_pair(AUTHORITY, content, now=dt.datetime.now(dt.UTC))
    (tmp_path / "pair").write_bytes(pair.certificate_pem + pair.key_pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pair")
    return context


@pytest.fixture
async def member(tls: ssl.SSLContext) -> AsyncIterator[FakeMember]:
    async with FakeMember(tls=tls) as running:
        yield running


def config(proxy: str, **more: str) -> ClientConfig:
    return ClientConfig(
        servers=(f"https://{SERVER}:6443",), ca_data=AUTHORITY.certificate_pem, proxy_url=proxy, token="t", **more
    )


@pytest.mark.parametrize("scheme", ["http", "https", "socks5"])
async def test_each_proxy_scheme_reaches_server(scheme: str, member: FakeMember, tls: ssl.SSLContext) -> None:
    target = member.url.removeprefix("https://")
    async with ProxyServer(target, tls=tls if scheme == "https" else None) as proxy:
        async with ApiClient(config(proxy.url(scheme))) as client:
            assert (await client.get(resources.NAMESPACES, "kube-system"))["metadata"]["name"] == "kube-system"
        assert proxy.asked == [f"{SERVER}:6443"]


async def test_proxy_credentials_are_used_and_not_shown(member: FakeMember) -> None:
    async with ProxyServer(member.url.removeprefix("https://"), login="me:hidden") as proxy:
        async with ApiClient(config(proxy.url())) as client:
            await client.get(resources.NAMESPACES, "kube-system")
        wrong = proxy.url().replace("me:hidden", "me:mistyped")
        async with ApiClient(config(wrong)) as client:
            with pytest.raises(
                ServiceUnavailable, match=rf"through the proxy http://127\.0\.0\.1:{proxy.port}"
            ) as reported:
                await client.get(resources.NAMESPACES, "kube-system")
    assert "mistyped" not in str(reported.value)


async def test_unreachable_proxy_is_named_in_error() -> None:
    for scheme in ("http", "socks5"):
        async with ApiClient(config(f"{scheme}://127.0.0.1:1")) as client:
            with pytest.raises(ServiceUnavailable, match=rf"through the proxy {scheme}://127\.0\.0\.1:1.*NO_PROXY"):
                await client.get(resources.NAMESPACES, "kube-system")


@pytest.mark.parametrize("scheme", ["http", "https", "socks5"])
async def test_other_protocols_use_proxy(
    scheme: str, member: FakeMember, tls: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    trusted = verifying_context(cadata=AUTHORITY.certificate_pem)
    monkeypatch.setattr(proxy_connections, "verifying_context", lambda: trusted)
    target = member.url.removeprefix("https://")
    async with ProxyServer(target, tls=tls if scheme == "https" else None) as proxy:
        reader, writer = await connect_through(proxy.url(scheme), SERVER, 6443)
        await writer.start_tls(trusted, server_hostname=SERVER)
        writer.write(b"GET /version HTTP/1.1\r\nHost: member\r\nConnection: close\r\n\r\n")
        assert (await reader.readline()).startswith(b"HTTP/1.1 ")
        writer.close()
        assert proxy.asked == [f"{SERVER}:6443"]


@pytest.mark.parametrize("address", ["[1]", "proxy:port", "[proxy"])
def test_invalid_proxy_of_the_environment_is_rejected_without_its_password(address):
    with pytest.raises(KubeconfigError) as raised:
        ClientConfig(servers=(f"https://{SERVER}",)).behind_proxy({"HTTPS_PROXY": f"http://user:se@cret@{address}"})

    assert f"proxy http://{address} has an invalid host or port" in str(raised.value)


def test_the_agent_names_an_invalid_proxy_and_exits():
    command = [sys.executable, "-m", "federation.agent", "--cluster=east", f"--federation-server=https://{SERVER}"]

    done = subprocess.run(command, env={"HTTPS_PROXY": "proxy:port"}, capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert "proxy http://proxy:port has an invalid host or port" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("url", ["proxy:3128", "ftp://proxy", "http://"])
def test_invalid_proxy_url_is_rejected(url: str) -> None:
    text = f"""
current-context: a
contexts: [{{name: a, context: {{cluster: c}}}}]
clusters: [{{name: c, cluster: {{server: "https://m:6443", proxy-url: "{url}"}}}}]
"""
    with pytest.raises(KubeconfigError, match="proxy-url"):
        parse_kubeconfig(text.encode(), source="test", base=Path("/"))
