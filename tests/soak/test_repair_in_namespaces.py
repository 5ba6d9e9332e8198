"""A dual-stack node with BGP restores what other programs remove. `test_8_repair.py` has a complete host."""

import contextlib
import time
from pathlib import Path

import psutil
import pytest

from cluster.api.drill_dns import view_service
from cluster.kube_proxy.pod_network.cni_configuration import FILE_NAME
from tests.host_items import DAMAGE, assert_each_returns
from tests.integration.network.api import ClusterApi, cluster_api
from tests.integration.network.namespaces import Echo, Relay, ask_tcp, attach, namespaces, service
from tests.integration.network.nodes import Node
from tests.waiting import eventually

pytestmark = pytest.mark.needs_root
PODS, SERVICES = "10.244.0.0/16,fd00:10:244::/56", "10.96.0.0/16,fd00:10:96::/112"
BALANCED, DEFAULT, MERGE = "198.51.100.7", "/api/v1/namespaces/default", "application/merge-patch+json"
MORE_DAMAGE = {
    "IPv6 tables": "nft flush ruleset ip6",
    "IPv6 routes": "ip -6 route flush proto 142",
    "IPv6 forwarding": "echo 0 > /proc/sys/net/ipv6/conf/all/forwarding",
    "BGP interface": "ip link delete hanse-bgp",
    "BGP address": "ip address flush dev hanse-bgp",
    "drill address": "ip -4 address flush label hanse-dns0:v",
}


def _create_objects(api: ClusterApi, addresses: list[str]) -> None:
    api.call("POST", f"{DEFAULT}/serviceaccounts", {"metadata": {"name": "default"}})
    container = {"name": "c", "image": "web:1", "ports": [{"containerPort": 8080, "hostPort": 5001}]}
    pod = {"metadata": {"name": "web"}, "spec": {"nodeName": "n1", "containers": [container]}}
    api.call("POST", f"{DEFAULT}/pods", pod)
    ips = {"podIP": addresses[0], "podIPs": [{"ip": address} for address in addresses]}
    api.call("PATCH", f"{DEFAULT}/pods/web/status", {"status": ips}, MERGE)
    policy = {"metadata": {"name": "deny"}, "spec": {"podSelector": {}}}
    api.call("POST", "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies", policy)
    api.service("shop", type="LoadBalancer")
    api.endpoints("shop", addresses[0])
    condition = {"type": "hanse.io/Balanced", "status": "True", "reason": "Assigned", "message": ""}
    condition["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    status = {"conditions": [condition], "loadBalancer": {"ingress": [{"ip": BALANCED, "ipMode": "VIP"}]}}
    api.call("PATCH", f"{DEFAULT}/services/shop/status", {"status": status}, MERGE)
    api.call("POST", "/api/v1/namespaces", {"metadata": {"name": "drill-a"}})
    api.call("POST", "/api/v1/namespaces/drill-a/services", view_service("drill-a", {"default": "drill-a"}))


def test_each_item_returns_and_an_intact_node_changes_nothing(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        api = stack.enter_context(cluster_api(tmp_path, f"--service-cluster-ip-range={SERVICES}"))
        switch, host, pod = stack.enter_context(namespaces("switch", "n1", "pod"))
        attach(switch, "n1", host, "192.0.2.1/24", "fd00:2::1/64")
        stack.callback(Relay(host, ("127.0.0.1", 6443), ("127.0.0.1", api.port)).close)
        for n in (1, 2):
            api.node(f"n{n}", f"192.0.2.{n},fd00:2::{n}", f"10.244.{n}.0/24,fd00:10:244:{n}::/64")
        node = Node(host, api, tmp_path, "n1", "192.0.2.1,fd00:2::1")
        stack.callback(node.running.close)
        node.start("vxlan", f"--cluster-cidr={PODS}", f"--service-cidr={SERVICES}", "--load-balancer-mode=bgp")
        eventually((tmp_path / FILE_NAME).exists, "the CNI configuration is there")
        addresses = [ip["address"].partition("/")[0] for ip in node.cni("ADD", pod)["ips"]]
        stack.callback(Echo(pod, 8080).close)
        _create_objects(api, addresses)
        flags = (f"--kubeconfig={api.kubeconfig}", "--forward=/dev/null")
        stack.enter_context(service(host, "cluster.dns", *flags, directory=tmp_path))
        eventually(lambda: all(text in host.ip("address") for text in (BALANCED, "dns0:v")), "the addresses exist")
        eventually(lambda: host.run("nft", "list tables").count("hanse") == 5, "the tables exist")
        services = [child for child in psutil.Process().children() if child.pid in host.pids()]

        pids = " ".join(str(process.pid) for process in services)
        damage = DAMAGE | MORE_DAMAGE
        assert_each_returns(
            lambda text: host.run("sh", "-c", text), damage, pids, f"{tmp_path}/{FILE_NAME}", addresses[0]
        )

        assert ask_tcp(host, "127.0.0.1", 5001)[0] == "pod"
        handles = host.run("nft", "-as", "list table ip hanse-proxy")
        host.run("nft", "add table ip firewall")
        used = [sum(process.cpu_times()[:4]) for process in services]
        time.sleep(30)
        for process, before in zip(services, used, strict=True):
            print(f"{process.cmdline()[2]}: {(sum(process.cpu_times()[:4]) - before) / 30:.2%} of a core while idle")
        assert host.run("nft", "-as", "list table ip hanse-proxy") == handles
