"""What keeps requests from reaching their Pods in a member, and how a Service's endpoints show that. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from cluster.machinery.objects import Object

ENTRY = "entry"
"""The part that all requests pass, such as the ingress controller."""


class Fault(NamedTuple):
    part: str
    """What fails. It is the same in every member, so that members can be compared."""
    message: str
    is_absent: bool = False
    """The part does not run in this member, which may be intended."""
    is_relative: bool = False
    """Clients need the part only if another member has it."""


class Endpoint(NamedTuple):
    address: str
    node: str
    ports: frozenset[str]
    """The names of the Service's ports that it has."""
    is_ready: bool
    is_terminating: bool = False
    is_serving: bool = True

    @property
    def works(self) -> bool:
        """With publishNotReadyAddresses, an endpoint is ready whatever the state of its Pod."""
        return self.is_ready and self.is_serving and not self.is_terminating


def endpoints_in(objects: Iterable[Object]) -> Iterator[Endpoint]:
    """Yield the endpoints of EndpointSlices or Endpoints objects."""
    for obj in objects:
        ports = _port_names(obj)
        for endpoint in obj.get("endpoints") or ():
            conditions = endpoint.get("conditions") or {}
            is_ready = conditions.get("ready") is not False  # an unset condition means ready
            is_terminating, is_serving = bool(conditions.get("terminating")), conditions.get("serving") is not False
            for address in endpoint.get("addresses") or ():
                node = str(endpoint.get("nodeName") or "")
                yield Endpoint(str(address), node, ports, is_ready, is_terminating, is_serving)
        for subset in obj.get("subsets") or ():
            ports = _port_names(subset)
            for field in ("addresses", "notReadyAddresses"):
                for entry in subset.get(field) or ():
                    yield Endpoint(str(entry["ip"]), str(entry.get("nodeName") or ""), ports, field == "addresses")


def _port_names(obj: Object) -> frozenset[str]:
    return frozenset(port.get("name") or "" for port in obj.get("ports") or ())


def endpoint_fault(part: str, service: str, endpoints: Sequence[Endpoint], port: Object | None = None) -> Fault | None:
    """
    Return why a Service, or one of its ports, has no ready endpoint.

    Terminating endpoints do not count, although proxies fall back to them, because a DNS answer outlasts them.
    """
    if all(endpoint.is_terminating for endpoint in endpoints):
        return Fault(part, f"{service} has {'only terminating' if endpoints else 'no'} endpoints", is_absent=True)
    if not (ready := [endpoint for endpoint in endpoints if endpoint.works]):
        return Fault(part, f"{service} has no ready endpoints")
    if port is not None and not any((port.get("name") or "") in endpoint.ports for endpoint in ready):
        return Fault(part, f"no ready endpoint of {service} has the port {port.get('targetPort') or port['port']}")
    return None
