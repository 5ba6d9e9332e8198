"""
Two nodes with the pod network between them; pods are attached by the real CNI plugins with the configuration written.

    outside 192.0.2.9 ── switch ── n1 192.0.2.1 (pods of 10.244.1.0/24), n2 192.0.2.2 (pods of 10.244.2.0/24)
"""

import asyncio
import contextlib
import itertools
import socket
import struct
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Any

import pytest

from cluster.kube_proxy.pod_network.cni_configuration import FILE_NAME
from cluster.kube_proxy.pod_network.plan import PORT, VNI, device_mac
from cluster.kubelet.network.pod_starts import announce
from tests.integration.network.api import ClusterApi, cluster_api
from tests.integration.network.namespaces import Echo, Namespace, Relay, ask_tcp, ask_udp, attach, namespaces
from tests.integration.network.nodes import Node, lacking_plugins
from tests.waiting import TIMEOUT, eventually

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking_plugins()), reason=lacking_plugins())]


@dataclass
class Lab:
    api: ClusterApi
    nodes: list[Node]
    pods: list[Namespace]
    addresses: list[str]
    outside: Namespace


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with contextlib.ExitStack() as stack:
        api = stack.enter_context(cluster_api(tmp_path_factory.mktemp("api")))
        switch, outside, *spaces = stack.enter_context(namespaces("switch", "outside", "n1", "n2", "pod1", "pod2"))
        attach(switch, "outside", outside, "192.0.2.9/24")
        hosts, pods = spaces[:2], spaces[2:]
        nodes = []
        for number, host in enumerate(hosts, 1):
            attach(switch, f"n{number}", host, f"192.0.2.{number}/24")
            host.ip("route add default via 192.0.2.9")
            stack.callback(Relay(host, ("127.0.0.1", 6443), ("127.0.0.1", api.port)).close)
            api.node(f"n{number}", f"192.0.2.{number}", f"10.244.{number}.0/24")
            node = Node(host, api, tmp_path_factory.mktemp(f"n{number}"), f"n{number}", f"192.0.2.{number}")
            stack.callback(node.running.close)
            node.start()
            nodes.append(node)
        addresses = []
        for node, pod in zip(nodes, pods, strict=True):
            eventually((node.directory / FILE_NAME).exists, "the CNI configuration is there")
            result = node.cni("ADD", pod)
            addresses.append(result["ips"][0]["address"].partition("/")[0])
            stack.callback(Echo(pod, 8080).close)
        stack.callback(Echo(outside, 8080).close)
        yield Lab(api, nodes, pods, addresses, outside)


def talks(where: Namespace, address: str) -> bool:
    with contextlib.suppress(OSError):
        return bool(ask_tcp(where, address, 8080, timeout=0.5)[0])
    return False


def test_pods_on_two_nodes_connect_through_tunnel(lab: Lab) -> None:
    first, second = lab.addresses
    eventually(lambda: talks(lab.pods[0], second), "the pods reach each other")
    before = lab.nodes[0].device()["stats64"]["tx"]["packets"]
    assert ask_tcp(lab.pods[0], second, 8080) == ("pod2", first)
    assert ask_tcp(lab.pods[1], first, 8080) == ("pod1", second)
    assert ask_udp(lab.pods[0], second, 8080) == ("pod2", first)
    assert lab.nodes[0].device()["stats64"]["tx"]["packets"] > before


def test_full_packets_fit_through_the_tunnel(lab: Lab) -> None:
    assert "mtu 1450" in lab.pods[0].ip("link show eth0")
    with lab.pods[0].socket() as server, lab.pods[1].socket() as client:
        server.bind((lab.addresses[0], 9000))
        server.listen(1)
        client.settimeout(5)
        server.settimeout(5)
        client.connect((lab.addresses[0], 9000))
        connection, _ = server.accept()
        with connection:
            connection.settimeout(5)
            client.sendall(b"x" * 200_000)
            client.shutdown(socket.SHUT_WR)
            assert sum(len(part) for part in iter(lambda: connection.recv(65536), b"")) == 200_000


def test_pod_egress_is_masqueraded_to_node_address(lab: Lab) -> None:
    assert ask_tcp(lab.pods[0], "192.0.2.9", 8080) == ("outside", "192.0.2.1")
    assert ask_tcp(lab.pods[1], "192.0.2.9", 8080) == ("outside", "192.0.2.2")


