"""
NetworkPolicies in the kernel: nine Pods on one node, each tries all the others through their Services' addresses.
"""

import contextlib
import selectors
import socket
import struct
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

import pytest

from cluster.data.backups.isolation.policies import isolating_policy
from cluster.data.kinds import SESSION
from cluster.kube_proxy.network_policy.rules import PolicyRules
from cluster.kube_proxy.nftables import ChildNftables
from cluster.kube_proxy.rules import ProxySettings, compile_service, proxy_table
from cluster.kube_proxy.services import NodeContext, read_service
from cluster.kube_proxy.table import Table
from cluster.machinery.objects import Key
from tests.integration.network.namespaces import Namespace, add_pod, lacking, namespaces
from tests.reachability import PODS, PORTS, SCENARIOS, Reached, Step, pod, policy, put_step, steps
from tests.waiting import TIMEOUT

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking()), reason=lacking())]

NODE = "192.0.2.1"
SERVICES = {name: f"10.96.0.{number}" for number, name in enumerate(PODS, 1)}
"""Pod -> the cluster IP of a Service that selects only that Pod."""
SETTLED = 0.03  # seconds within which an allowed packet arrives


class Server:
    """A Pod's listening ports, on the test's thread. A connection counts once the kernel has established it."""

    def __init__(self, where: Namespace) -> None:
        self.sockets = where.inside(lambda: {port: _listening(port) for port in PORTS})

    def empty(self) -> None:
        for sock in self.sockets.values():
            with contextlib.suppress(BlockingIOError):
                while True:
                    if sock.type == socket.SOCK_STREAM:
                        sock.accept()[0].close()
                    else:
                        sock.recv(100)

    def close(self) -> None:
        for sock in self.sockets.values():
            sock.close()


def _listening(port: str) -> socket.socket:
    number, _, protocol = port.partition("/")
    sock = socket.socket(socket.AF_INET, socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM)
    sock.setblocking(False)
    sock.bind(("0.0.0.0", int(number)))
    if protocol == "tcp":
        sock.listen(64)
    return sock


@dataclass
class Lab:
    node: Namespace
    pods: dict[str, Namespace]
    servers: dict[str, Server]
    policies: PolicyRules

    def put(self, before: Step | None, step: Step) -> None:
        put_step(self.policies, before, step)
        self.apply(self.policies.table)

    def apply(self, table: Table) -> None:
        text = table.transaction()
        self.node.inside(lambda: ChildNftables().run(text))
        table.applied()

    def reached(self, awaited: Reached) -> Reached:
        """Return the reachable pairs, once all expected ones have connected and the others have had time to."""
        for server in self.servers.values():
            server.empty()
        reached: set[tuple[str, str, str]] = set()
        with contextlib.ExitStack() as stack:
            waiting = stack.enter_context(selectors.DefaultSelector())
            for name, server in self.servers.items():
                for port, sock in server.sockets.items():
                    if sock.type == socket.SOCK_DGRAM:
                        waiting.register(sock, selectors.EVENT_READ, ("", name, port))
            for client, where in self.pods.items():
                for connection, server_name, port in where.inside(lambda client=client: self._tries(client)):  # type: ignore[misc]
                    stack.callback(connection.close)
                    if connection.type == socket.SOCK_STREAM:
                        waiting.register(connection, selectors.EVENT_WRITE, (client, server_name, port))
            last = time.monotonic()
            while time.monotonic() - last < (SETTLED if awaited <= reached else 0.5):
                for key, _ in waiting.select(SETTLED):
                    last = time.monotonic()
                    client, server_name, port = key.data
                    if client:
                        waiting.unregister(key.fileobj)
                        assert key.fileobj.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0  # type: ignore[union-attr]
                    else:
                        client = key.fileobj.recv(100).decode()  # type: ignore[union-attr]
                    reached.add((client, server_name, port))
        return frozenset(reached)

    def _tries(self, client: str) -> list[tuple[socket.socket, str, str]]:
        """Start a connection to every port of every Service and return the sockets."""
        attempts = []
        for server, address in SERVICES.items():
            for port in PORTS:
                number, _, protocol = port.partition("/")
                sock = socket.socket(socket.AF_INET, socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM)
                sock.setblocking(False)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                with contextlib.suppress(BlockingIOError):
                    sock.connect((address, int(number)))
                if protocol == "udp":
                    sock.send(client.encode())
                attempts.append((sock, server, port))
        return attempts

    def expect(self, expected: Reached) -> None:
        actual: Reached = frozenset()
        deadline = time.monotonic() + TIMEOUT
        while actual != expected:
            if time.monotonic() > deadline:
                wrong = [f"{' > '.join(way[:2])} {way[2]}" for way in sorted(actual ^ expected)]
                pytest.fail(f"{len(wrong)} ways are open that should be closed, or the other way round: {wrong[:20]}")
            actual = self.reached(expected)


