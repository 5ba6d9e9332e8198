"""The LoadBalancer Services of Gateways and their target ports."""

from cluster.api.ingress_names import GATEWAY_SERVICE_LABEL
from cluster.ingress.gateway.gateway_service import (
    FIRST_PORT,
    bindings,
    desired_services,
    differs,
    service_name,
    slice_of_node,
    stale_services,
)
from cluster.ingress.gateway.snapshot import ServiceBinding
from cluster.machinery.objects import Key, Object
from tests.unit.ingress.gateway.cluster import Cluster


def gateway(name: str, *ports: int, more: str = "") -> str:
    listeners = ", ".join(f"{{name: p{port}, port: {port}, protocol: HTTP}}" for port in ports)
    return (
        f"kind: Gateway\nmetadata: {{name: {name}}}\n"
        f"spec: {{gatewayClassName: hanse, {more} listeners: [{listeners}]}}\n---\n"
    )


def served(service: Object, address: str = "") -> Object:
    """Return the Service with an assigned address in its status."""
    ingress = [{"ip": address}] if address else []
    return {**service, "status": {"loadBalancer": {"ingress": ingress}}}


def places(services: list[Object]) -> dict[str, dict[int, int]]:
    return {
        one["metadata"]["name"]: {port["port"]: port["targetPort"] for port in one["spec"]["ports"]} for one in services
    }


def test_each_gateway_gets_unique_stable_ports() -> None:
    cluster = Cluster(gateway("a", 80, 443) + gateway("b", 80))
    first = desired_services(cluster.translated().gateways, {})
    assert places(first) == {
        "a-hanse": {80: FIRST_PORT, 443: FIRST_PORT + 1},
        "b-hanse": {80: FIRST_PORT + 2},
    }
    cluster.apply(gateway("0x", 80) + gateway("a", 443, 8080))
    again = desired_services(cluster.translated().gateways, bindings(first))
    assert places(again) == {
        "gateway-0x-hanse": {80: FIRST_PORT + 3},
        "a-hanse": {443: FIRST_PORT + 1, 8080: FIRST_PORT + 4},
        "b-hanse": {80: FIRST_PORT + 2},
    }
    assert [differs(have, wanted) for have, wanted in zip(first, again[1:], strict=True)] == [True, False]


def test_gateway_binding_comes_from_its_service() -> None:
    cluster = Cluster(gateway("a", 80))
    (service,) = desired_services(cluster.translated().gateways, {})
    assert bindings([served(service, "192.0.2.7")]) == {
        Key("shop", "a"): ServiceBinding(("192.0.2.7",), {80: FIRST_PORT})
    }
    service["metadata"]["labels"].pop(GATEWAY_SERVICE_LABEL)
    assert bindings([service]) == {}


def test_infrastructure_and_address_reach_the_service() -> None:
    wanted = (
        "infrastructure: {labels: {team: web}, annotations: {note: hello}}, "
        "addresses: [{type: IPAddress, value: 192.0.2.9}],"
    )
    (service,) = desired_services(Cluster(gateway("a", 80, more=wanted)).translated().gateways, {})
    assert service["metadata"]["labels"]["team"] == "web"
    assert service["metadata"]["annotations"] == {"note": "hello"}
    assert service["spec"]["loadBalancerIP"] == "192.0.2.9"


def test_long_name_is_truncated_and_stays_unique() -> None:
    names = [
        service_name({"metadata": {"name": "a" * 80 + end}, "spec": {"gatewayClassName": "hanse"}}) for end in "xy"
    ]
    assert len(set(names)) == 2
    assert max(map(len, names)) <= 63


def test_service_of_unmanaged_gateway_is_stale() -> None:
    (service,) = desired_services(Cluster(gateway("a", 80)).translated().gateways, {})
    assert stale_services([service], {Key("shop", "a")}) == []
    assert stale_services([service], set()) == [service]


def test_node_slice_has_the_service_ports() -> None:
    (service,) = desired_services(Cluster(gateway("a", 80)).translated().gateways, {})
    service["metadata"]["uid"] = "1"
    found = slice_of_node(service, "node-1", "192.0.2.1", ready=True)
    second = slice_of_node(service, "node-1", "2001:db8::1", ready=True)
    assert (second["addressType"], second["endpoints"][0]["addresses"]) == ("IPv6", ["2001:db8::1"])
    assert second["metadata"]["name"] != found["metadata"]["name"]
    assert found["ports"] == [{"name": "port-80", "port": FIRST_PORT, "protocol": "TCP"}]
    assert found["endpoints"][0]["nodeName"] == "node-1"
