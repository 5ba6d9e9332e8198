"""
Builds the objects for an imported Service in one cluster: the ServiceImport, a Service for its IP, and EndpointSlices.

Endpoints are Pod IPs for the cluster itself and for clusters on its network. For other networks they are external entry
points: load balancer, external IPs or node ports. Pod IPs from overlapping Pod networks are omitted. Between
members with Service gateways, the endpoints of TCP ports are the gateway Pods. Pure.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address

from cluster.api.endpoint_slices import ROUTED_LABEL
from cluster.machinery.objects import Key, Object
from cluster.net.destinations import may_contact
from federation.dns.addresses import facts_of, wants_nodes
from federation.multicluster.kinds import (
    CLUSTER_LABEL,
    IMPORTED,
    IMPORTS,
    MANAGED_BY,
    SERVICE_LABEL,
    SERVICE_NAME,
    THROUGH_GATEWAY,
    derived_name,
    gateway_source,
    slice_name,
)
from federation.multicluster.merge import PORT_FIELDS, Condition, Export, Merged, is_tcp, lost_ports, tcp_ports
from federation.multicluster.pod_networks import PodNetworks

MANAGER = "federation.hanse.io"
MAX_NAMED_CLUSTERS = 10


@dataclass(frozen=True, slots=True)
class _Reach:
    """How one cluster reaches the endpoints of an export."""

    outside: Sequence[tuple[str, list[str], list[Object]]] = ()
    """The external (address type, addresses, ports)."""
    is_direct: bool = False
    omitted: frozenset[str] = frozenset()
    """The endpoint addresses that are not imported because Pod networks overlap."""


@dataclass(frozen=True, slots=True)
class Carried:
    """How the importing cluster's gateway carries an export."""

    ports: Mapping[int, int]
    """The port of the gateway Pods for each port of the Service."""
    family: str
    is_connected: bool
    is_switching: bool
    """The gateway does not work yet, and the import keeps the other endpoints that it may have."""
    full: str = ""
    """Why the gateway accepts no further ports of the namespace."""


@dataclass(frozen=True, slots=True)
class Imported:
    """The desired objects in one cluster. The import's IPs are filled in after its Service has them."""

    service_import: Object
    clusters: tuple[str, ...]
    """The exporting clusters, for the import's status."""
    service: Object | None
    """None for a headless import."""
    slices: tuple[Object, ...]


def imported(
    key: Key,
    merged: Merged,
    cluster: str,
    network: str,
    pods: PodNetworks,
    carried: Mapping[str, Carried | None],
    only_gateways: Collection[str] = (),
    is_routed: bool = False,
) -> Imported:
    """
    Build the objects for `cluster`. `merged.spec` must be set.

    `carried` is by exporting cluster. The exporting clusters in `only_gateways` get no other path. With
    `is_routed`, the cluster's nodes let other clusters connect to its own endpoints.
    """
    spec = merged.spec or {}
    service = _service(key, spec) if spec["type"] == "ClusterSetIP" else None
    parent = service["metadata"]["name"] if service else ""
    slices: list[Object] = []
    for export in merged.members:
        reach = _Reach() if export.cluster in only_gateways else _reach(export, cluster, network, pods)
        own = list(_slices(key, export, reach, parent))
        for endpoint_slice in own if is_routed and export.cluster == cluster else ():
            endpoint_slice["metadata"]["labels"][ROUTED_LABEL] = "true"
        if gateway := carried.get(export.cluster):
            own = own if gateway.is_switching else _without_ports(own, _names(tcp_ports(export.service)))
            own += _gateway_slices(key, export, gateway, parent)
        slices += own if export.is_headless else _without_ports(own, lost_ports(export, spec))
    metadata = _metadata(key, key.name)
    metadata["labels"] = merged.labels | metadata["labels"]
    if merged.annotations:
        metadata["annotations"] = merged.annotations
    service_import = {
        "apiVersion": IMPORTS.api_version,
        "kind": "ServiceImport",
        "metadata": metadata,
        "spec": dict(spec),
    }
    clusters = tuple(sorted(export.cluster for export in merged.members))
    return Imported(service_import, clusters, service, tuple(slices))


