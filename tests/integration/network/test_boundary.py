"""
What a neighbour reaches through a node, in both IP families and in each mode of the Pod network.

    outside ── switch ── n1 ── pod1, `private` behind a second card, and `guest` behind a bridge
                  └───── n2 ── pod2
"""

import contextlib
import socket
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster.api.endpoint_slices import ROUTED_LABEL
from cluster.kube_proxy.inventory_sysctls import is_forwarding_set_by_host
from cluster.kube_proxy.pod_network.cni_configuration import FILE_NAME
from cluster.net.families import IPV4, IPV6
from provisioner.actions.upgrade import routed_clients
from tests.integration.network.api import ClusterApi, cluster_api
from tests.integration.network.namespaces import Echo, Namespace, Relay, ask_tcp, attach, connect, namespaces
from tests.integration.network.nodes import Node, lacking_plugins
from tests.waiting import TIMEOUT, eventually

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking_plugins()), reason=lacking_plugins())]

PODS, SERVICES = "10.244.0.0/16,fd00:10:244::/56", "10.96.0.0/16,fd00:10:96::/112"
FAMILIES = (0, 1)
"""Indexes into the pairs of addresses, IPv4 first."""
N1, N2, OUTSIDE = ((f"192.0.2.{number}", f"fd00:2::{number}") for number in (1, 2, 9))
PRIVATE, GUEST = ("198.51.100.9", "fd00:3::9"), ("203.0.113.9", "fd00:4::9")
DNS, GATEWAY = ("10.96.0.10", "fd00:10:96::a"), ("10.244.1.1", "fd00:10:244:1::1")
PORT, SINK = 8080, 9100
NODE_PORTS = {"TCP": 30080, "UDP": 30081}


@dataclass
class Lab:
    api: ClusterApi
    nodes: list[Node]
    spaces: dict[str, Namespace]
    addresses: dict[str, tuple[str, ...]]
    """Those of `pod1`, `pod2` and the Service `web`, whose endpoint is pod1."""

    def restart(self, mode: str = "vxlan", *flags: str) -> None:
        for node in self.nodes:
            node.running.close()
            start(node, mode, *flags)

    def delivered(self, family: int, client: str = "outside", source: str = "") -> set[str]:
        """Return the targets at which a datagram arrives. A reply is not needed, so a forged source counts too."""
        targets = {
            "pod1": ("pod1", self.addresses["pod1"], SINK),
            "cluster IP": ("pod1", self.addresses["web"], SINK),
            "DNS": ("n1", DNS, SINK),
            "gateway": ("n1", GATEWAY, SINK),
            "private": ("private", PRIVATE, SINK),
            "node port": ("pod1", N1, NODE_PORTS["UDP"]),
        }
        with contextlib.ExitStack() as stack:
            sinks = {
                name: stack.enter_context(self.spaces[name].socket(socket.SOCK_DGRAM, address="::"))
                for name in ("pod1", "n1", "private")
            }
            for sink in sinks.values():
                sink.bind(("::", SINK))
                sink.settimeout(TIMEOUT)
            with self.spaces[client].socket(socket.SOCK_DGRAM, address=N1[family]) as sender:
                sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
                sender.bind((source, 0))
                for name, (_, addresses, port) in targets.items():
                    sender.sendto(name.encode(), (addresses[family], port))
            # These follow the same links, so they arrive last.
            assert ask_tcp(self.spaces[client], N1[family], PORT)[0] == "n1"
            for addresses in (self.addresses["pod1"], N1, PRIVATE):
                with self.spaces["n1"].socket(socket.SOCK_DGRAM, address=N1[family]) as last:
                    last.sendto(b"end", (addresses[family], SINK))
            return {text.decode() for sink in sinks.values() for text in iter(lambda s=sink: s.recv(100), b"end")}

    def assert_cluster_works(self) -> None:
        for family in FAMILIES:
            for client in ("pod2", "n2"):
                for target in ("pod1", "web"):
                    address = self.addresses[target][family]
                    eventually(
                        lambda c=client, a=address: answer(self.spaces[c], a) == "pod1", f"{client} to {address}"
                    )
            assert answer(self.spaces["outside"], N2[family], NODE_PORTS["TCP"]) == "pod1"
            assert answer(self.spaces["pod2"], OUTSIDE[family]) == "outside"
            assert answer(self.spaces["pod1"], DNS[family]) == "n1"


def start(node: Node, mode: str, *flags: str) -> None:
    networks = f"--cluster-cidr={PODS}", f"--service-cidr={SERVICES}"
    node.start(mode, *networks, f"--boot-rules={node.directory}/boot.nft", *flags)


