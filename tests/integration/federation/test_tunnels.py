"""Pull-mode members can be viewed and operated from the federation through their agents' tunnels."""

import contextlib
import dataclasses
import datetime as dt
import json
import socket
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig, load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.client.tls import TlsFiles
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.testing import ControlPlane
from federation.agent.credentials import load
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agents import lease_name
from tests.integration.federation.agents import Federation, agent, call, federation
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.working_member import LINES, working_member
from tests.kubectl import needs_kubectl
from tests.waiting import TIMEOUT, eventually

pytestmark = needs_kubectl

PROXY = "/apis/federation/v1beta1/clusters/edge/proxy"
UPGRADE = {"Connection": "Upgrade", "Upgrade": "echo"}


@pytest.fixture(scope="module")
def member(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with working_member(tmp_path_factory.mktemp("member")) as plane:
        yield plane


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Federation]:
    with federation(tmp_path_factory.mktemp("home")) as running:
        yield running


class Agent(contextlib.ExitStack):
    """The process of the member's agent. `close` stops it."""

    def __init__(self, world: Federation, member: ControlPlane, arguments: list[str]) -> None:
        super().__init__()
        self._world, self._member, self._arguments = world, member, arguments

    def start(self) -> None:
        log = self._world.folder / "agent.log"
        self.callback(self._check, log)
        self.process = self.enter_context(agent(log, self._member.kubeconfig, self._arguments))
        wait_for_new_agent(self._world, "edge")
        eventually(lambda: "web" in kubectl(self._world, "get", "pods").stdout, "its Pods are seen")

    @staticmethod
    def _check(log: Path) -> None:
        assert "Traceback" not in log.read_text(), log.read_text()


def wait_for_new_agent(world: Federation, name: str) -> None:
    """Wait for a new heartbeat. The phase alone may still be Ready because of an earlier agent."""
    started = dt.datetime.now(dt.UTC)

    def is_renewed() -> bool:
        with contextlib.suppress(NotFound):
            lease = world.call(lambda it: it.get(resources.LEASES, lease_name(name), namespace=SYSTEM_NAMESPACE))
            return dt.datetime.fromisoformat(lease["spec"]["renewTime"]) > started
        return False

    eventually(is_renewed, "a heartbeat of the new agent")
    eventually(lambda: world.cluster(name).get("phase") == "Ready", "the member is ready")


@pytest.fixture(scope="module")
def running_agent(world: Federation, member: ControlPlane) -> Iterator[Agent]:
    invited = world.federate("join", "edge", "--pull", f"--kubeconfig={member.kubeconfig}", "--image=")
    assert invited["applied"]
    assert Path(invited["tokenFile"]).read_text().strip() not in str(invited)
    with Agent(world, member, invited["arguments"]) as running:
        running.start()
        yield running
        assert world.federate("leave", "edge")["remains"] == []
        assert running.process.wait(TIMEOUT) == 0
    assert refused(load_kubeconfig(world.kubeconfig), f"{PROXY}/version") == 404


@pytest.fixture
def edge(world: Federation, running_agent: Agent) -> Federation:
    """The federation with the member joined and its agent's tunnel open."""
    return world


def kubectl(world: Federation, *arguments: str) -> "subprocess.CompletedProcess[str]":
    return Endpoint(world.home, world.url, world.kubeconfig).kubectl(*arguments)


def refused(login: ClientConfig, path: str, method: str = "GET", **headers: str) -> int:
    """Return the HTTP status of a rejected request, or 0 if the request succeeds."""

    async def query(client: ApiClient) -> int:
        try:
            await client.request(method, path, headers=headers or None)
        except ApiError as error:
            return error.http_code
        return 0

    return call(login, query)


