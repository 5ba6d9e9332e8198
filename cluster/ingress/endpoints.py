"""Which Pods are behind a Service's port, by its EndpointSlices; and which address leads to them. Pure."""

from collections.abc import Collection, Iterable

from cluster.ingress.routes import Endpoint, ServicePort
from cluster.machinery.objects import Object


def endpoints_of(
    wanted: ServicePort, service: Object | None, slices: Iterable[Object], silent: Collection[str] = ()
) -> tuple[Endpoint, ...]:
    """
    The ready ones; when there are none, those that still serve while they end. None for a port it does not have.

    Those on nodes that are `silent` are taken when there are no others.
    """
    found_port = _port(service, wanted.port)
    if found_port is None:
        return ()
    name = found_port.get("name") or ""
    ready, ending, doubtful = set(), set(), set()
    for each in slices:
        number = next((port.get("port") for port in each.get("ports") or () if (port.get("name") or "") == name), None)
        if not number or each.get("addressType") == "FQDN":
            continue
        for endpoint in each.get("endpoints") or ():
            conditions = endpoint.get("conditions") or {}
            is_ready = conditions.get("ready") is not False  # not known counts as ready, says the API
            found = {Endpoint(address, number) for address in (endpoint.get("addresses") or ())[:1]}
            if is_ready and endpoint.get("nodeName") in silent:
                doubtful |= found
            elif is_ready:
                ready |= found
            elif conditions.get("serving") and conditions.get("terminating"):
                ending |= found
    return tuple(sorted(ready or ending or doubtful))


def address_of(wanted: ServicePort, service: Object | None) -> Endpoint | None:
    """Where kube-proxy takes connections for all of its Pods; None where it does not."""
    port, spec = _port(service, wanted.port), (service or {}).get("spec") or {}
    if port is None or spec.get("clusterIP") in (None, "", "None") or spec.get("internalTrafficPolicy") == "Local":
        return None
    return Endpoint(spec["clusterIP"], port["port"])


def _port(service: Object | None, wanted: str) -> Object | None:
    """The Service's port with this number or name."""
    ports: list[Object] = ((service or {}).get("spec") or {}).get("ports") or []
    for port in ports:
        if wanted in (str(port.get("port")), port.get("name")) and (port.get("protocol") or "TCP") == "TCP":
            return port
    return None