def test_a_node_reaches_the_pods_of_the_other(lab: Lab) -> None:
    assert ask_tcp(lab.nodes[0].where, lab.addresses[1], 8080)[0] == "pod2"


def test_service_reaches_pod_behind_tunnel(lab: Lab) -> None:
    address = lab.api.service("far")["clusterIP"]
    lab.api.endpoints("far", lab.addresses[1], node="n2")

    def answered(pod: Namespace) -> tuple[str, str]:
        try:
            return ask_tcp(pod, address, 80, timeout=0.5)
        except OSError:
            return "", ""

    eventually(lambda: answered(lab.pods[0]) == ("pod2", lab.addresses[0]), "the Service answers")
    assert ask_tcp(lab.nodes[0].where, address, 80)[0] == "pod2"
    eventually(lambda: answered(lab.pods[1])[0] == "pod2", "it does on the other node, too")


def _encapsulated(lab: Lab, text: str) -> bytes:
    """Return a VXLAN packet for n2 with a datagram from pod1 to port 9100 of pod2."""
    datagram = struct.pack("!4H", 9100, 9100, 8 + len(text), 0) + text.encode()
    start, addresses = (0x4500, 20 + len(datagram), 0, 0, 0x4011), b"".join(map(socket.inet_aton, lab.addresses))
    checksum = -sum((*start, *struct.unpack("!4H", addresses))) % 0xFFFF
    macs = bytes.fromhex((device_mac("192.0.2.2") + device_mac("192.0.2.1")).replace(":", ""))
    header = struct.pack("!II", 1 << 27, VNI << 8) + macs + b"\x08\0"
    return header + struct.pack("!6H", *start, checksum) + addresses + datagram


def _accepted_senders(lab: Lab) -> set[str]:
    senders = {
        "node": (lab.nodes[0].where, "192.0.2.1"),
        "second address": (lab.nodes[0].where, "192.0.2.101"),
        "outside": (lab.outside, "192.0.2.9"),
        "masqueraded Pod": (lab.pods[0], lab.addresses[0]),
        "Pod with a node's address": (lab.pods[1], "192.0.2.1"),
    }
    with lab.pods[1].socket(socket.SOCK_DGRAM) as server:
        server.bind(("", 9100))
        server.settimeout(TIMEOUT)
        for name, (where, source) in senders.items():
            with where.socket(socket.SOCK_DGRAM) as client:
                client.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
                client.bind((source, 0))
                client.sendto(_encapsulated(lab, name), ("192.0.2.2", PORT))
        with lab.nodes[1].where.socket(socket.SOCK_DGRAM) as client:
            client.sendto(b"end", (lab.addresses[1], 9100))
        return {name.decode() for name in iter(lambda: server.recv(100), b"end")}


def test_pod_can_send_only_from_its_own_address(lab: Lab) -> None:
    neighbour = str(ip_address(lab.addresses[0]) + 1)
    with lab.pods[1].socket(socket.SOCK_DGRAM) as server:
        server.bind(("", 9101))
        server.settimeout(TIMEOUT)
        for source in (neighbour, "192.0.2.9", lab.addresses[0]):
            with lab.pods[0].socket(socket.SOCK_DGRAM) as client:
                client.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
                client.bind((source, 0))
                client.sendto(source.encode(), (lab.addresses[1], 9101))

        assert server.recv(100).decode() == lab.addresses[0]


def test_overlay_packets_are_accepted_only_from_nodes(lab: Lab) -> None:
    node = lab.nodes[1]
    eventually(lambda: _accepted_senders(lab) == {"node"}, "only the node's packet arrives")
    addresses = [{"type": "InternalIP", "address": "192.0.2.1"}, {"type": "ExternalIP", "address": "192.0.2.101"}]
    status = {"status": {"addresses": addresses}}
    lab.api.call("PATCH", "/api/v1/nodes/n1/status", status, "application/merge-patch+json")
    eventually(lambda: _accepted_senders(lab) == {"node", "second address"}, "both addresses of the node count")

    node.running.close()  # it would undo the change
    node.where.run("nft", "add element ip hanse-proxy overlay-tunnelled { 192.0.2.2 }")  # as if it were on WireGuard
    assert _accepted_senders(lab) == set()

    for sources, more in (
        ("any", {"outside"}),
        ("nodes,192.0.2.8/31,192.0.2.9", {"outside"}),
    ):
        node.running.close()
        node.start("vxlan", f"--overlay-sources={sources}")
        assert _accepted_senders(lab) == {"node", "second address", *more}


