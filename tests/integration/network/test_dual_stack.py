"""
Two nodes with dual-stack pods and Services. No host has an IPv6 default route.

    outside 192.0.2.9, fd00:2::9 ── switch ── n1 192.0.2.1, fd00:2::1 (pods of 10.244.1.0/24 and fd00:10:244:1::/64)
                                         └─── n2 the same with 2
"""

import contextlib
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from cluster.kube_proxy.pod_network.cni_configuration import FILE_NAME
from tests.integration.network.api import ClusterApi, cluster_api
from tests.integration.network.namespaces import Echo, Namespace, Relay, ask_tcp, ask_udp, attach, namespaces
from tests.integration.network.nodes import Node, lacking_plugins
from tests.waiting import eventually

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking_plugins()), reason=lacking_plugins())]

PODS, SERVICES = "10.244.0.0/16,fd00:10:244::/56", "10.96.0.0/16,fd00:10:96::/112"
FLAGS = (f"--cluster-cidr={PODS}", f"--service-cidr={SERVICES}")


@dataclass
class Lab:
    api: ClusterApi
    nodes: list[Node]
    pods: list[Namespace]
    addresses: list[str]
    """The pods' IPv6 addresses."""
    outside: Namespace


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with contextlib.ExitStack() as stack:
        flag = f"--service-cluster-ip-range={SERVICES}"
        api = stack.enter_context(cluster_api(tmp_path_factory.mktemp("api"), flag))
        switch, outside, *spaces = stack.enter_context(namespaces("switch", "outside", "n1", "n2", "pod1", "pod2"))
        attach(switch, "outside", outside, "192.0.2.9/24", "fd00:2::9/64")
        hosts, pods = spaces[:2], spaces[2:]
        nodes = []
        for number, host in enumerate(hosts, 1):
            attach(switch, f"n{number}", host, f"192.0.2.{number}/24", f"fd00:2::{number}/64")
            host.ip("route add default via 192.0.2.9")
            stack.callback(Relay(host, ("127.0.0.1", 6443), ("127.0.0.1", api.port)).close)
            addresses = f"192.0.2.{number},fd00:2::{number}"
            api.node(f"n{number}", addresses, f"10.244.{number}.0/24,fd00:10:244:{number}::/64")
            node = Node(host, api, tmp_path_factory.mktemp(f"n{number}"), f"n{number}", addresses)
            stack.callback(node.running.close)
            node.start("vxlan", *FLAGS)
            nodes.append(node)
        started_nodes = []
        for node, pod in zip(nodes, pods, strict=True):
            eventually((node.directory / FILE_NAME).exists, "the CNI configuration is there")
            by_ipv4, by_ipv6 = (ip["address"].partition("/")[0] for ip in node.cni("ADD", pod)["ips"])
            assert by_ipv4.startswith("10.244.")
            started_nodes.append(by_ipv6)
            stack.callback(Echo(pod, 8080, address="::").close)
        stack.callback(Echo(outside, 8080, address="::").close)
        yield Lab(api, nodes, pods, started_nodes, outside)


def answered(where: Namespace, address: str, port: int = 8080) -> tuple[str, str]:
    with contextlib.suppress(OSError):
        return ask_tcp(where, address, port, timeout=0.5)
    return "", ""


def test_pods_on_two_nodes_connect_over_ipv6(lab: Lab) -> None:
    first, second = lab.addresses
    eventually(lambda: answered(lab.pods[0], second) == ("pod2", first), "the pods reach each other")
    assert ask_udp(lab.pods[1], first, 8080) == ("pod1", second)
    assert ask_tcp(lab.nodes[0].where, second, 8080)[0] == "pod2"


def test_pod_egress_is_masqueraded_to_node_address(lab: Lab) -> None:
    assert ask_tcp(lab.pods[0], "fd00:2::9", 8080) == ("outside", "fd00:2::1")


@pytest.fixture(scope="module")
def far(lab: Lab) -> Any:
    """A Service whose pod is on the second node."""
    spec = lab.api.service("far", type="NodePort", ipFamilyPolicy="PreferDualStack", sessionAffinity="ClientIP")
    lab.api.endpoints("far", lab.addresses[1], node="n2")
    return spec


def test_a_service_has_an_address_of_each_family(far: Any) -> None:
    assert far["ipFamilies"] == ["IPv4", "IPv6"]
    assert far["clusterIP"] == far["clusterIPs"][0]
    assert far["clusterIPs"][1].startswith("fd00:10:96::")


