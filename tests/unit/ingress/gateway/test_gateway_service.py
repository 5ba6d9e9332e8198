"""The LoadBalancer Services of Gateways and their target ports."""

from cluster.api.ingress_names import GATEWAY_PORTS, GATEWAY_SERVICE_LABEL
from cluster.ingress.gateway.gateway_service import (
    bindings,
    claimed_ports,
    desired_services,
    differs,
    service_name,
    slice_of_node,
    stale_services,
    verified_services,
)
from cluster.ingress.gateway.snapshot import ServiceBinding
from cluster.ingress.limits import MAX_GATEWAY_PORTS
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
        service["metadata"]["name"]: {port["port"]: port["targetPort"] for port in service["spec"]["ports"]}
        for service in services
    }


def test_each_gateway_gets_unique_stable_ports() -> None:
    cluster = Cluster(gateway("a", 80, 443) + gateway("b", 80))
    first = desired_services(cluster.translated().gateways, {})
    assert places(first) == {
        "a-hanse": {80: GATEWAY_PORTS.start, 443: GATEWAY_PORTS.start + 1},
        "b-hanse": {80: GATEWAY_PORTS.start + 2},
    }
    cluster.apply(gateway("0x", 80) + gateway("a", 443, 8080))
    again = desired_services(cluster.translated().gateways, bindings(first))
    assert places(again) == {
        "gateway-0x-hanse": {80: GATEWAY_PORTS.start + 3},
        "a-hanse": {443: GATEWAY_PORTS.start + 1, 8080: GATEWAY_PORTS.start + 4},
        "b-hanse": {80: GATEWAY_PORTS.start + 2},
    }
    assert [differs(have, wanted) for have, wanted in zip(first, again[1:], strict=True)] == [True, False]


def test_gateway_binding_comes_from_its_service() -> None:
    cluster = Cluster(gateway("a", 80))
    (service,) = desired_services(cluster.translated().gateways, {})
    assert bindings([served(service, "192.0.2.7")]) == {
        Key("shop", "a"): ServiceBinding(("192.0.2.7",), {80: GATEWAY_PORTS.start})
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
    endpoint_slice = slice_of_node(service, "node-1", "192.0.2.1", ready=True)
    second = slice_of_node(service, "node-1", "2001:db8::1", ready=True)
    assert (second["addressType"], second["endpoints"][0]["addresses"]) == ("IPv6", ["2001:db8::1"])
    assert second["metadata"]["name"] != endpoint_slice["metadata"]["name"]
    assert endpoint_slice["ports"] == [{"name": "port-80", "port": GATEWAY_PORTS.start, "protocol": "TCP"}]
    assert endpoint_slice["endpoints"][0]["nodeName"] == "node-1"


def test_only_services_of_existing_gateways_with_their_own_ports_are_believed() -> None:
    translated = Cluster(gateway("a", 80) + gateway("b", 80)).translated().gateways
    gateways = [entry.gateway for entry in translated]
    first, second = desired_services(translated, {})
    assert verified_services([first, second], gateways) == [first, second]
    for target in (10256, "http", GATEWAY_PORTS.start):
        second["spec"]["ports"][0]["targetPort"] = target
        assert places(verified_services([second, first], gateways)) == {
            "a-hanse": {80: GATEWAY_PORTS.start},
            "b-hanse": {},
        }
    first["metadata"]["ownerReferences"][0]["uid"] = "invented"
    assert verified_services([first], gateways) == []
    assert places(desired_services(translated[:1], {}, claimed_ports([first]))) == {
        "a-hanse": {80: GATEWAY_PORTS.start + 1}
    }


def test_namespace_gets_a_limited_number_of_ports() -> None:
    present = {
        Key("shop", "old"): ServiceBinding(
            (), {port: GATEWAY_PORTS.start + port for port in range(MAX_GATEWAY_PORTS - 1)}
        )
    }
    (service,) = desired_services(Cluster(gateway("a", 80, 443)).translated().gateways, present)
    assert [port["port"] for port in service["spec"]["ports"]] == [80]