def _pod(name: str, node: str, address: str) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": name}},
        "spec": {
            "nodeName": node,
            "containers": [{"name": "echo", "image": "echo", "ports": [{"containerPort": 8080, "hostPort": 8081}]}],
        },
        "status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]},
    }


@pytest.fixture(scope="module")
def known(lab: Lab) -> Lab:
    """Also create the pods in the API."""
    pods = "/api/v1/namespaces/default/pods"
    lab.api.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    for number, address in enumerate(lab.addresses, 1):
        pod = _pod(f"pod{number}", f"n{number}", address)
        del pod["metadata"]["uid"]
        lab.api.call("POST", pods, pod)
        lab.api.call("PATCH", f"{pods}/pod{number}/status", {"status": pod["status"]}, "application/merge-patch+json")
    return lab


@pytest.fixture
def closed(known: Lab) -> Iterator[Lab]:
    """pod2 allows ingress only from Pods with the label app=three."""
    spec = {
        "podSelector": {"matchLabels": {"app": "pod2"}},
        "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "three"}}}]}],
    }
    policies = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
    known.api.call("POST", policies, {"metadata": {"name": "deny"}, "spec": spec})
    for node in known.nodes:
        eventually(lambda node=node: _has_policies(node), "the policy holds")  # type: ignore[misc]
    yield known
    known.api.call("DELETE", f"{policies}/deny")
    for node in known.nodes:
        eventually(lambda node=node: not _has_policies(node), "nothing of it is left")  # type: ignore[misc]


def _has_policies(node: Node) -> bool:
    return "hanse-policy" in node.where.run("nft", "list", "tables")


def test_policy_applies_to_all_but_the_pods_own_node(closed: Lab) -> None:
    eventually(lambda: talks(closed.nodes[1].where, closed.addresses[1]), "its own node reaches it")
    eventually(lambda: talks(closed.pods[1], closed.addresses[0]), "it may begin what it likes")
    assert not talks(closed.nodes[0].where, closed.addresses[1])
    assert not talks(closed.pods[0], closed.addresses[1])


def test_deleted_rules_return_also_while_other_objects_keep_changing(closed: Lab) -> None:
    node, numbers = closed.nodes[1], itertools.count()
    node.where.run("nft", "delete", "table", "ip", "hanse-policy")

    def is_back() -> bool:
        change = {"metadata": {"labels": {"change": str(next(numbers))}}}
        closed.api.call("PATCH", "/api/v1/namespaces/kube-public", change, "application/merge-patch+json")
        return _has_policies(node)

    eventually(is_back, "the rules are back")
    assert not talks(closed.pods[0], closed.addresses[1])


def test_restart_keeps_policies_and_the_connections_that_they_allow(closed: Lab) -> None:
    node = closed.nodes[1]
    with closed.pods[0].socket() as server, closed.pods[1].socket() as client:
        server.bind((closed.addresses[0], 9002))
        server.listen(1)
        client.settimeout(TIMEOUT)
        client.connect((closed.addresses[0], 9002))
        with server.accept()[0] as connection, _callers(closed.pods[0], closed.addresses[1], 8080) as results:
            handles = node.where.run("nft", "--handle", "list", "table", "ip", "hanse-policy").splitlines()[0]
            node.running.close()
            node.start()
            eventually(lambda: handles not in node.where.run("nft", "--handle", "list", "ruleset"), "a new table")
            connection.send(b"x")
            assert client.recv(1) == b"x"
    assert set(results) == {"TimeoutError"}


def test_new_pod_is_blocked_until_its_rules_are_applied(closed: Lab) -> None:
    node = closed.nodes[1]
    with namespaces("pod3") as (pod,):
        address = node.cni("ADD", pod)["ips"][0]["address"].partition("/")[0]
        assert not talks(pod, closed.addresses[0])
        asyncio.run(announce(node.pod_starts, _pod("three", "", address), address))
        for other in closed.addresses:  # this pod is not in the API
            eventually(lambda other=other: talks(pod, other), "it reaches the others")  # type: ignore[misc]
        node.cni("DEL", pod)


