"""
Computes a Service's external addresses and ready endpoint count in one member. Pure.

Load balancer addresses take precedence, then spec.externalIPs, then node addresses for node ports.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address
from typing import Any

from cluster.machinery.objects import Object, has_condition
from cluster.net.node_addresses import node_ips
from federation.dns.faults import ENTRY, Fault, endpoint_fault, endpoints_in

AUTO, LOAD_BALANCER, EXTERNAL_IPS, NODES = "Auto", "LoadBalancer", "ExternalIPs", "Nodes"
MAX_NODES = 8
"""Maximum nodes per member in a response: enough to survive failures, few enough to fit many members in UDP."""
NO_READY_NODE = Fault(ENTRY, "no node that could serve the Service is ready")
_ONLY_NODE_PORTS = Fault(ENTRY, "the load balancer is pending, so only the node ports are open", is_relative=True)
_MAX_REPORTED = 64
_NO_BALANCING = "node.kubernetes.io/exclude-from-external-load-balancers"


@dataclass(frozen=True, slots=True)
class ServiceFacts:
    """The state of one Service, Ingress, HTTPRoute or host in one member."""

    addresses: tuple[str, ...]
    """IPv4 and IPv6 addresses from the policy's address source."""
    hostnames: tuple[str, ...]
    """Load balancer hostnames."""
    ready: int
    """Number of ready endpoints."""
    current: bool = True
    """False if the facts predate an outage and the member has not been relisted yet."""
    faults: tuple[Fault, ...] = ()


def wants_nodes(service: Object, source: str = AUTO) -> bool:
    """Return whether node addresses may be needed to reach the Service."""
    kind = service["spec"].get("type") or "ClusterIP"
    if source not in (AUTO, NODES) or kind not in ("NodePort", "LoadBalancer"):
        return False
    return source == NODES or not (_ingress(service) or service["spec"].get("externalIPs"))


def needs_nodes(service: Object, source: str = AUTO) -> bool:
    """Return whether the Service's facts depend on the Nodes. An external IP is often that of a Node."""
    return wants_nodes(service, source) or bool(service["spec"].get("externalIPs") and _is_local(service))


def _is_local(service: Object) -> bool:
    return bool(service["spec"].get("externalTrafficPolicy") == "Local")


def facts_of(
    service: Object, endpoints: Iterable[Object], nodes: Sequence[Object] = (), source: str = AUTO
) -> ServiceFacts:
    """
    Compute the facts for a Service.

    Args:
        endpoints: its EndpointSlices or Endpoints.
        nodes: the member's Nodes, if `needs_nodes` is true.
        source: AUTO, LOAD_BALANCER, EXTERNAL_IPS or NODES.
    """
    listed = list(endpoints_in(endpoints))
    ready = [endpoint for endpoint in listed if endpoint.is_ready]
    spec, ingress = service["spec"], _ingress(service)
    working = [endpoint for endpoint in ready if endpoint.works] or ready
    local = {endpoint.node for endpoint in working if endpoint.node} if _is_local(service) else None
    ports = spec.get("ports") or [None]
    faults = [endpoint_fault(f"port {(port or {}).get('name')}", "the Service", listed, port) for port in ports]
    addresses: Iterable[str] = ()
    hostnames: tuple[str, ...] = ()
    if source in (AUTO, LOAD_BALANCER) and ingress:
        addresses = [entry["ip"] for entry in ingress if entry.get("ip")]
        hostnames = tuple(str(entry["hostname"]) for entry in ingress if entry.get("hostname") and not entry.get("ip"))
    elif source in (AUTO, EXTERNAL_IPS) and spec.get("externalIPs"):
        idle = (node for node in nodes if local is not None and node["metadata"]["name"] not in local)
        dropping = {address for node in idle for address in (*external_ips(node), *node_ips(node))}
        addresses = [address for address in spec["externalIPs"] if address not in dropping]
        if ready and not addresses:
            faults.append(Fault(ENTRY, "externalTrafficPolicy is Local, and no node with its external IPs has a Pod"))
        addresses = addresses or spec["externalIPs"]
    elif wants_nodes(service, source) and (source == NODES or _serves_on_nodes(service, nodes)):
        addresses = node_addresses(nodes, local, spec.get("ipFamilies") or ())
        if ready and not _usable_nodes(nodes, local):
            faults.append(NO_READY_NODE)
        if source == AUTO and _awaits_ports(spec):
            faults.append(_ONLY_NODE_PORTS)
    valid = tuple(dict.fromkeys(address for address in addresses if is_address(address)))
    if ready and not (valid or hostnames) and NO_READY_NODE not in faults:
        is_internal = spec.get("type") not in ("NodePort", "LoadBalancer")
        faults.append(Fault(ENTRY, "the Service has no external address", is_absent=is_internal))
    count = len({endpoint.address for endpoint in ready})
    return ServiceFacts(valid, hostnames, count, faults=tuple(filter(None, faults)))


