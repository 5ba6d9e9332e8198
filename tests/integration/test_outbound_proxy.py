"""
Each client that connects to the outside, with the environment that the setting `proxy` gives it, and with Tinyproxy.

Tinyproxy passes everything to a second proxy in this process, so no name is resolved.
"""

import asyncio
import base64
import contextlib
import datetime as dt
import os
import socket
import socketserver
import ssl
import subprocess
import threading
import traceback

import pytest

from cluster.acme.protocol import Account
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.data.repositories import bucket as fencing
from cluster.log_shipper.outputs.http import HttpOutput
from cluster.log_shipper.record import Record, Source
from cluster.machinery.log_receiver import read_receiver
from cluster.maintenance.packages.model import WITH_PROXY
from cluster.net.proxy_connections import session_for
from cluster.notifications import delivery
from cluster.notifications.receivers import Channel, Receiver
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from cluster.snapshots.s3 import S3Access, new_client
from federation.dns.providers.cloudflare_api import CloudflareApi
from federation.dns.providers.hetzner_api import HetznerApi
from federation.dns.providers.webhook_api import WebhookApi
from federation.membership.member_clients import member_config
from federation.membership.tokens import kubeconfig_with
from inventory.load import load_cluster
from inventory.settings.proxy import service_environment
from provisioner.machines.aws.session import Session
from provisioner.machines.hetzner.session import open_client
from tests.waiting import eventually

NAME, PASSWORD = "outside.test", "sesame"
AUTHORITY = make_authority("ca", now=dt.datetime.now(dt.UTC))
PAIR = issue_key_pair(
    AUTHORITY, CertificateContent(NAME, dns_names=(NAME,), usages=(Usage.SERVER,)), now=dt.datetime.now(dt.UTC)
)
INVENTORY = """
hosts: [{name: a, address: "192.0.2.1,2001:db8::1"}]
network: {service_cidr: "10.96.0.0/16,fd00:96::/112", pod_cidr: "10.244.0.0/16,fd00:244::/56"}
proxy: {url: "%s", no_proxy: ["*.inside.test", 198.51.100.0/24]}
"""


class Outside(socketserver.StreamRequestHandler):
    """Answers each request itself, also in a tunnel."""

    def handle(self):
        method, target = self._head(self.rfile)
        self.server.asked.append(target)
        if method != "CONNECT":
            self.wfile.write(self.server.response)
            return
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        with contextlib.suppress(OSError, ValueError), self.server.tls.wrap_socket(self.connection, True) as tunnel:
            with tunnel.makefile("rb") as stream:
                self._head(stream)
            tunnel.sendall(self.server.response)

    def _head(self, stream):
        first, *headers = (line.decode().lower() for line in iter(lambda: stream.readline().strip(), b""))
        self.server.headers += headers
        stream.read(sum(int(line.split()[1]) for line in headers if line.startswith("content-length:")))
        return first.upper().split()[0], first.split()[1]


@pytest.fixture(scope="module")
def outside(tmp_path_factory):
    folder = tmp_path_factory.mktemp("proxy")
    (folder / "pair").write_bytes(PAIR.certificate_pem + PAIR.key_pem)
    (folder / "ca").write_bytes(AUTHORITY.certificate_pem)
    (folder / "token").write_text("made-up")
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Outside) as server, socket.socket() as reserved:
        server.folder, server.tls = folder, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.tls.load_cert_chain(folder / "pair")
        server.response = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}"
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        server.port = reserved.getsockname()[1]
        (folder / "conf").write_text(
            f"Listen 127.0.0.1\nPort {server.port}\nTimeout 30\nLogLevel Critical\nBasicAuth hosts {PASSWORD}\n"
            f"ConnectPort 443\nUpstream http 127.0.0.1:{server.server_address[1]}\n"
        )
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        with subprocess.Popen(["tinyproxy", "-d", "-c", folder / "conf"]) as proxy:
            try:
                eventually(lambda: _listens(server.port), "Tinyproxy listens")
                yield server
            finally:
                proxy.kill()
                server.shutdown()


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.fixture
def log_in(outside, monkeypatch):
    """Return a function that gives this process the environment of a service."""
    resolve = socket.getaddrinfo

    def only_loopback(host, *arguments, **options):
        if host != "127.0.0.1":
            raise socket.gaierror(socket.EAI_NONAME, f"{host} was reached directly")
        return resolve(host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", only_loopback)
    endpoints = dict.fromkeys(("CLOUDFLARE_BASE_URL", "HCLOUD_ENDPOINT", "AWS_ENDPOINT_URL"), f"http://{NAME}")
    keys = dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "HCLOUD_TOKEN"), "made-up")
    for name, value in (endpoints | keys | {"AWS_EC2_METADATA_DISABLED": "true"}).items():
        monkeypatch.setenv(name, value)

    def log_in(password):
        outside.asked, outside.headers = [], []
        spec = load_cluster(INVENTORY % f"http://hosts:{password}@127.0.0.1:{outside.port}", "c")
        file, _ = service_environment(spec, spec.settings.proxy)
        (outside.folder / "env").write_text(file.content)
        script = WITH_PROXY[2].replace(file.path, str(outside.folder / "env"))
        printed = subprocess.check_output(["env", "-i", "/bin/sh", "-c", script, "sh", "/usr/bin/env"], text=True)
        for name, _, value in (line.partition("=") for line in printed.splitlines() if "proxy=" in line.lower()):
            monkeypatch.setenv(name, value)
        monkeypatch.setenv("HANSE_PROXY_FOR_MEMBERS", "true")

    return log_in


