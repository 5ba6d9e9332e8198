"""
Decide which addresses an Ingress may reach through a Service of type ExternalName. No I/O.

HAProxy connects from the node, which NetworkPolicies may admit. A name must therefore lead neither to a node nor to the
Pods of another namespace, unless that namespace agrees with a ReferenceGrant. A grant opens only the ports of the
Services that it names. The decision uses addresses, because anyone can point a public name at any of them.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

from cluster.api.endpoint_slices import service_of
from cluster.ingress.gateway.references import Grants
from cluster.ingress.limits import MAX_EXTERNAL_ADDRESSES
from cluster.ingress.routes import Endpoint
from cluster.machinery.objects import Key, Object, key_of
from cluster.net.destinations import FORBIDDEN_NETWORKS
from cluster.net.families import Network

_MAPPED = "::ffff:0:0/96"
"""IPv4 addresses in IPv6 form, which would pass the checks for IPv4."""


@dataclass(frozen=True, slots=True)
class Verdict:
    addresses: tuple[str, ...] = ()
    problem: str = ""
    """Why there are no addresses."""
    granted_ports: Mapping[str, frozenset[int]] = field(default_factory=dict)
    """The only usable ports of each address that belongs to another namespace."""

    def permits(self, endpoint: Endpoint) -> bool:
        return endpoint.address not in self.granted_ports or endpoint.port in self.granted_ports[endpoint.address]


@dataclass(frozen=True, slots=True)
class ClusterAddresses:
    """The objects and networks that say what an address belongs to."""

    services: Collection[Object] = ()
    slices: Collection[Object] = ()
    nodes: Collection[Object] = ()
    own: Collection[str] = ()
    """The addresses of this node's interfaces."""
    pod_networks: Collection[str] = ()
    node_local: Collection[str] = FORBIDDEN_NETWORKS
    grants: Grants = field(default_factory=Grants)


def check_addresses(resolved: Mapping[Key, Collection[str]], cluster: ClusterAddresses) -> dict[Key, Verdict]:
    """Return a verdict for each Service, given the addresses of its name. One forbidden address rejects them all."""
    wanted = {address for addresses in resolved.values() for address in addresses}
    hosts = wanted.intersection((*cluster.own, *_node_addresses(cluster)))
    node_local = [ip_network(text) for text in (*cluster.node_local, _MAPPED)]
    ranges = (text for node in cluster.nodes for text in (node.get("spec") or {}).get("podCIDRs") or ())
    pod_networks = _outermost([ip_network(text, strict=False) for text in cluster.pod_networks], ranges)
    owners: dict[str, dict[Key, set[int]]] = {}  # address -> the Services that use it -> their ports on it
    for address, service, ports in _service_addresses(cluster):
        if address in wanted:
            owners.setdefault(address, {}).setdefault(service, set()).update(_tcp_ports(ports))
    for address, service, ports in _endpoint_addresses(cluster):
        if address in wanted and _is_in_networks(address, pod_networks):  # other endpoints are outside the cluster
            owners.setdefault(address, {}).setdefault(service, set()).update(_tcp_ports(ports))

    def problem(namespace: str, address: str) -> str:
        if address in hosts or _is_in_networks(address, node_local):
            return "its name resolves to an address of a node or of a load balancer on the nodes"
        if address in owners:
            if any(cluster.grants.permit_ingress(namespace, service) for service in owners[address]):
                return ""
            return "its name resolves to a Service of another namespace that has no ReferenceGrant for it"
        return "its name resolves to a Pod that belongs to no Service" if _is_in_networks(address, pod_networks) else ""

    verdicts = {}
    for key, addresses in resolved.items():
        used = tuple(sorted(addresses))[:MAX_EXTERNAL_ADDRESSES]
        first_problem = next(filter(None, (problem(key.namespace, address) for address in used)), "")
        if first_problem or not used:
            verdicts[key] = Verdict(problem=first_problem or "its name cannot be resolved")
            continue
        granted_ports = {
            address: _granted_ports(key.namespace, owners[address], cluster.grants)
            for address in used
            if address in owners and all(service.namespace != key.namespace for service in owners[address])
        }
        verdicts[key] = Verdict(used, granted_ports=granted_ports)
    return verdicts


def _granted_ports(namespace: str, services: Mapping[Key, set[int]], grants: Grants) -> frozenset[int]:
    return frozenset().union(*(ports for key, ports in services.items() if grants.permit_ingress(namespace, key)))


def _tcp_ports(ports: Iterable[Object]) -> Iterator[int]:
    return (port["port"] for port in ports if port.get("port") and (port.get("protocol") or "TCP") == "TCP")


def _is_in_networks(address: str, networks: Iterable[Network]) -> bool:
    parsed = ip_address(address)
    return any(parsed in network for network in networks)


def _outermost(networks: list[Network], ranges: Iterable[str]) -> list[Network]:
    """Add the ranges that start outside the networks. Usually there are none, which keeps the list short."""
    parsed = (ip_network(text, strict=False) for text in ranges)
    return networks + [
        candidate for candidate in parsed if not any(candidate.network_address in network for network in networks)
    ]


def _node_addresses(cluster: ClusterAddresses) -> Iterator[str]:
    """Yield the addresses at which nodes accept connections. Those of load balancers include HAProxy's own."""
    for node in cluster.nodes:
        yield from (address["address"] for address in (node.get("status") or {}).get("addresses") or ())
    for service in cluster.services:
        balancers = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
        yield from (balancer.get("ip") or "" for balancer in balancers)
        yield from service["spec"].get("externalIPs") or ()


def _service_addresses(cluster: ClusterAddresses) -> Iterator[tuple[str, Key, Iterable[Object]]]:
    for service in cluster.services:
        spec = service["spec"]
        for address in spec.get("clusterIPs") or [spec.get("clusterIP")]:
            yield address, key_of(service), spec.get("ports") or ()


def _endpoint_addresses(cluster: ClusterAddresses) -> Iterator[tuple[str, Key, Iterable[Object]]]:
    for endpoint_slice in cluster.slices:
        service, ports = service_of(endpoint_slice), endpoint_slice.get("ports") or ()
        for endpoint in endpoint_slice.get("endpoints") or ():
            yield from ((address, service, ports) for address in endpoint.get("addresses") or ())