def test_policy_terminates_open_connections_that_it_forbids(lab: Lab, request: pytest.FixtureRequest) -> None:
    with lab.pods[1].socket() as server, lab.pods[0].socket() as client:
        server.bind((lab.addresses[1], 9001))
        server.listen(1)
        client.settimeout(5)
        server.settimeout(5)
        client.connect((lab.addresses[1], 9001))
        connection, _ = server.accept()
        with connection:
            connection.settimeout(0.3)

            def arrives() -> bool:
                client.send(b"x")
                with contextlib.suppress(TimeoutError):
                    return bool(connection.recv(100))
                return False

            eventually(arrives, "the connection is open")
            request.getfixturevalue("closed")
            eventually(lambda: not arrives(), "the connection is cut")


BALANCED = "192.0.2.50"


def _holders(lab: Lab) -> list[str]:
    return [node.name for node in lab.nodes if BALANCED in node.where.ip("-br address show")]


@pytest.fixture(scope="module")
def balanced(lab: Lab) -> Lab:
    """A Service with a LoadBalancer IP on the hosts' network, as the controller manager assigns it."""
    lab.api.service("shop", type="LoadBalancer")
    lab.api.endpoints("shop", lab.addresses[1], node="n2")
    condition = {"type": "hanse.io/Balanced", "status": "True", "reason": "Assigned", "message": ""}
    condition["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    status = {"conditions": [condition], "loadBalancer": {"ingress": [{"ip": BALANCED, "ipMode": "VIP"}]}}
    path = "/api/v1/namespaces/default/services/shop/status"
    lab.api.call("PATCH", path, {"status": status}, "application/merge-patch+json")
    eventually(lambda: _answers(lab), "the address answers")
    return lab


def _answers(lab: Lab) -> bool:
    return _opens(lab, BALANCED, 80)


@pytest.mark.usefixtures("known")
def test_one_node_holds_load_balancer_ip_without_exposing_its_own_ports(balanced: Lab) -> None:
    (holder,) = _holders(balanced)
    where = next(node.where for node in balanced.nodes if node.name == holder)
    with contextlib.closing(Echo(where, 2222)):
        for port in (2222, 8081):  # a service of the host, and a Pod's host port
            eventually(lambda port=port: _opens(balanced, f"192.0.2.{holder[1:]}", port), "the node has it")  # type: ignore[misc]
            with pytest.raises(ConnectionRefusedError):
                ask_tcp(balanced.outside, BALANCED, port)


def _opens(lab: Lab, address: str, port: int) -> bool:
    with contextlib.suppress(OSError):
        return bool(ask_tcp(lab.outside, address, port, timeout=0.5)[0])
    return False


def test_drained_node_releases_load_balancer_ip(balanced: Lab) -> None:
    (holder,) = _holders(balanced)
    node = f"/api/v1/nodes/{holder}"
    balanced.api.call("PATCH", node, {"spec": {"unschedulable": True}}, "application/merge-patch+json")
    other = "n1" if holder == "n2" else "n2"
    eventually(lambda: _holders(balanced) == [other], "the other node has it alone")
    eventually(lambda: _answers(balanced), "the address answers")
    balanced.api.call("PATCH", node, {"spec": {"unschedulable": None}}, "application/merge-patch+json")


@contextlib.contextmanager
def _callers(where: Namespace, address: str, port: int) -> Iterator[list[str]]:
    """Connect repeatedly, and yield the list of the servers' names and the errors."""
    ended, results = threading.Event(), list[str]()

    def call() -> None:
        while not ended.wait(0.02):
            try:
                results.append(ask_tcp(where, address, port, timeout=0.5)[0])
            except OSError as error:
                results.append(type(error).__name__)

    thread = threading.Thread(target=call)
    thread.start()
    try:
        yield results
    finally:
        ended.set()
        thread.join()


@pytest.mark.usefixtures("known")
def test_restart_interrupts_neither_a_load_balancer_ip_nor_a_host_port(balanced: Lab) -> None:
    (holder,) = (node for node in balanced.nodes if node.name in _holders(balanced))
    with _callers(balanced.outside, BALANCED, 80) as served, _callers(balanced.outside, holder.address, 8081) as mapped:
        holder.running.close()
        holder.start()
    assert (set(served), set(mapped)) == ({"pod2"}, {holder.name.replace("n", "pod")})
    eventually(lambda: len(_holders(balanced)) == 1, "one node has the address")


def test_node_without_api_serves_load_balancer_ip_until_takeover(balanced: Lab) -> None:
    (holder,) = _holders(balanced)
    (other,) = {"n1", "n2"} - {holder}
    where = next(node.where for node in balanced.nodes if node.name == holder)
    with _callers(balanced.outside, BALANCED, 80) as results:
        where.ip("link set lo down")  # the API is reached through loopback
        try:
            eventually(lambda: other in _holders(balanced), "the other node takes the address")
            eventually(lambda: _holders(balanced) == [other], "it is the only one")
            time.sleep(1.5)  # until neighbours refresh their ARP entry
        finally:
            where.ip("link set lo up")
    assert set(results) == {"pod2"}


def test_packets_to_unassigned_pod_ips_stay_on_node(lab: Lab) -> None:
    strays = ("10.244.9.9", "10.244.1.250")  # outside any node's CIDR, and inside the first node's
    for stray in strays:
        lab.outside.ip(f"address add {stray}/32 dev lo")  # the default gateway would answer
    for where in (lab.pods[0], lab.nodes[0].where):
        for stray in strays:
            with pytest.raises(OSError, match="No route to host"):
                ask_tcp(where, stray, 8080)
    assert ask_tcp(lab.pods[0], "192.0.2.9", 8080)[0] == "outside"


def test_node_removal_and_addition_update_routes(lab: Lab) -> None:
    node = lab.nodes[0]
    assert "10.244.2.0/24" in node.routes()
    lab.api.call("DELETE", "/api/v1/nodes/n2")
    eventually(lambda: "10.244.2.0/24" not in node.routes(), "the route is gone")
    forwarding = ("bridge", "fdb", "show", "dev", "hanse-vxlan")
    eventually(lambda: "192.0.2.2" not in node.where.run(*forwarding), "the forwarding entry is gone")
    eventually(lambda: node.where.ip("neighbour show dev hanse-vxlan nud permanent") == "", "the neighbour is gone")
    lab.api.node("n2", "192.0.2.2", "10.244.2.0/24")
    eventually(lambda: talks(lab.pods[0], lab.addresses[1]), "the pods reach each other again")


def test_restart_keeps_device_and_connections(lab: Lab) -> None:
    node = lab.nodes[0]
    index = node.device()["ifindex"]
    node.running.close()
    assert talks(lab.pods[0], lab.addresses[1])
    node.start()
    assert talks(lab.pods[0], lab.addresses[1])
    assert node.device()["ifindex"] == index


def test_externally_removed_entries_are_restored(lab: Lab) -> None:
    node = lab.nodes[0]
    node.where.ip("link del hanse-vxlan")
    eventually(lambda: talks(lab.pods[0], lab.addresses[1]), "the device is back")


def test_host_routes_mode_works_on_shared_link(lab: Lab) -> None:
    for node in lab.nodes:
        node.running.close()
        node.start("host-routes")
    for node in lab.nodes:
        eventually(lambda node=node: node.device() is None, "the device is gone")  # type: ignore[misc]
    eventually(lambda: "10.244.2.0/24 via 192.0.2.2" in lab.nodes[0].routes(), "the route is direct")
    eventually(lambda: talks(lab.pods[0], lab.addresses[1]), "the pods reach each other")
    assert ask_tcp(lab.pods[0], lab.addresses[1], 8080) == ("pod2", lab.addresses[0])
    for node in lab.nodes:
        node.running.close()
    lab.nodes[0].where.run(sys.executable, "-m", "cluster.kube_proxy", "--cleanup")
    assert lab.nodes[0].routes() == ""
    for node in lab.nodes:
        node.start()
    eventually(lambda: "dev hanse-vxlan" in lab.nodes[0].routes(), "the tunnel is back")
    eventually(lambda: talks(lab.pods[0], lab.addresses[1]), "the pods reach each other through it")


def test_cleanup_removes_device_and_table(lab: Lab) -> None:
    node = lab.nodes[1]
    node.running.close()
    node.where.run(sys.executable, "-m", "cluster.kube_proxy", "--cleanup")
    assert node.device() is None
    assert node.routes() == ""
    assert node.where.run("nft", "list", "ruleset") == ""
    assert BALANCED not in node.where.ip("address show")
    node.start()
    eventually(lambda: talks(lab.pods[0], lab.addresses[1]), "all is back")


def test_pod_removal_frees_its_address(lab: Lab) -> None:
    node, pod = lab.nodes[1], lab.pods[1]
    node.cni("DEL", pod)
    assert "eth0" not in pod.ip("-br link show")
    assert not (node.directory / "addresses" / "hanse" / lab.addresses[1]).exists()
