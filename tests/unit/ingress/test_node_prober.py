"""A node is marked unreachable after three failed probes, and its Pods are used only as a last resort."""

from collections.abc import Collection

from cluster.ingress.endpoints import endpoints_of
from cluster.ingress.routes import Endpoint, ServicePort
from cluster.kube_proxy.services import NodeContext, read_service
from cluster.machinery.objects import Object
from cluster.net.node_prober import FAILURE_THRESHOLD, NodeProber, is_reachable
from tests.ports import free_port

WEB = ServicePort("shop", "web", "80")
SERVICE = {"spec": {"ports": [{"port": 80}]}}


def on_nodes(**nodes: dict[str, bool]) -> list[Object]:
    endpoints = [
        {"addresses": [f"192.0.2.{number}"], "nodeName": node, "conditions": conditions}
        for number, (node, conditions) in enumerate(nodes.items(), 1)
    ]
    return [{"ports": [{"port": 8080}], "endpoints": endpoints}]


def test_node_is_unreachable_only_if_it_responded_before() -> None:
    reported: list[Collection[str]] = []
    neighbours = NodeProber(dict, reported.append)
    neighbours.record_results({"well": True, "dies": True, "behind-a-firewall": False})
    for _ in range(FAILURE_THRESHOLD - 1):
        neighbours.record_results({"well": True, "dies": False, "behind-a-firewall": False})
    assert not neighbours.silent
    neighbours.record_results({"well": True, "dies": False, "behind-a-firewall": False})
    assert neighbours.silent == {"dies"}
    neighbours.record_results({"well": True, "dies": True, "behind-a-firewall": False})
    assert not neighbours.silent
    assert reported == [{"dies"}, {"dies"}]


def test_pods_on_unreachable_nodes_are_last_resort() -> None:
    slices = on_nodes(one={}, two={})
    first, second = Endpoint("192.0.2.1", 8080), Endpoint("192.0.2.2", 8080)
    assert endpoints_of(WEB, SERVICE, slices) == (first, second)
    assert endpoints_of(WEB, SERVICE, slices, {"two"}) == (first,)
    assert endpoints_of(WEB, SERVICE, slices, {"one", "two"}) == (first, second)


def test_services_also_skip_unreachable_nodes() -> None:
    service = {"metadata": {}, "spec": {"clusterIP": "10.96.0.1", "ports": [{"port": 80}]}}
    slices = [{**endpoint_slice, "addressType": "IPv4"} for endpoint_slice in on_nodes(one={}, two={})]

    def chosen(*silent: str) -> list[str]:
        read = read_service(service, slices, NodeContext("three", silent=frozenset(silent)))
        assert read is not None
        return [backend.address for backend in read.frontends[0].backends]

    assert chosen("two") == ["192.0.2.1"]
    assert chosen("one", "two") == ["192.0.2.1", "192.0.2.2"]


async def test_refused_connection_counts_as_reachable() -> None:
    assert await is_reachable("127.0.0.1", free_port())