def is_imported_directly(export: Export, importers: Mapping[str, str], pods: PodNetworks) -> bool:
    """Return whether another cluster gets Pod addresses of the export. `importers` has each one's network label."""
    others = (_reach(export, name, network, pods) for name, network in importers.items() if name != export.cluster)
    return any(reach.is_direct and reach.omitted != _addresses(export) for reach in others)


def overlap_conditions(export: Export, importers: Mapping[str, str], pods: PodNetworks) -> list[Condition]:
    """Return a condition if endpoints are omitted in some of `importers`, which has each cluster's network label."""
    names = sorted(name for name, network in importers.items() if _reach(export, name, network, pods).omitted)
    if not names:
        return []
    message = (
        f"Pod addresses are not imported into {cluster_list(names)}, because another cluster uses the same Pod "
        "network; use distinct Pod networks, a Service of type LoadBalancer or NodePort, or, for the TCP ports of a "
        "cluster IP, `federate service-gateway CLUSTER...`"
    )
    return [Condition("EndpointsReachable", "False", "OverlappingPodNetworks", message)]


def unreachable_conditions(reasons: Mapping[str, str]) -> list[Condition]:
    """Return a condition for the importers that lack some ports, because they may use only gateways for a reason."""
    if not reasons:
        return []
    why = "; ".join(dict.fromkeys(reasons.values()))
    message = f"what no gateway carries is not imported into {cluster_list(sorted(reasons))}: {why}"
    return [Condition("EndpointsReachable", "False", "GatewayRequired", message)]


def cluster_list(names: Sequence[str]) -> str:
    more = f" and {len(names) - MAX_NAMED_CLUSTERS} more" if len(names) > MAX_NAMED_CLUSTERS else ""
    return ", ".join(names[:MAX_NAMED_CLUSTERS]) + more


def has_only_tcp(export: Export) -> bool:
    return all(map(is_tcp, (export.service or {})["spec"].get("ports") or ()))


def _names(ports: Iterable[Object]) -> set[str]:
    return {port.get("name") or "" for port in ports}


def _without_ports(slices: Iterable[Object], names: set[str]) -> list[Object]:
    """Remove the ports with these names, and the slices that have no others."""
    return [
        {**endpoint_slice, "ports": ports}
        for endpoint_slice in slices
        if (ports := [port for port in endpoint_slice["ports"] if port.get("name", "") not in names])
    ]


def _gateway_slices(key: Key, export: Export, gateway: Carried, service: str) -> Iterable[Object]:
    for port in tcp_ports(export.service):
        if listen := gateway.ports.get(port["port"]):
            ports = [{field: port[field] for field in PORT_FIELDS if port.get(field)} | {"port": listen}]
            endpoint_slice = _slice(key, export, gateway_source(port["port"]), service, gateway.family, ports, [])
            endpoint_slice["metadata"]["labels"][THROUGH_GATEWAY] = "true"
            del endpoint_slice["endpoints"]
            yield endpoint_slice


def _reach(export: Export, cluster: str, network: str, pods: PodNetworks) -> _Reach:
    if export.cluster == cluster:
        return _Reach(is_direct=True)
    outside = [] if export.is_headless else _from_outside(export.service or {}, export)
    is_near = bool(network) and network == export.network
    if not is_near and (outside or (network and export.network)):
        return _Reach(outside)
    omitted = frozenset(one for one in _addresses(export) if pods.is_ambiguous(one, export.cluster, cluster))
    return _Reach(outside) if omitted and outside else _Reach(is_direct=True, omitted=omitted)