def answer(where: Namespace, address: str, port: int = PORT) -> str:
    with contextlib.suppress(OSError):
        return ask_tcp(where, address, port, timeout=2)[0]
    return ""


def _link(node: Namespace, interface: str, other: Namespace, addresses: tuple[str, str]) -> None:
    for address, bits in zip(addresses, ("/24", "/64 nodad"), strict=True):
        gateway = f"{address[:-1]}1"
        node.ip(f"address add {gateway}{bits} dev {interface}")
        other.ip(f"address add {address}{bits} dev eth0")
        other.ip(f"route add default via {gateway}")


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    names = ("switch", "outside", "n1", "n2", "pod1", "pod2", "private", "guest")
    with contextlib.ExitStack() as stack:
        api = stack.enter_context(cluster_api(tmp_path_factory.mktemp("api"), f"--service-cluster-ip-range={SERVICES}"))
        spaces = dict(zip(names, stack.enter_context(namespaces(*names)), strict=True))
        for space in spaces.values():
            space.run("sysctl", "-qw", "net.ipv6.conf.default.accept_dad=0", "net.ipv4.conf.default.rp_filter=0")
            space.run("sysctl", "-qw", "net.ipv4.conf.all.rp_filter=0")
        for name, (ipv4, ipv6) in (("outside", OUTSIDE), ("n1", N1), ("n2", N2)):
            attach(spaces["switch"], name, spaces[name], f"{ipv4}/24", f"{ipv6}/64")
            for gateway in N1 if name == "outside" else OUTSIDE:
                spaces[name].ip(f"route add default via {gateway}")
        n1 = spaces["n1"]
        connect(n1, "eth1", spaces["private"], "eth0")
        _link(n1, "eth1", spaces["private"], PRIVATE)
        attach(n1, "guest", spaces["guest"])
        _link(n1, "br0", spaces["guest"], GUEST)
        for address in DNS:
            n1.ip(f"address add {address} dev lo")
        nodes, addresses = [], {}
        for number, own in enumerate((N1, N2), 1):
            name, pod = f"n{number}", f"pod{number}"
            stack.callback(Relay(spaces[name], ("127.0.0.1", 6443), ("127.0.0.1", api.port)).close)
            api.node(name, ",".join(own), f"10.244.{number}.0/24,fd00:10:244:{number}::/64")
            nodes.append(node := Node(spaces[name], api, tmp_path_factory.mktemp(name), name, ",".join(own)))
            stack.callback(node.running.close)
            start(node, "vxlan")
            eventually((node.directory / FILE_NAME).exists, "the CNI configuration is there")
            addresses[pod] = tuple(ip["address"].partition("/")[0] for ip in node.cni("ADD", spaces[pod])["ips"])
        for name in ("outside", "n1", "pod1", "private", "guest"):
            stack.callback(Echo(spaces[name], PORT, address="::").close)
        ports = [{"name": "tcp", "port": PORT, "protocol": "TCP"}, {"name": "udp", "port": SINK, "protocol": "UDP"}]
        exposed = [port | {"nodePort": NODE_PORTS[str(port["protocol"])]} for port in ports]
        spec = api.service("web", ports=exposed, type="NodePort", ipFamilyPolicy="RequireDualStack")
        for address in addresses["pod1"]:
            api.endpoints("web", address, ports=ports)
        running = Lab(api, nodes, spaces, addresses | {"web": tuple(spec["clusterIPs"])})
        running.assert_cluster_works()
        yield running


@pytest.mark.parametrize("family", FAMILIES)
def test_neighbour_reaches_only_what_is_exposed(lab: Lab, family: int) -> None:
    assert lab.delivered(family) == {"node port"}
    assert lab.delivered(family, source=lab.addresses["pod2"][family]) == set()
    assert lab.delivered(family, source=N2[family]) == {"node port"}
    assert lab.delivered(family, "pod2") >= {"pod1", "cluster IP", "gateway", "node port"}


@pytest.mark.parametrize("family", FAMILIES)
def test_other_forwarding_of_the_host_works(lab: Lab, family: int) -> None:
    n1, word = lab.spaces["n1"], ("ip", "ip6")[family]
    assert answer(lab.spaces["guest"], OUTSIDE[family]) == "outside"
    assert answer(lab.spaces["outside"], GUEST[family]) == "guest"
    rule = f"type nat hook postrouting priority 100; {word} saddr {PRIVATE[family]} masquerade;"
    n1.run("nft", f"table {word} gateway {{ chain out {{ {rule} }}; }}")
    assert answer(lab.spaces["private"], OUTSIDE[family]) == "outside"
    assert lab.delivered(family) == {"node port"}
    n1.run("nft", f"delete table {word} gateway")


