"""
Computes a Service's external addresses and ready endpoint count in one member. Pure.

Load balancer addresses take precedence, then spec.externalIPs, then node addresses for node ports.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Any

from cluster.machinery.objects import Object
from cluster.net.node_addresses import node_ips

AUTO, LOAD_BALANCER, EXTERNAL_IPS, NODES = "Auto", "LoadBalancer", "ExternalIPs", "Nodes"
MAX_NODES = 8
"""Maximum nodes per member in a response: enough to survive failures, few enough to fit many members in UDP."""
_MAX_REPORTED = 64
_NO_BALANCING = "node.kubernetes.io/exclude-from-external-load-balancers"


@dataclass(frozen=True, slots=True)
class ServiceFacts:
    """The state of one Service in one member."""

    addresses: tuple[str, ...]
    """IPv4 and IPv6 addresses from the policy's address source."""
    hostnames: tuple[str, ...]
    """Load balancer hostnames."""
    ready: int
    """Number of ready endpoints."""
    current: bool = True
    """False if the facts predate an outage and the member has not been relisted yet."""


def wants_nodes(service: Object, source: str = AUTO) -> bool:
    """Return whether node addresses may be needed to reach the Service."""
    kind = service["spec"].get("type") or "ClusterIP"
    if source not in (AUTO, NODES) or kind not in ("NodePort", "LoadBalancer"):
        return False
    return source == NODES or not (_ingress(service) or service["spec"].get("externalIPs"))


def facts_of(
    service: Object, endpoints: Iterable[Object], nodes: Sequence[Object] = (), source: str = AUTO
) -> ServiceFacts:
    """
    Compute the facts for a Service.

    Args:
        endpoints: its EndpointSlices or Endpoints.
        nodes: the member's Nodes, if `wants_nodes` is true.
        source: AUTO, LOAD_BALANCER, EXTERNAL_IPS or NODES.
    """
    ready = [endpoint for obj in endpoints for endpoint in _ready(obj)]
    spec, ingress = service["spec"], _ingress(service)
    addresses: Iterable[str] = ()
    hostnames: tuple[str, ...] = ()
    if source in (AUTO, LOAD_BALANCER) and ingress:
        addresses = [entry["ip"] for entry in ingress if entry.get("ip")]
        hostnames = tuple(str(entry["hostname"]) for entry in ingress if entry.get("hostname") and not entry.get("ip"))
    elif source in (AUTO, EXTERNAL_IPS) and spec.get("externalIPs"):
        addresses = spec["externalIPs"]
    elif wants_nodes(service, source) and (source == NODES or _serves_on_nodes(service, nodes)):
        local = {name for _, name in ready if name} if spec.get("externalTrafficPolicy") == "Local" else None
        addresses = node_addresses(nodes, local, spec.get("ipFamilies") or ())
    count = len({address for address, _ in ready})
    return ServiceFacts(tuple(dict.fromkeys(address for address in addresses if is_address(address))), hostnames, count)


def node_addresses(
    nodes: Sequence[Object], only: "set[str] | None" = None, families: Sequence[str] = ()
) -> tuple[str, ...]:
    """
    Return the addresses of ready nodes: external ones if any node has one, otherwise internal ones.

    Args:
        only: names of the eligible nodes; None means all.
        families: `IPv4`, `IPv6`; empty means both.
    """
    usable = [node for node in nodes if _usable(node) and (only is None or node["metadata"]["name"] in only)]
    # In a single-node cluster, kubeadm excludes the only node from load balancing.
    chosen = [node for node in usable if _NO_BALANCING not in (node["metadata"].get("labels") or {})] or usable
    chosen = sorted(chosen, key=lambda node: str(node["metadata"]["name"]))
    for addresses_of in (external_ips, node_ips):
        per_node = [own for node in chosen if (own := one_per_family(addresses_of(node), families))]
        if per_node:
            return tuple(dict.fromkeys(address for own in per_node[:MAX_NODES] for address in own))
    return ()


def external_ips(node: Mapping[str, Any]) -> list[str]:
    listed = (node.get("status") or {}).get("addresses") or ()
    return [entry["address"] for entry in listed if entry.get("type") == "ExternalIP"]


def one_per_family(reported: Sequence[str], families: Sequence[str] = ()) -> list[str]:
    """Return the first address of each family. A kubelet can report thousands."""
    first: dict[str, str] = {}
    for address in filter(is_address, reported[:_MAX_REPORTED]):
        first.setdefault(f"IPv{ip_address(address).version}", address)
    return [address for family, address in first.items() if not families or family in families]


def _usable(node: Object) -> bool:
    conditions = (node.get("status") or {}).get("conditions") or ()
    ready = any(condition.get("type") == "Ready" and condition.get("status") == "True" for condition in conditions)
    return ready and not node["metadata"].get("deletionTimestamp")


def _serves_on_nodes(service: Object, nodes: Sequence[Object]) -> bool:
    """
    Return whether to use node ports, which includes a LoadBalancer Service that will never get an address.

    Nodes with a providerID belong to a cloud, whose controller will assign an address soon.
    """
    return service["spec"]["type"] == "NodePort" or not any(node["spec"].get("providerID") for node in nodes)


def _ingress(service: Object) -> list[Any]:
    entries: list[Any] = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or []
    return entries


def _ready(obj: Object) -> Iterable[tuple[str, str]]:
    """Yield (address, node) for each ready endpoint of an EndpointSlice or Endpoints object."""
    for endpoint in obj.get("endpoints") or ():
        # An unset ready condition means ready.
        if (endpoint.get("conditions") or {}).get("ready") is not False:
            for address in endpoint.get("addresses") or ():
                yield str(address), str(endpoint.get("nodeName") or "")
    for subset in obj.get("subsets") or ():
        for entry in subset.get("addresses") or ():
            yield str(entry["ip"]), str(entry.get("nodeName") or "")


def is_address(text: str) -> bool:
    try:
        address = ip_address(text)
    except ValueError:
        return False
    return not (address.is_unspecified or address.is_multicast)