def _services() -> Table:
    """Build kube-proxy's table with one Service per Pod."""
    table = proxy_table(ProxySettings("10.244.0.0/16", "10.96.0.0/16", (f"{NODE}/32",), True))
    ports = [{"name": p, "port": int(p[:2]), "protocol": p[3:].upper()} for p in PORTS]
    for name, address in SERVICES.items():
        endpoints = [{"addresses": [PODS[name]], "nodeName": "n1", "conditions": {"ready": True}}]
        proxied = read_service(
            {"metadata": {"name": name}, "spec": {"clusterIP": address, "ports": ports}},
            [{"addressType": "IPv4", "ports": ports, "endpoints": endpoints}],
            NodeContext("n1"),
        )
        assert proxied is not None
        table.put(Key("", name), compile_service(Key("", name), proxied, "10.244.0.0/16"))
    return table


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with contextlib.ExitStack() as stack:
        node, *pods = stack.enter_context(namespaces("n1", *(name.replace("/", "") for name in PODS)))
        node.run("sysctl", "-qw", "net.ipv4.ip_forward=1")
        node.ip(f"address add {NODE}/32 dev lo")
        node.ip("route add 10.96.0.0/16 dev lo")  # Service addresses need some route, as on any host
        running = Lab(node, dict(zip(PODS, pods, strict=True)), {}, PolicyRules("n1", "10.244.1.0/24"))
        for (name, address), where in zip(PODS.items(), pods, strict=True):
            add_pod(node, where, address, "10.244.1.1")
            running.servers[name] = Server(where)
            stack.callback(running.servers[name].close)
        running.apply(_services())
        yield running


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario["name"])
def test_kernel_enforces_policies(lab: Lab, scenario: dict[str, Any]) -> None:
    before = None
    for step in steps(scenario):
        lab.put(before, step)
        lab.expect(step.open)
        before = step
    assert before is not None
    lab.put(before, replace(before, policies={}))


def test_a_confined_pod_reaches_neither_its_node_nor_what_another_policy_allows(lab: Lab) -> None:
    def reaches(client: str, address: str, port: int) -> bool:
        def connect() -> bool:
            with socket.socket() as sock:
                sock.settimeout(1)
                return sock.connect_ex((address, port)) == 0

        return lab.pods[client].inside(connect)

    def put(name: str, manifest: dict[str, Any] | None) -> None:
        lab.policies.put_policy(Key("x", name), manifest)
        lab.policies.compile()
        lab.apply(lab.policies.table)

    for name in "xy":
        lab.policies.put_namespace(name, {"kubernetes.io/metadata.name": name})
    for name in PODS:
        lab.policies.put_pod(Key(*name.split("/")), pod(name, {SESSION: "a"} if name == "x/c" else {}))
    targets = [(PODS["x/b"], 80), (NODE, 53), (NODE, 80), (SERVICES["y/a"], 80)]
    with contextlib.ExitStack() as stack:
        for port in ("53/tcp", "80/tcp"):
            stack.enter_context(lab.node.inside(lambda port=port: _listening(port)))
        for name in ("all", "hold"):
            stack.callback(put, name, None)
        put("all", policy("x/all", {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{}]}))
        assert all(reaches("x/a", *target) for target in targets)

        put("hold", isolating_policy("x", ["x"], ()))

        assert [reaches("x/a", *target) for target in targets] == [True, True, False, False]
        assert all(reaches(client, *target) for client in ("x/c", "y/b") for target in targets[1:])