def test_a_service_is_reached_by_ipv6_from_pods_hosts_and_outside(lab: Lab, far: Any) -> None:
    address, port = far["clusterIPs"][1], far["ports"][0]["nodePort"]
    eventually(lambda: answered(lab.pods[0], address, 80) == ("pod2", lab.addresses[0]), "the Service answers")
    for node in lab.nodes:
        eventually(lambda node=node: answered(node.where, address, 80)[0] == "pod2", "hosts reach it")  # type: ignore[misc]
        own = node.address.partition(",")[2]
        assert ask_tcp(lab.outside, own, port)[0] == "pod2"


def test_one_node_holds_and_announces_ipv6_load_balancer_ip(lab: Lab) -> None:
    address = "fd00:2::50"
    lab.api.service("shop", type="LoadBalancer", ipFamilies=["IPv6"])
    lab.api.endpoints("shop", lab.addresses[1], node="n2")
    condition = {"type": "hanse.io/Balanced", "status": "True", "reason": "Assigned", "message": ""}
    condition["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    status = {"conditions": [condition], "loadBalancer": {"ingress": [{"ip": address, "ipMode": "VIP"}]}}
    path = "/api/v1/namespaces/default/services/shop/status"
    lab.api.call("PATCH", path, {"status": status}, "application/merge-patch+json")
    eventually(lambda: answered(lab.outside, address, 80)[0] == "pod2", "the address answers")

    def holders() -> list[str]:
        return [node.name for node in lab.nodes if address in node.where.ip("-6 -br address show")]

    (holder,) = holders()
    drained = f"/api/v1/nodes/{holder}"
    lab.api.call("PATCH", drained, {"spec": {"unschedulable": True}}, "application/merge-patch+json")
    eventually(lambda: holders() not in ([], [holder]) and len(holders()) == 1, "the other node has it alone")
    eventually(lambda: answered(lab.outside, address, 80)[0] == "pod2", "the outside heard of it")
    lab.api.call("PATCH", drained, {"spec": {"unschedulable": None}}, "application/merge-patch+json")


def test_policy_is_enforced_for_ipv6_including_ip_blocks(lab: Lab) -> None:
    pods, policies = "/api/v1/namespaces/default/pods", "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
    lab.api.call("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    for number, address in enumerate(lab.addresses, 1):
        name = f"pod{number}"
        spec = {"nodeName": f"n{number}", "containers": [{"name": "echo", "image": "echo"}]}
        lab.api.call("POST", pods, {"metadata": {"name": name, "labels": {"app": name}}, "spec": spec})
        first = f"10.244.{number}.2"
        status = {"phase": "Running", "podIP": first, "podIPs": [{"ip": first}, {"ip": address}]}
        lab.api.call("PATCH", f"{pods}/{name}/status", {"status": status}, "application/merge-patch+json")
    closed = {"podSelector": {"matchLabels": {"app": "pod2"}}, "policyTypes": ["Ingress"]}
    lab.api.call("POST", policies, {"metadata": {"name": "deny"}, "spec": closed})
    eventually(lambda: not answered(lab.pods[0], lab.addresses[1])[0], "the pod is closed")
    assert ask_tcp(lab.nodes[1].where, lab.addresses[1], 8080)[0] == "pod2"
    eventually(lambda: answered(lab.pods[1], lab.addresses[0])[0] == "pod1", "it may begin what it likes")
    block = {"ipBlock": {"cidr": "fd00:10:244::/56", "except": ["fd00:10:244:2::/64"]}}
    lab.api.call("POST", policies, {"metadata": {"name": "open"}, "spec": {**closed, "ingress": [{"from": [block]}]}})
    eventually(lambda: answered(lab.pods[0], lab.addresses[1])[0] == "pod2", "the pod is open to that network")
    for name in ("deny", "open"):
        lab.api.call("DELETE", f"{policies}/{name}")


def test_host_routes_mode_works_on_shared_link(lab: Lab) -> None:
    for node in lab.nodes:
        node.running.close()
        node.start("host-routes", *FLAGS)
    direct = "fd00:10:244:2::/64 via fd00:2::2"
    eventually(lambda: direct in lab.nodes[0].where.ip("-6 route show proto 142"), "the route is direct")
    eventually(lambda: answered(lab.pods[0], lab.addresses[1])[0] == "pod2", "the pods reach each other")


def test_cleanup_removes_both_tables(lab: Lab) -> None:
    node = lab.nodes[1]
    node.running.close()
    node.where.run(sys.executable, "-m", "cluster.kube_proxy", "--cleanup")
    assert "fd00:2::50" not in node.where.ip("-6 address show")
    assert node.where.run("nft", "list", "ruleset") == ""
    assert node.where.ip("-6 route show proto 142") == ""