def _addresses(export: Export) -> set[str]:
    endpoints = (endpoint for each in _ip_slices(export) for endpoint in each.get("endpoints") or ())
    return {address for endpoint in endpoints for address in endpoint.get("addresses") or ()}


def _ip_slices(export: Export) -> list[Object]:
    return [endpoint_slice for endpoint_slice in export.slices if endpoint_slice.get("addressType") in ("IPv4", "IPv6")]


def _metadata(key: Key, name: str) -> Object:
    return {"name": name, "namespace": key.namespace, "labels": {IMPORTED: _label(key.name)}}


def _label(name: str) -> str:
    return name[:63].rstrip("-.")


def _service(key: Key, spec: Object) -> Object:
    """Build the derived Service. It has no selector, because its endpoints are the imported slices."""
    ports = [{**port, "targetPort": port["port"]} for port in spec["ports"]]
    wanted: Object = {"type": "ClusterIP", "ports": ports, "sessionAffinity": spec["sessionAffinity"]}
    if "sessionAffinityConfig" in spec:
        wanted["sessionAffinityConfig"] = spec["sessionAffinityConfig"]
    return {"apiVersion": "v1", "kind": "Service", "metadata": _metadata(key, derived_name(key)), "spec": wanted}


def _slices(key: Key, export: Export, reach: _Reach, service: str) -> Iterable[Object]:
    for family, addresses, ports in reach.outside:
        endpoints = [{"addresses": [address], "conditions": {"ready": True}} for address in addresses]
        yield _slice(key, export, f"outside-{family}", service, family, ports, endpoints)
    for endpoint_slice in _ip_slices(export) if reach.is_direct else ():
        endpoints = [
            _endpoint(endpoint)
            for endpoint in endpoint_slice.get("endpoints") or ()
            if reach.omitted.isdisjoint(endpoint.get("addresses") or ())
        ]
        if reach.omitted and not endpoints:
            continue
        ports = [
            {field: port[field] for field in PORT_FIELDS if port.get(field)}
            for port in endpoint_slice.get("ports") or ()
        ]
        name, family = endpoint_slice["metadata"]["name"], endpoint_slice["addressType"]
        yield _slice(key, export, name, service, family, ports, endpoints)


def _endpoint(endpoint: Object) -> Object:
    kept = {field: endpoint[field] for field in ("addresses", "conditions", "hostname") if endpoint.get(field)}
    return {**kept, "conditions": kept.get("conditions") or {"ready": True}}


def _from_outside(service: Object, export: Export) -> list[tuple[str, list[str], list[Object]]]:
    """Return the Service's external (address type, addresses, ports), or nothing if no endpoint is ready."""
    facts = facts_of(service, export.slices, export.nodes)
    if not facts.addresses or not facts.ready:
        return []
    number = "nodePort" if wants_nodes(service) else "port"
    ports = [
        {"name": port.get("name") or "", "protocol": port.get("protocol") or "TCP", "port": port[number]}
        for port in service["spec"].get("ports") or ()
        if port.get(number)
    ]
    families = (("IPv4", 4), ("IPv6", 6))
    addresses = list(filter(may_contact, facts.addresses))
    split = [(name, [a for a in addresses if ip_address(a).version == version]) for name, version in families]
    return [(name, endpoints, ports) for name, endpoints in split if endpoints]


def _slice(
    key: Key, export: Export, source: str, service: str, family: str, ports: Sequence[Object], endpoints: list[Object]
) -> Object:
    metadata = _metadata(key, slice_name(key, export.cluster, source))
    metadata["labels"] |= {SERVICE_LABEL: _label(key.name), CLUSTER_LABEL: export.cluster, MANAGED_BY: MANAGER}
    if service:
        metadata["labels"][SERVICE_NAME] = service
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": metadata,
        "addressType": family,
        "ports": [{field: value for field, value in port.items() if value != ""} for port in ports],
        "endpoints": endpoints,
    }
