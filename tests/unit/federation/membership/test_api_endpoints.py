"""The federation knows all masters of a member, and a failed master does not block access to the others."""

import asyncio
import base64
from pathlib import Path

import pytest

from cluster.client.kubeconfig import ClientConfig, parse_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from federation.agent import peer_probes
from federation.membership import probe as probing
from federation.membership.api_endpoints import MAX_SERVERS, with_endpoints
from federation.membership.tokens import kubeconfig_with
from tests.fakes.fake_member import FakeMember

A, B, C = (f"https://10.0.0.{number}:6443" for number in (1, 2, 3))


def endpoints(*addresses: str, port: int = 6443, ready: bool | None = None) -> Object:
    found = [{"addresses": [address], "conditions": {"ready": ready}} for address in addresses]
    return {"endpoints": found, "ports": [{"port": port}]}


def test_all_masters_are_discovered_from_one() -> None:
    alive = [endpoints("10.0.0.3", "10.0.0.2", "10.0.0.1"), endpoints("10.0.0.9", ready=False)]
    assert with_endpoints([B], B, alive) == (B, A, C)
    # The virtual IP that responds stays first, and a master that is down is kept.
    virtual = "https://10.0.0.100:6443"
    assert with_endpoints([virtual, A, B], virtual, [endpoints("10.0.0.1", "10.0.0.3")]) == (virtual, A, C, B)
    assert with_endpoints(["https://[fd00::1]:6443"], "https://[fd00::1]:6443", [endpoints("fd00::1", "fd00::2")]) == (
        "https://[fd00::1]:6443",
        "https://[fd00::2]:6443",
    )
    many = [f"10.0.0.{number}" for number in range(1, 40)]
    assert len(with_endpoints([A], A, [endpoints(*many)])) == MAX_SERVERS


@pytest.mark.parametrize("server", ["https://x.eks.amazonaws.com", "https://10.0.0.1:443", "https://192.0.2.1:6443"])
def test_no_endpoints_are_added_behind_a_hostname_or_another_port(server: str) -> None:
    assert with_endpoints([server], server, [endpoints("10.0.0.1", "10.0.0.2")]) == (server,)


def test_stored_kubeconfig_has_every_endpoint_and_no_file_references(tmp_path: Path) -> None:
    (tmp_path / "ca.crt").write_bytes(b"the file's")
    config = ClientConfig(
        servers=(A, B),
        ca_file=tmp_path / "ca.crt",
        ca_data=b"the data's",
        tls_server_name="api",
        proxy_url="http://proxy.example:3128",
        username="me",
        password="x",
    )
    kept = parse_kubeconfig(kubeconfig_with(config, "ours"), source="Secret", base=tmp_path)
    assert (kept.servers, kept.ca_data, kept.ca_file) == ((A, B), b"the data's", None)
    assert (kept.tls_server_name, kept.proxy_url, kept.token) == ("api", "http://proxy.example:3128", "ours")
    assert not kept.username


async def test_unresponsive_master_is_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    monkeypatch.setattr(probing, "PROBE_INTERVAL", 0.3)
    monkeypatch.setattr(peer_probes, "PROBE_INTERVAL", 0.3)
    gone = await asyncio.start_server(silent, "127.0.0.1", 0)
    server = f"http://127.0.0.1:{gone.sockets[0].getsockname()[1]}"
    async with gone, FakeMember() as member:
        async with ApiClient(ClientConfig(servers=(server, member.url))) as client, probing.Prober() as prober:
            assert "no response" in (await prober.probe(client, lambda: None)).message
            assert await prober.probe(client, lambda: None) is None
        addresses = [{"serverAddress": one} for one in (server, member.url)]
        seen = {"spec": {"serverAddressByClientCIDRs": addresses, "caBundle": base64.b64encode(b"").decode()}}
        assert await peer_probes._cluster_responds(seen)
        seen["spec"]["serverAddressByClientCIDRs"] = addresses[:1]
        assert not await peer_probes._cluster_responds(seen)
