"""Finds the ports on which a member offers a Service, Ingress or HTTPRoute to clients. Pure."""

from collections.abc import Iterable, Mapping, Sequence

from cluster.machinery.objects import Object, labels_of
from cluster.net.node_addresses import node_ips
from cluster.pki.vouching import vouched_addresses
from federation.dns.addresses import external_ips, one_per_family, wants_nodes
from federation.dns.probes.targets import Exposure
from federation.dns.routes import attached_listeners

_WEB_PORTS: dict[int | str, int] = {"HTTP": 80, "HTTPS": 443}


def service_exposure(service: Object, nodes: Sequence[Object], source: str) -> Exposure:
    ports = [port for port in service["spec"].get("ports") or () if port.get("protocol", "TCP") == "TCP"]
    if wants_nodes(service, source):
        return _on_nodes({port["port"]: port["nodePort"] for port in ports if port.get("nodePort")}, nodes)
    return Exposure({port["port"]: port["port"] for port in ports})


def ingress_exposure(ingress: Object, nodes: Sequence[Object]) -> Exposure:
    return _on_nodes({"TCP": 443 if ingress["spec"].get("tls") else 80, **_WEB_PORTS}, nodes)


def route_exposure(parents: Iterable[tuple[Object, Object]], nodes: Sequence[Object]) -> Exposure:
    """`parents` are the references that were accepted, each with its Gateway."""
    ports: dict[int | str, int] = {}
    for reference, gateway in parents:
        for listener in attached_listeners(reference, gateway):
            ports.setdefault(listener["protocol"], listener["port"])
            ports[listener["port"]] = listener["port"]
    # A tenant's Gateway could name the port of another program on the Nodes.
    is_usual = set(ports.values()) <= set(_WEB_PORTS.values())
    return _on_nodes(ports, nodes if is_usual else ())


def _on_nodes(ports: Mapping[int | str, int], nodes: Sequence[Object]) -> Exposure:
    reported = (one_per_family(addresses_of(node)) for node in nodes for addresses_of in (external_ips, node_ips))
    addresses = frozenset(address for own in reported for address in own)
    vouched = {address for node in nodes for address in vouched_addresses(labels_of(node))}
    return Exposure(ports, addresses, addresses - vouched)