def test_master_that_is_no_node_may_route_to_pods(lab: Lab) -> None:
    lab.api.endpoints("kubernetes", OUTSIDE[0])
    eventually(lambda: "pod1" in lab.delivered(0), "the API server's address is admitted")
    lab.api.endpoints("kubernetes", N2[0])
    eventually(lambda: lab.delivered(0) == {"node port"}, "it is not admitted any more")
    assert lab.delivered(0, source=N2[0]) == {"node port"}


def test_pods_of_a_routed_slice_are_reachable(lab: Lab) -> None:
    def label(value: str | None) -> None:
        path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/web-6"
        lab.api.call("PATCH", path, {"metadata": {"labels": {ROUTED_LABEL: value}}}, "application/merge-patch+json")

    label("true")
    eventually(lambda: lab.delivered(1) == {"pod1", "node port"}, "the Pod is reachable")
    assert lab.delivered(1, source=lab.addresses["pod2"][1]) == set()
    assert lab.delivered(0) == {"node port"}
    label(None)
    eventually(lambda: lab.delivered(1) == {"node port"}, "it is closed again")


def test_node_is_closed_while_kube_proxy_is_stopped_and_after_a_boot(lab: Lab) -> None:
    node = lab.nodes[0]
    node.running.close()
    assert [lab.delivered(family) for family in FAMILIES] == [{"node port"}] * 2
    node.where.run("nft", "flush ruleset")
    assert all(lab.delivered(family) == {"pod1", "DNS", "gateway", "private"} for family in FAMILIES)
    node.where.run("nft", "-f", f"{node.directory}/boot.nft")
    assert [lab.delivered(family) for family in FAMILIES] == [set(), set()]
    start(node, "vxlan")
    lab.assert_cluster_works()


def test_routed_sources_reach_pods_and_cluster_ips(lab: Lab) -> None:
    lab.restart("vxlan", f"--routed-sources=192.0.2.8/30,{OUTSIDE[0]},{OUTSIDE[1]}")
    for family, other in zip(FAMILIES, ("192.0.2.77", "fd00:2::77"), strict=True):
        assert lab.delivered(family) == {"pod1", "cluster IP", "DNS", "gateway", "node port"}
        assert lab.delivered(family, source=other) == {"node port"}
        assert answer(lab.spaces["outside"], lab.addresses["pod1"][family]) == "pod1"
        assert answer(lab.spaces["n1"], lab.addresses["web"][family]) == "pod1"
    found = lab.spaces["n1"].run(sys.executable, "-I", routed_clients.__file__, *f"{PODS},{SERVICES}".split(","))
    assert {address for address in found.split() if not address.startswith(("10.244.", "fd00:10:244:"))} == set(OUTSIDE)


def test_host_routes_admit_only_the_cluster(lab: Lab) -> None:
    lab.spaces["n2"].ip("address add fd00:2::1:2/64 dev eth0 nodad")  # as from SLAAC; the kernel prefers the newest
    lab.restart("host-routes")
    lab.assert_cluster_works()
    for family in FAMILIES:
        assert lab.delivered(family) == {"node port"}
        assert "private" not in lab.delivered(family, source=lab.addresses["pod2"][family])
        assert lab.delivered(family, "private", lab.addresses["pod2"][family]) == {"private"}  # only itself


def test_another_plugin_decides_who_reaches_its_pods(lab: Lab) -> None:
    lab.restart("none")  # the routes of the previous test stand for the plugin's
    for family in FAMILIES:
        assert lab.delivered(family) == {"pod1", "gateway", "private", "node port"}
        assert answer(lab.spaces["pod2"], lab.addresses["web"][family]) == "pod1"
        assert answer(lab.spaces["pod1"], DNS[family]) == "n1"


def test_host_that_turns_on_forwarding_itself_is_a_router(tmp_path: Path) -> None:
    (folder := tmp_path / "etc/sysctl.d").mkdir(parents=True)
    (folder / "90-hanse.conf").write_text("net.ipv4.ip_forward = 1\n")
    (folder / "99-sysctl.conf").symlink_to("../sysctl.conf")
    assert not is_forwarding_set_by_host(IPV4, tmp_path)
    (tmp_path / "etc/sysctl.conf").write_text("#net.ipv6.conf.all.forwarding=1\nnet/ipv4/ip_forward=1\n")
    assert [is_forwarding_set_by_host(family, tmp_path) for family in (IPV4, IPV6)] == [True, False]
