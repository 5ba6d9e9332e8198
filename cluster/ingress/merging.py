"""Merge the traffic of Ingresses and Gateways, and describe problems to report to their owners. No I/O."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from cluster.ingress.restrictions.review import Denied
from cluster.ingress.routes import Endpoint, Owner, ServicePort, Traffic, in_order
from cluster.machinery.objects import Key, Object, key_of


@dataclass(frozen=True, slots=True)
class Note:
    """A problem that is reported as an Event on the owner."""

    owner: Owner
    reason: str
    message: str
    denied: Denied | None = None
    """The object to correct, if its annotations make the owner's routes deny requests."""


def denial_notes(owner: Owner, denied: Denied) -> list[Note]:
    return [Note(owner, "NotHonoured", message, denied) for message in denied.messages]


def services_of(parts: Iterable[Traffic]) -> frozenset[ServicePort]:
    """Return all Service ports that routes refer to."""
    return frozenset(
        target
        for part in parts
        for route in (*part.routes, *part.defaults.values())
        for target in (*(share.target for share in route.shares), *(mirror.target for mirror in route.mirrors))
        if isinstance(target, ServicePort)
    )


def external_names(traffic: Traffic, service: Callable[[Key], Object | None]) -> dict[Key, str]:
    """Return the backends of type ExternalName, oldest first, each with its name."""
    used = (service(key) for key in {Key(target.namespace, target.service) for target in services_of([traffic])})
    external = [candidate for candidate in used if candidate and is_external_name(candidate)]
    external.sort(key=lambda candidate: (candidate["metadata"].get("creationTimestamp") or "", key_of(candidate)))
    return {key_of(candidate): candidate["spec"]["externalName"] for candidate in external}


def external_name_notes(traffic: Traffic, problem_of: Callable[[ServicePort], str]) -> set[Note]:
    """Report the backends of type ExternalName that have a problem."""
    return {
        Note(route.owner, "UnsupportedBackend", f"The ExternalName Service {target.service} returns 503: {problem}")
        for route in (*traffic.routes, *traffic.defaults.values())
        for target in (share.target for share in route.shares)
        if isinstance(target, ServicePort) and (problem := problem_of(target))
    }


def is_external_name(service: Object | None) -> bool:
    return ((service or {}).get("spec") or {}).get("type") == "ExternalName"


def joined(
    parts: Iterable[Traffic],
    endpoints: Mapping[ServicePort, tuple[Endpoint, ...]],
    addresses: Mapping[ServicePort, Endpoint],
) -> Traffic:
    parts = list(parts)
    return Traffic(
        listeners=tuple(listener for part in parts for listener in part.listeners),
        routes=in_order(route for part in parts for route in part.routes),
        defaults={table: route for part in parts for table, route in part.defaults.items()},
        endpoints=endpoints,
        addresses=addresses,
        revision=next((part.revision for part in parts if part.revision), None),
        challenges=tuple(challenge for part in parts for challenge in part.challenges),
    )
