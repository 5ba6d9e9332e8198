"""
A router that learns LoadBalancer IPs from BIRD on two nodes, configured as by `provision cluster`.

    router 192.0.2.9 ── switch ── n1 192.0.2.1, n2 192.0.2.2 with a pod each
"""

import contextlib
import pathlib
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import jinja2
import pytest

import playbooks
from cluster.kube_proxy.pod_network.cni_configuration import FILE_NAME
from tests.integration.conftest import release_program
from tests.integration.network.api import ClusterApi, cluster_api
from tests.integration.network.namespaces import Echo, Namespace, Relay, ask_tcp, attach, namespaces, program
from tests.integration.network.nodes import Node, lacking_plugins
from tests.waiting import eventually

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking_plugins()), reason=lacking_plugins())]

ADDRESS = "203.0.113.50"
ROUTER = """
log stderr all;
router id 192.0.2.9;
protocol device {}
# With the default timers, a pause of half a second in either BIRD withdraws the routes.
protocol bfd { interface "*" { interval 2 s; multiplier 10; }; }
protocol kernel { merge paths on; ipv4 { export all; }; }
template bgp node {
  local as 64500;
  passive;
  bfd on;
  ipv4 { import all; export none; };
}
protocol bgp n1 from node { neighbor 192.0.2.1 as 64512; }
protocol bgp n2 from node { neighbor 192.0.2.2 as 64512; }
"""
SETTINGS = {"asn": 64512, "bfd": True, "routers": [{"address": "192.0.2.9", "asn": 64500}]}


def configuration_of(address: str) -> str:
    templates = pathlib.Path(playbooks.__path__[0]) / "roles" / "node" / "templates"
    environment = jinja2.Environment(loader=jinja2.FileSystemLoader(templates), trim_blocks=True)
    return environment.get_template("bird.conf.j2").render(
        hanse_cluster={"bgp": SETTINGS}, hanse_host={"address": address}
    )


@dataclass
class Lab:
    api: ClusterApi
    router: Namespace
    nodes: list[Node]

    def next_hops(self) -> set[str]:
        """Return the router's next hops for the address."""
        routes = self.router.ip(f"route show {ADDRESS}")
        return set(re.findall(r"via (\S+)", routes))

    def answer(self) -> tuple[str, str]:
        with contextlib.suppress(OSError):
            return ask_tcp(self.router, ADDRESS, 80, timeout=0.5)
        return "", ""

    def change(self, path: str, **what: Any) -> None:
        self.api.call("PATCH", path, what, "application/merge-patch+json")


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    bird = pathlib.Path(release_program("bird"))
    with contextlib.ExitStack() as stack:
        api = stack.enter_context(cluster_api(tmp_path_factory.mktemp("api")))
        switch, router, *spaces = stack.enter_context(namespaces("switch", "router", "n1", "n2", "pod1", "pod2"))
        attach(switch, "router", router, "192.0.2.9/24")
        hosts, pods = spaces[:2], spaces[2:]

        def start_bird(where: Namespace, text: str) -> None:
            folder = tmp_path_factory.mktemp("bird")
            (folder / "bird.conf").write_text(text)
            argv = ["ip", "netns", "exec", where.name, str(bird), "-f", "-c", str(folder / "bird.conf")]
            library = {"LD_LIBRARY_PATH": str(bird.parents[1] / "lib")}
            stack.enter_context(program([*argv, "-s", str(folder / "ctl")], folder / "log", library))

        start_bird(router, ROUTER)
        nodes = []
        for number, host in enumerate(hosts, 1):
            address = f"192.0.2.{number}"
            attach(switch, f"n{number}", host, f"{address}/24")
            host.ip("route add default via 192.0.2.9")
            stack.callback(Relay(host, ("127.0.0.1", 6443), ("127.0.0.1", api.port)).close)
            api.node(f"n{number}", address, f"10.244.{number}.0/24")
            node = Node(host, api, tmp_path_factory.mktemp(f"n{number}"), f"n{number}", address)
            stack.callback(node.running.close)
            node.start("vxlan", "--load-balancer-mode=bgp")
            start_bird(host, configuration_of(address))
            nodes.append(node)
        addresses = []
        for node, pod in zip(nodes, pods, strict=True):
            eventually((node.directory / FILE_NAME).exists, "the CNI configuration is there")
            addresses.append(node.cni("ADD", pod)["ips"][0]["address"].partition("/")[0])
            stack.callback(Echo(pod, 8080).close)
        api.service("shop", type="LoadBalancer")
        api.endpoints("shop", addresses[1], node="n2")
        lab = Lab(api, router, nodes)
        condition = {"type": "hanse.io/Balanced", "status": "True", "reason": "Assigned", "message": ""}
        condition["lastTransitionTime"] = "2026-01-01T00:00:00Z"
        status = {"conditions": [condition], "loadBalancer": {"ingress": [{"ip": ADDRESS, "ipMode": "VIP"}]}}
        lab.change(f"{SHOP}/status", status=status)
        yield lab


SHOP = "/api/v1/namespaces/default/services/shop"
BOTH = {"192.0.2.1", "192.0.2.2"}


def test_a_router_spreads_connections_over_all_nodes(lab: Lab) -> None:
    eventually(lambda: lab.next_hops() == BOTH, "both nodes are next hops")
    eventually(lambda: lab.answer()[0] == "pod2", "the address answers")


def test_host_ports_are_not_reachable_on_load_balancer_ip(lab: Lab) -> None:
    assert ask_port(lab.router, "192.0.2.1", 10256)
    assert not ask_port(lab.router, ADDRESS, 10256)


def ask_port(where: Namespace, address: str, port: int) -> bool:
    with where.socket() as client:
        client.settimeout(0.7)
        return client.connect_ex((address, port)) == 0


def test_drained_node_is_not_a_next_hop(lab: Lab) -> None:
    lab.change("/api/v1/nodes/n1", spec={"unschedulable": True})
    eventually(lambda: lab.next_hops() == {"192.0.2.2"}, "the other node alone is")
    assert lab.answer()[0] == "pod2"
    lab.change("/api/v1/nodes/n1", spec={"unschedulable": None})
    eventually(lambda: lab.next_hops() == BOTH, "it is one again")


def test_local_policy_routes_to_pod_node_and_preserves_client_ip(lab: Lab) -> None:
    lab.change(SHOP, spec={"externalTrafficPolicy": "Local"})
    eventually(lambda: lab.next_hops() == {"192.0.2.2"}, "the pod's node alone is a next hop")
    eventually(lambda: lab.answer() == ("pod2", "192.0.2.9"), "the pod sees the client")
    lab.change(SHOP, spec={"externalTrafficPolicy": "Cluster"})
    eventually(lambda: lab.next_hops() == BOTH, "both are again")


def test_restart_keeps_routes_and_mode_change_deletes_device(lab: Lab) -> None:
    node = lab.nodes[0]
    node.running.close()
    assert lab.next_hops() == BOTH
    node.start("vxlan")
    eventually(lambda: lab.next_hops() == {"192.0.2.2"}, "it tells routers no more")
    assert "hanse-bgp" not in node.where.ip("-br link show")
    node.running.close()
    node.start("vxlan", "--load-balancer-mode=bgp")
    eventually(lambda: lab.next_hops() == BOTH, "it does again")


def test_deleted_service_withdraws_its_route(lab: Lab) -> None:
    lab.api.call("DELETE", SHOP)
    eventually(lambda: not lab.next_hops(), "the route is withdrawn")