def _ship(url, folder):
    output = HttpOutput(read_receiver(url, ca_file=folder / "ca" if url.startswith("https") else None))
    with contextlib.closing(output):
        output.send([Record(Source("c", "a"), "2026-01-01T00:00:00.0Z", "stdout", "line", "1")])


def _member(server=f"https://{NAME}"):
    kubeconfig = kubeconfig_with(ClientConfig(servers=(server,), ca_data=AUTHORITY.certificate_pem), "token")
    cluster = {"metadata": {"name": "east"}, "spec": {"secretRef": {"name": "east"}}}
    return member_config(cluster, {"data": {"kubeconfig": base64.b64encode(kubeconfig).decode()}})


async def _ask_member(_):
    async with ApiClient(_member()) as client:
        await client.request("GET", "/version")


async def _get(url):
    async with session_for(url) as session, session.get(url):
        pass


CA = AUTHORITY.certificate_pem
COMPLETE = {
    "fencing": lambda _: fencing.request("GET", f"https://{NAME}/lease", CA.decode()),
    "notifications": lambda _: delivery.ping(Receiver("r", Channel.HEARTBEAT, f"https://{NAME}/", CA.decode())),
    "plain notifications": lambda _: delivery.ping(Receiver("r", Channel.HEARTBEAT, f"http://{NAME}:8080/")),
    "logs": lambda folder: _ship(f"https://{NAME}:443/logs", folder),
    "plain logs": lambda folder: _ship(f"loki://{NAME}", folder),
    "members": _ask_member,
    "off-site copy": lambda folder: new_client(
        f"https://{NAME}", S3Access(region="r", ca=str(folder / "ca"))
    ).head_bucket(Bucket="b"),
}
"""These accept the response."""
OTHERS = {
    "ACME": lambda _: Account(f"https://{NAME}/directory", CA, PAIR.key_pem).registered("", None),
    "AWS": lambda _: Session("eu-central-1").ec2_once.describe_vpcs(),
    "Cloudflare": lambda folder: CloudflareApi("zone.test", folder / "token").check(),
    "DNS webhook": lambda _: WebhookApi("zone.test", f"https://{NAME}").check(),
    "Hetzner": lambda _: open_client().servers.get_all(),
    "Hetzner DNS": lambda folder: HetznerApi("zone.test", folder / "token").check(),
    "aiohttp": lambda _: _get(f"https://{NAME}"),
}


def _failure_of(client, folder):
    """Return everything that could be logged about the client's error, or an empty string."""
    try:
        if asyncio.iscoroutine(result := (COMPLETE | OTHERS)[client](folder)):
            asyncio.run(result)
    except Exception as error:
        return f"{error!r} {error.__cause__!r} {''.join(traceback.format_exception(error))}"
    return ""


@pytest.mark.parametrize("client", [*COMPLETE, *OTHERS])
def test_client_uses_the_proxy_and_shows_its_password_nowhere(client, outside, log_in):
    log_in(PASSWORD)
    failure = _failure_of(client, outside.folder)

    assert outside.asked, failure
    assert all(NAME in target for target in outside.asked)
    assert not failure or client in OTHERS
    assert not [header for header in outside.headers if header.startswith("proxy-authorization")]

    if client not in ("members", "off-site copy"):  # they retry for seconds
        log_in(wrong := "not" + PASSWORD)
        failure = _failure_of(client, outside.folder)
        assert failure
        assert not outside.asked
        assert wrong not in failure
        assert base64.b64encode(f"hosts:{wrong}".encode()).decode() not in failure


@pytest.mark.parametrize("host", ["10.96.0.7", "[fd00:244::7]", "loki.logs.svc", "a.inside.test", "198.51.100.7"])
def test_the_cluster_and_listed_destinations_are_reached_directly(host, log_in):
    log_in(PASSWORD)

    assert _member(f"https://{host}").proxy_url == ""
    assert new_client(f"https://{host}", S3Access(region="r")).meta.config.proxies == {}


def test_a_members_kubeconfig_is_stored_without_the_hosts_proxy(log_in, monkeypatch):
    log_in(PASSWORD)

    assert _member().proxy_url == os.environ["HTTPS_PROXY"]
    assert b"proxy-url" not in kubeconfig_with(_member(), "renewed")
    monkeypatch.delenv("HANSE_PROXY_FOR_MEMBERS")  # as on the operator's machine
    assert _member().proxy_url == ""
