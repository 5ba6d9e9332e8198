"""
The names and labels of the objects that the ingress controller writes.

The controller identifies its objects by them, and the API server stops it from changing any others.
"""

from collections.abc import Iterable, Mapping

from cluster.machinery.objects import Key, Object

USER = "system:cluster-ingress"
SERVICE = Key("kube-system", "ingress")
"""The Service that provides the address of all Ingresses."""
MANAGER_LABEL = "endpointslice.kubernetes.io/managed-by"
INGRESS_MANAGER = "ingress.hanse.io"
"""The managed-by value of SERVICE's EndpointSlices."""
GATEWAY_MANAGER = "gateway.hanse.io"
"""The managed-by value of the EndpointSlices of Gateway Services."""
GATEWAY_SERVICE_LABEL = "hanse.io/gateway"
"""The label on Services created for Gateways."""
GATEWAY_PORTS = range(17000, 30000)
"""The node ports on which HAProxy listens for Gateways: below the NodePort range and the kernel's ephemeral ports."""
HOST_RESERVATIONS = Key("kube-system", "ingress-hosts")
"""The ConfigMap that records the namespace of each Ingress host."""


def reservation_key(host: str) -> str:
    """Return the key in HOST_RESERVATIONS of a host, of a wildcard, or of `*` for any host."""
    return host.replace("*", "_")


def reserved_for(reservations: Mapping[str, str], host: str) -> str | None:
    """Return the namespace that holds the host or a wildcard that matches it. `reservations` are by their keys."""
    _, _, parent = host.partition(".")
    return reservations.get(reservation_key(host)) or (None if "*" in host else reservations.get(f"_.{parent}"))


def ready_http_ports(slices: Iterable[Object]) -> set[tuple[str, int]]:
    """Return the address and HTTP port of each ready HAProxy in the EndpointSlices of the Ingress Service."""
    return {
        (endpoint["addresses"][0], port["port"])
        for endpoint_slice in slices
        for port in endpoint_slice.get("ports") or ()
        if port.get("name") == "http"
        for endpoint in endpoint_slice.get("endpoints") or ()
        if (endpoint.get("conditions") or {}).get("ready") is not False
    }