def _awaits_ports(spec: Object) -> bool:
    """Return whether a load balancer would open other ports than the nodes do."""
    return spec["type"] == "LoadBalancer" and any(
        port["port"] != port.get("nodePort") for port in spec.get("ports") or ()
    )


def despite_unready_nodes(facts: ServiceFacts, addresses: tuple[str, ...], hostnames: tuple[str, ...]) -> ServiceFacts:
    """Keep what is published for a member while it restarts the services of its last node, which keeps serving."""
    if NO_READY_NODE not in facts.faults:
        return facts
    others = tuple(fault for fault in facts.faults if fault != NO_READY_NODE)
    return replace(facts, addresses=addresses, hostnames=hostnames, faults=others)


def external_addresses(service: Object) -> list[str]:
    """Return the addresses and hostnames of a Service's load balancer, and its external IPs."""
    balanced = (entry[field] for entry in _ingress(service) for field in ("ip", "hostname") if entry.get(field))
    return list(dict.fromkeys((*balanced, *(service["spec"].get("externalIPs") or ()))))


def node_addresses(
    nodes: Sequence[Object], only: "set[str] | None" = None, families: Sequence[str] = ()
) -> tuple[str, ...]:
    """
    Return the addresses of ready nodes: external ones if any node has one, otherwise internal ones.

    Args:
        only: names of the eligible nodes; None means all.
        families: `IPv4`, `IPv6`; empty means both.
    """
    usable = _usable_nodes(nodes, only)
    # In a single-node cluster, kubeadm excludes the only node from load balancing.
    chosen = [node for node in usable if _NO_BALANCING not in (node["metadata"].get("labels") or {})] or usable
    chosen = sorted(chosen, key=lambda node: str(node["metadata"]["name"]))
    for addresses_of in (external_ips, node_ips):
        per_node = [own for node in chosen if (own := one_per_family(addresses_of(node), families))]
        if per_node:
            return tuple(dict.fromkeys(address for own in per_node[:MAX_NODES] for address in own))
    return ()


def avoiding(addresses: Sequence[str], is_unwanted: Callable[[str], bool]) -> tuple[str, ...]:
    """Leave out the unwanted addresses, except in an IP family that has no others."""
    families = {":" in address for address in addresses if not is_unwanted(address)}
    return tuple(address for address in addresses if not (is_unwanted(address) and (":" in address) in families))


def without_cordoned(facts: ServiceFacts, nodes: Iterable[Object]) -> ServiceFacts:
    """Avoid the addresses of cordoned nodes, so that clients have left a node before it is rebooted or removed."""
    cordoned = (node for node in nodes if (node.get("spec") or {}).get("unschedulable"))
    leaving = {address for node in cordoned for address in (*external_ips(node), *node_ips(node))}
    return replace(facts, addresses=avoiding(facts.addresses, leaving.__contains__)) if leaving else facts


def external_ips(node: Mapping[str, Any]) -> list[str]:
    listed = (node.get("status") or {}).get("addresses") or ()
    return [entry["address"] for entry in listed if entry.get("type") == "ExternalIP"]


def one_per_family(reported: Sequence[str], families: Sequence[str] = ()) -> list[str]:
    """Return the first address of each family. A kubelet can report thousands."""
    first: dict[str, str] = {}
    for address in filter(is_address, reported[:_MAX_REPORTED]):
        first.setdefault(f"IPv{ip_address(address).version}", address)
    return [address for family, address in first.items() if not families or family in families]


def _usable_nodes(nodes: Sequence[Object], only: "set[str] | None") -> list[Object]:
    return [node for node in nodes if _usable(node) and (only is None or node["metadata"]["name"] in only)]


def _usable(node: Object) -> bool:
    return has_condition(node, "Ready") and not node["metadata"].get("deletionTimestamp")


def _serves_on_nodes(service: Object, nodes: Sequence[Object]) -> bool:
    """
    Return whether to use node ports, which includes a LoadBalancer Service that will never get an address.

    Nodes with a providerID belong to a cloud, whose controller will assign an address soon.
    """
    return service["spec"]["type"] == "NodePort" or not any(node["spec"].get("providerID") for node in nodes)


def _ingress(service: Object) -> list[Any]:
    entries: list[Any] = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or []
    return entries


def is_address(text: str) -> bool:
    try:
        address = ip_address(text)
    except ValueError:
        return False
    return not (address.is_unspecified or address.is_multicast)