def test_member_without_a_tunnel_is_omitted_with_a_warning_until_it_reconnects(
    edge: Federation, running_agent: Agent
) -> None:
    running_agent.close()
    try:
        left = kubectl(edge, "get", "pods")
        assert "web" not in left.stdout
        assert "cluster edge is omitted" in left.stderr
        assert refused(load_kubeconfig(edge.kubeconfig), f"{PROXY}/version") == 503
    finally:
        running_agent.start()
    assert json.loads(kubectl(edge, "get", "--raw", f"{PROXY}/version").stdout)["major"] == "1"


def test_pods_and_logs_are_visible_through_the_tunnel(edge: Federation) -> None:
    listed = kubectl(edge, "get", "pods")
    assert "edge" in listed.stdout
    assert "Warning" not in listed.stderr
    assert kubectl(edge, "get", "node", "real").returncode == 0
    got = kubectl(edge, "logs", "web")
    assert got.stdout.encode() == LINES, got.stderr


def test_top_shows_metrics_of_a_pull_mode_member(edge: Federation) -> None:
    pods = kubectl(edge, "top", "pods")
    assert [line.split() for line in pods.stdout.splitlines()[1:]] == [["web", "250m", "64Mi"]], pods.stderr
    nodes = kubectl(edge, "top", "nodes")
    assert [line.split()[:2] for line in nodes.stdout.splitlines()[1:]] == [["real", "1250m"]], nodes.stderr


