"""Find the Pod endpoints and the cluster IP of a Service port. No I/O."""

import socket
from collections.abc import Collection, Iterable

from cluster.ingress.routes import Endpoint, ServicePort
from cluster.machinery.objects import Object


def endpoints_of(
    wanted: ServicePort, service: Object | None, slices: Iterable[Object], silent: Collection[str] = ()
) -> tuple[Endpoint, ...]:
    """
    Return the ready endpoints, or else the terminating ones that still serve. Empty for an unknown port.

    Endpoints on `silent` (unreachable) nodes are used only if there are no others.
    """
    found_port = _port(service, wanted.port)
    if found_port is None:
        return ()
    name = found_port.get("name") or ""
    ready, terminating, unreachable = set(), set(), set()
    for endpoint_slice in slices:
        number = next(
            (port.get("port") for port in endpoint_slice.get("ports") or () if (port.get("name") or "") == name), None
        )
        if not number or endpoint_slice.get("addressType") == "FQDN":
            continue
        for endpoint in endpoint_slice.get("endpoints") or ():
            conditions = endpoint.get("conditions") or {}
            is_ready = conditions.get("ready") is not False  # the API treats unknown as ready
            endpoints = {
                Endpoint(address, number) for address in (endpoint.get("addresses") or ())[:1] if is_address(address)
            }
            if is_ready and endpoint.get("nodeName") in silent:
                unreachable |= endpoints
            elif is_ready:
                ready |= endpoints
            elif conditions.get("serving") and conditions.get("terminating"):
                terminating |= endpoints
    return tuple(sorted(ready or terminating or unreachable))


def external_endpoints(wanted: ServicePort, service: Object, addresses: Iterable[str]) -> tuple[Endpoint, ...]:
    """Return the endpoints of an ExternalName Service. As in ingress-nginx, it need not list a numbered port."""
    port = _port(service, wanted.port) or {"port": wanted.port}
    number = next((int(value) for value in (port.get("targetPort"), port["port"]) if str(value).isdigit() and value), 0)
    return tuple(Endpoint(address, number) for address in addresses if number)


def address_of(wanted: ServicePort, service: Object | None) -> Endpoint | None:
    """Return the cluster IP and port that reach all Pods of the Service, or None if it has no such IP."""
    port, spec = _port(service, wanted.port), (service or {}).get("spec") or {}
    if port is None or not is_address(spec.get("clusterIP") or "") or spec.get("internalTrafficPolicy") == "Local":
        return None
    return Endpoint(spec["clusterIP"], port["port"])


def is_address(text: str) -> bool:
    """Return whether the text is an IP address without a zone. It becomes part of HAProxy commands."""
    try:
        socket.inet_pton(socket.AF_INET6 if ":" in text else socket.AF_INET, text)
    except (OSError, ValueError):
        return False
    return True


def _port(service: Object | None, wanted: str) -> Object | None:
    """The Service's port with this number or name."""
    ports: list[Object] = ((service or {}).get("spec") or {}).get("ports") or []
    for port in ports:
        if wanted in (str(port.get("port")), port.get("name")) and (port.get("protocol") or "TCP") == "TCP":
            return port
    return None
