"""
Decide which addresses an Ingress may reach through a Service of type ExternalName. No I/O.

HAProxy connects from the node, which NetworkPolicies may admit. A name must therefore lead neither to a node nor to the
Pods of another namespace, unless that namespace agrees with a ReferenceGrant. The decision uses only addresses, because
anyone can point a public name at any of them.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

from cluster.api.ingress_names import SERVICE_LABEL
from cluster.ingress.destinations import NODE_LOCAL_NETWORKS
from cluster.ingress.gateway.references import Grants
from cluster.ingress.limits import MAX_EXTERNAL_ADDRESSES
from cluster.machinery.objects import Key, Object, key_of
from cluster.net.families import Network

_MAPPED = "::ffff:0:0/96"
"""IPv4 addresses in IPv6 form, which would pass the checks for IPv4."""


@dataclass(frozen=True, slots=True)
class Verdict:
    addresses: tuple[str, ...] = ()
    problem: str = ""
    """Why there are no addresses."""


@dataclass(frozen=True, slots=True)
class ClusterAddresses:
    """The objects and networks that say what an address belongs to."""

    services: Collection[Object] = ()
    slices: Collection[Object] = ()
    nodes: Collection[Object] = ()
    own: Collection[str] = ()
    """The addresses of this node's interfaces."""
    pod_networks: Collection[str] = ()
    node_local: Collection[str] = NODE_LOCAL_NETWORKS
    grants: Grants = field(default_factory=Grants)


def check_addresses(resolved: Mapping[Key, Collection[str]], cluster: ClusterAddresses) -> dict[Key, Verdict]:
    """Return a verdict for each Service, given the addresses of its name. One forbidden address rejects them all."""
    wanted = {address for addresses in resolved.values() for address in addresses}
    hosts = wanted.intersection((*cluster.own, *_node_addresses(cluster)))
    node_local = [ip_network(text) for text in (*cluster.node_local, _MAPPED)]
    ranges = (text for node in cluster.nodes for text in (node.get("spec") or {}).get("podCIDRs") or ())
    pod_networks = _outermost([ip_network(text, strict=False) for text in cluster.pod_networks], ranges)
    owners: dict[str, set[Key]] = {}
    for address, service in _service_addresses(cluster):
        if address in wanted:
            owners.setdefault(address, set()).add(service)
    for address, service in _endpoint_addresses(cluster):
        if address in wanted and _is_in(address, pod_networks):  # other endpoints are outside the cluster
            owners.setdefault(address, set()).add(service)

    def problem(namespace: str, address: str) -> str:
        if address in hosts or _is_in(address, node_local):
            return "its name resolves to an address of a node or of a load balancer on the nodes"
        if address in owners:
            if any(cluster.grants.permit_ingress(namespace, service) for service in owners[address]):
                return ""
            return "its name resolves to a Service of another namespace that has no ReferenceGrant for it"
        return "its name resolves to a Pod that belongs to no Service" if _is_in(address, pod_networks) else ""

    verdicts = {}
    for key, addresses in resolved.items():
        used = tuple(sorted(addresses))[:MAX_EXTERNAL_ADDRESSES]
        why = next(filter(None, (problem(key.namespace, address) for address in used)), "")
        verdicts[key] = Verdict(problem=why or "its name cannot be resolved") if why or not used else Verdict(used)
    return verdicts


def _is_in(address: str, networks: Iterable[Network]) -> bool:
    parsed = ip_address(address)
    return any(parsed in network for network in networks)


def _outermost(networks: list[Network], ranges: Iterable[str]) -> list[Network]:
    """Add the ranges that start outside the networks. Usually there are none, which keeps the list short."""
    parsed = (ip_network(text, strict=False) for text in ranges)
    return networks + [each for each in parsed if not any(each.network_address in network for network in networks)]


def _node_addresses(cluster: ClusterAddresses) -> Iterator[str]:
    """Yield the addresses at which nodes accept connections. Those of load balancers include HAProxy's own."""
    for node in cluster.nodes:
        yield from (each["address"] for each in (node.get("status") or {}).get("addresses") or ())
    for service in cluster.services:
        balancers = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
        yield from (each.get("ip") or "" for each in balancers)
        yield from service["spec"].get("externalIPs") or ()


def _service_addresses(cluster: ClusterAddresses) -> Iterator[tuple[str, Key]]:
    for service in cluster.services:
        spec = service["spec"]
        yield from ((address, key_of(service)) for address in spec.get("clusterIPs") or [spec.get("clusterIP")])


def _endpoint_addresses(cluster: ClusterAddresses) -> Iterator[tuple[str, Key]]:
    for each in cluster.slices:
        service = Key(key_of(each).namespace, (each["metadata"].get("labels") or {}).get(SERVICE_LABEL) or "")
        for endpoint in each.get("endpoints") or ():
            yield from ((address, service) for address in endpoint.get("addresses") or ())
