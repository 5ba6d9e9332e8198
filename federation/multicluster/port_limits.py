"""Which ports of a member's exported Services its gateway serves. The federation and the gateway both ask. Pure."""

from collections.abc import Iterable

from cluster.machinery.objects import Key, Object, key_of
from cluster.shares.limits import GATEWAY_EXPORTS
from cluster.shares.tables import refusals
from federation.multicluster.merge import excess_of_ports, tcp_ports

MAX_PORTS = 100
"""The most TCP ports of one Service."""


def carried_ports(service: Object) -> list[Object]:
    """Return the TCP ports of a Service, or none if it has too many."""
    ports = [] if excess_of_ports(service) else tcp_ports(service)
    return ports if len(ports) <= MAX_PORTS else []


def refused_services(exported: Iterable[Object]) -> dict[Key, str]:
    """Return why each exported Service of one member that exceeds its namespace's share is not served."""
    return refusals(exported, GATEWAY_EXPORTS, lambda service: len(carried_ports(service)))


def exports_over_limits(
    cluster: str, services: Iterable[Object], exports: Iterable[Object], *, has_gateway: bool
) -> list[str]:
    """Name the existing exports of one member that a federation with these limits does not carry."""
    keys = set(map(key_of, exports))
    exported = [service for service in services if key_of(service) in keys]
    refused = refused_services(exported) if has_gateway else {}
    refused |= {key_of(service): excess for service in exported if (excess := excess_of_ports(service))}
    return [f"Service {key} of cluster {cluster} will not be exported: {why}" for key, why in refused.items()]
