"""An agent knows every federation server, both from announcements and after a restart."""

import asyncio
import base64
import datetime as dt
import json

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from federation.agent import heartbeat
from federation.agent.credentials import credentials_of
from federation.agent.discovery import DiscoveryError, parse_cluster_info
from tests.waiting import cancel_and_wait, until

NOW = dt.datetime.now(dt.UTC)
SERVERS = ("https://192.0.2.1:6443", "https://192.0.2.2:6443")


def announced(**cluster: object) -> bytes:
    """Build the cluster-info ConfigMap."""
    config = {"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]}
    return json.dumps({"data": {"kubeconfig": json.dumps(config)}}).encode()


def test_all_servers_are_announced_in_addition_to_the_shared_endpoint() -> None:
    authority = base64.b64encode(b"PEM").decode()
    more = [{"name": "hanse.io/servers", "extension": {"servers": SERVERS}}]
    info = {"server": "https://192.0.2.9:6443", "certificate-authority-data": authority}
    assert parse_cluster_info(announced(**info)).servers == ("https://192.0.2.9:6443",)  # kubeadm's format
    found = parse_cluster_info(announced(**info, extensions=more))
    assert (found.authority, found.servers) == (b"PEM", ("https://192.0.2.9:6443", *SERVERS))
    with pytest.raises(DiscoveryError, match="cannot parse"):
        parse_cluster_info(b"{}")


def test_server_from_the_join_command_is_tried_first() -> None:
    pair = issue_key_pair(make_authority("fed", now=NOW), CertificateContent("a", usages=(Usage.CLIENT,)), now=NOW)
    held = credentials_of(b"PEM", pair.certificate_pem, pair.key_pem, SERVERS)
    assert held.config(SERVERS[1]).servers == (SERVERS[1], SERVERS[0])
    assert held.config("https://fed.example.com").servers == ("https://fed.example.com", *SERVERS)


async def test_heartbeats_leave_a_server_that_never_responds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(heartbeat, "PROBE_INTERVAL", 0.2)
    methods, ended = [], asyncio.Event()

    async def hang(_: web.BaseRequest) -> web.Response:
        await ended.wait()
        return web.Response()

    async def respond(request: web.BaseRequest) -> web.Response:
        methods.append(request.method)
        return web.json_response({})

    async with RawTestServer(hang) as lost, RawTestServer(respond) as alive:
        urls = tuple(str(server.make_url("")) for server in (lost, alive))
        async with (
            ApiClient(ClientConfig(servers=urls)) as federation,
            ApiClient(ClientConfig(servers=urls[1:])) as member,
        ):
            sending = asyncio.create_task(heartbeat.send_heartbeats(federation, member, "home", lambda: None))
            try:
                await until(lambda: "PATCH" in methods, "a heartbeat at the second server")
            finally:
                await cancel_and_wait(sending)
                ended.set()