def test_session_carries_data_both_ways_without_blocking_lists(edge: Federation) -> None:
    piece, most = bytes(range(256)) * 64, 512 << 20  # the sockets of all hops together hold less than `most` bytes
    sent = 0
    with session(edge, "/api/v1/namespaces/default/pods/web/exec?command=cat&stdin=1") as (response, way):
        assert response.startswith(b"HTTP/1.1 101")
        way.settimeout(1.5)
        with contextlib.suppress(TimeoutError):
            while sent < most:
                sent += way.send(piece[sent % len(piece) :])
        way.settimeout(TIMEOUT)
        assert 0 < sent < most, "who does not read is not read from"
        assert "web" in kubectl(edge, "get", "pods").stdout  # a stalled stream does not block other streams
        got = bytearray()
        while len(got) < sent and (data := way.recv(1 << 16)):
            got += data
        assert got == (piece * (sent // len(piece) + 1))[:sent]


@contextlib.contextmanager
def session(world: Federation, path: str) -> Iterator[tuple[bytes, ssl.SSLSocket]]:
    """Open an upgraded connection as the administrator, with small buffers so that little data queues in them."""

    login = load_kubeconfig(world.kubeconfig)
    host, port = world.url.removeprefix("https://").split(":")
    plain = socket.socket()
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 14)
    plain.connect((host, int(port)))
    plain.settimeout(TIMEOUT)
    with TlsFiles(login).context().wrap_socket(plain, server_hostname=host) as way:
        headers = {**UPGRADE, **ApiClient(login).credentials()}
        head = [f"GET {path} HTTP/1.1", f"Host: {host}", *(f"{name}: {value}" for name, value in headers.items())]
        way.sendall(("\r\n".join(head) + "\r\n\r\n").encode())
        response = b""
        while b"\r\n\r\n" not in response:
            response += way.recv(1)
        yield response, way


def test_proxy_serves_the_full_api_of_a_member(edge: Federation, member: ControlPlane) -> None:
    server = f"--server={edge.url}{PROXY}"
    made = kubectl(edge, server, "create", "configmap", "by-proxy", "--from-literal=color=blue")
    assert made.returncode == 0, made.stderr
    got = call(
        load_kubeconfig(member.kubeconfig),
        lambda it: it.get(resources.CONFIG_MAPS, "by-proxy", namespace="default"),
    )
    assert got["data"] == {"color": "blue"}
    assert edge.federate("get", "configmaps")["items"]
    assert kubectl(edge, server, "delete", "configmap", "by-proxy").returncode == 0
    login = load_kubeconfig(edge.kubeconfig)
    assert refused(login, "/apis/federation/v1beta1/clusters/missing/proxy/api") == 404


def test_workload_in_a_pull_mode_member_can_be_promoted(edge: Federation, member: ControlPlane) -> None:
    local = load_kubeconfig(member.kubeconfig)
    made = {"metadata": {"name": "grown"}, "data": {"color": "green"}}
    before = call(local, lambda it: it.create(resources.CONFIG_MAPS, made, namespace="default"))
    promoted = edge.federate("migrate", "promote", "configmap/grown", "--cluster=edge")
    assert promoted["cluster"] == "edge"
    assert edge.call(lambda it: it.get(resources.CONFIG_MAPS, "grown", namespace="default"))["data"] == made["data"]
    after = call(local, lambda it: it.get(resources.CONFIG_MAPS, "grown", namespace="default"))
    assert (after["metadata"]["uid"], after["data"]) == (before["metadata"]["uid"], made["data"])
    shown = kubectl(edge, "get", "placements").stdout.splitlines()
    assert [line.split()[2:4] for line in shown if "grown" in line] == [["grown", "edge"]]


def test_read_only_proxy_access_does_not_allow_exec(edge: Federation) -> None:
    rules = ["--verb=get", "--resource=clusters.federation/proxy"]
    assert kubectl(edge, "create", "clusterrole", "looks", *rules).returncode == 0
    assert kubectl(edge, "create", "clusterrolebinding", "looks", "--clusterrole=looks", "--user=eve").returncode == 0
    login, eve = load_kubeconfig(edge.kubeconfig), {"Impersonate-User": "eve"}
    assert refused(login, f"{PROXY}/api/v1/pods", **eve) == 0
    assert refused(login, f"{PROXY}/api/v1/namespaces/default/pods", "POST", **eve) == 403
    assert refused(login, f"{PROXY}/api/v1/namespaces/default/pods/web/exec", **eve, **UPGRADE) == 403


def test_only_a_members_agent_opens_its_tunnel_and_agents_cannot_use_the_proxy(
    edge: Federation, member: ControlPlane
) -> None:
    tunnel = "/apis/federation/v1beta1/clusters/{}/tunnel"
    administrator = load_kubeconfig(edge.kubeconfig)
    held = call(load_kubeconfig(member.kubeconfig), lambda it: load(it, "edge"))
    assert held is not None
    own = held.config(edge.url)
    assert edge.federate("join", "other", "--pull")["applied"] is False
    websocket = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13"}
    assert refused(administrator, tunnel.format("edge"), **websocket) == 403
    assert refused(own, tunnel.format("other"), **websocket) == 403
    assert refused(own, tunnel.format("edge")) == 400
    assert refused(own, f"{PROXY}/version") == 403
    edge.federate("leave", "other", "--force")


def test_tokens_are_listed_with_their_usage_and_rejected_after_revocation(edge: Federation) -> None:
    def tokens() -> list[dict[str, str]]:
        return [token for token in edge.federate("token", "list")["tokens"] if token["cluster"] == "edge"]

    before = tokens()
    assert {token["state"] for token in before} == {"valid"}
    made = edge.federate("token", "create", "edge", "--hours", "2")
    text = Path(made["tokenFile"]).read_text().strip()
    [new] = [token for token in tokens() if token not in before]
    assert (new["used"], text.startswith(new["id"])) == ("", True)
    assert text.partition(".")[2] not in json.dumps([made, new])
    visitor = dataclasses.replace(load_kubeconfig(edge.kubeconfig), token=text, cert_data=b"", key_data=b"")
    review = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
    assert refused(visitor, review, "POST") != 401
    assert edge.federate("token", "revoke", new["id"])["revoked"] == [new["id"]]
    eventually(lambda: refused(visitor, review, "POST") == 401, "the token is worth nothing")
    assert new not in tokens()
    edge.federate("token", "revoke", "nobody", code=2)
    edge.federate("token", "create", "missing", code=2)
