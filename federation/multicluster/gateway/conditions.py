"""Explains on a ServiceExport whether the Service gateways carry it. Pure."""

from collections.abc import Mapping

from federation.dns.addresses import facts_of
from federation.multicluster.gateway.topology import Obstacle, Topology, unsupported_ports
from federation.multicluster.imported import Carried, cluster_list
from federation.multicluster.merge import Condition, Export, tcp_ports

_TYPE = "GatewayReady"


def gateway_conditions(export: Export, importers: Mapping[str, Carried | None], topology: Topology) -> list[Condition]:
    """Return a condition if the export needs gateways for some of the importers."""
    names = sorted(name for name in importers if topology.needs_gateways(export, name))
    if not names:
        return []
    affected: dict[Obstacle, list[str]] = {}
    for name in names:
        obstacle = topology.obstacle(export, name)
        for entry in [obstacle] if obstacle else _port_obstacles(export, importers[name]):
            affected.setdefault(entry, []).append(name)
    if not affected:
        return [Condition(_TYPE, "True", "Connected", f"the gateways carry the Service to {cluster_list(names)}")]
    message = ". ".join(f"For {cluster_list(clusters)}: {entry.message}" for entry, clusters in affected.items())
    return [Condition(_TYPE, "False", ",".join(entry.reason for entry in affected), message)]


def _port_obstacles(export: Export, carried: Carried | None) -> list[Obstacle]:
    service, obstacles = export.service or {}, list(filter(None, [unsupported_ports(export)]))
    supported = tcp_ports(service)
    if carried and carried.full and len(carried.ports) < len(supported):
        return [*obstacles, Obstacle("GatewayFull", carried.full)]
    if not supported or (carried and carried.is_connected):
        return obstacles
    if not facts_of(service, export.slices).ready:
        return [*obstacles, Obstacle("NoEndpoints", "the Service has no ready endpoints")]
    message = (
        f"no gateway Pod reaches the gateway of cluster {export.cluster}; check `federate service-gateway`, "
        "and that firewalls admit the port that it shows"
    )
    return [*obstacles, Obstacle("NotConnected", message)]
