"""Resolve a rule's backendRefs into weighted shares. An unresolvable backend returns 500 for its share."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from cluster.ingress.gateway.conditions import Condition
from cluster.ingress.gateway.references import target_of
from cluster.ingress.gateway.snapshot import Snapshot
from cluster.ingress.merging import is_external_name
from cluster.ingress.restrictions.review import denied_service
from cluster.ingress.routes import Filter, FixedResponse, Mirror, ServicePort, Share
from cluster.machinery.objects import Key, Object

RESOLVED = Condition("ResolvedRefs", True, "ResolvedRefs")
BROKEN = FixedResponse(500)
_SERVER_PROTOCOLS = {"kubernetes.io/h2c": "GRPC", "kubernetes.io/ws": "HTTP", "kubernetes.io/wss": "HTTPS"}
"""Backend protocol by the appProtocol of a Service port. Other values have no effect."""


@dataclass(frozen=True, slots=True)
class Backends:
    shares: tuple[Share, ...]
    resolved: Condition = RESOLVED
    """The ResolvedRefs condition, which reports the first error if there is one."""
    server_protocol: str = "HTTP"


def backends_of(
    route: Object,
    references: Sequence[Object],
    snapshot: Snapshot,
    filters_of: Callable[[Object], tuple[Filter, ...]] = lambda reference: (),
) -> Backends:
    shares: list[Share] = []
    resolved, protocol = RESOLVED, "HTTP"
    for reference in references:
        error, service_port = _port_of(route, reference, snapshot)
        if error is not None:
            resolved = resolved if not resolved.is_true else error
        weight = int(reference.get("weight", 1))
        if not weight:
            continue
        if service_port is None:
            shares.append(Share(BROKEN, weight))
            continue
        protocol = _SERVER_PROTOCOLS.get(str(service_port.get("appProtocol")), protocol)
        target = target_of(reference, route["metadata"]["namespace"])
        location = ServicePort(target.namespace, target.name, str(reference["port"]))
        shares.append(Share(location, weight, filters_of(reference)))
    return Backends(tuple(shares) or (Share(BROKEN),), resolved, protocol)


def mirrors_of(route: Object, filters: Iterable[Object], snapshot: Snapshot) -> tuple[tuple[Mirror, ...], Condition]:
    """Return the request mirrors and the ResolvedRefs condition. Mirrors to missing Services are skipped."""
    mirrors, resolved = [], RESOLVED
    for wanted in (
        route_filter["requestMirror"] for route_filter in filters if route_filter["type"] == "RequestMirror"
    ):
        reference = wanted["backendRef"]
        error, port = _port_of(route, reference, snapshot)
        if port is None:
            resolved = resolved if not resolved.is_true else error or resolved
            continue
        target = target_of(reference, route["metadata"]["namespace"])
        fraction = wanted.get("fraction") or {"numerator": wanted.get("percent", 100)}
        location = ServicePort(target.namespace, target.name, str(reference["port"]))
        mirrors.append(Mirror(location, int(fraction["numerator"]), int(fraction.get("denominator", 100))))
    return tuple(mirrors), resolved


def _port_of(route: Object, reference: Object, snapshot: Snapshot) -> tuple[Condition | None, Object | None]:
    """Resolve a backendRef. Return (error condition, None) or (None, Service port)."""

    def unresolved(reason: str, message: str) -> tuple[Condition, None]:
        return Condition("ResolvedRefs", False, reason, message), None

    namespace, kind = route["metadata"]["namespace"], reference.get("kind") or "Service"
    target: Key = target_of(reference, namespace)
    if (reference.get("group") or "", kind) != ("", "Service"):
        return unresolved("InvalidKind", f"{kind} {target} is not a Service")
    if not snapshot.grants.permit(route["kind"], namespace, "Service", target):
        detail = f"no ReferenceGrant in {target.namespace} lets {route['kind']}s of {namespace} use the Service"
        return unresolved("RefNotPermitted", f"{detail} {target.name}")
    service = snapshot.service(target)
    if service is None:
        return unresolved("BackendNotFound", f"Service {target} not found")
    if denied := denied_service(service):
        return unresolved("RefNotPermitted", denied.messages[0])
    if is_external_name(service):
        return unresolved(
            "UnsupportedProtocol", f"the Service {target} has the type ExternalName, which is not supported"
        )
    port = next(
        (candidate for candidate in service["spec"].get("ports") or () if candidate["port"] == reference.get("port")),
        None,
    )
    if port is None:
        return unresolved("BackendNotFound", f"the Service {target} has no port {reference.get('port')}")
    policy = _tls_policy(target, port, snapshot)
    if policy and route["kind"] != "TLSRoute":  # TLSRoute traffic is already encrypted
        detail = f"the BackendTLSPolicy {policy} requires TLS to the Service {target.name}, which is not supported"
        return unresolved("UnsupportedProtocol", f"{detail}: no traffic is sent, to avoid plaintext")
    return None, port


def _tls_policy(service: Key, port: Object, snapshot: Snapshot) -> str:
    """Return the name of the BackendTLSPolicy that applies to a Service port, or an empty string."""
    for policy in snapshot.tls_policies:
        for target in policy["spec"]["targetRefs"]:
            meant = (target["group"], target["kind"], Key(policy["metadata"]["namespace"], target["name"]))
            if meant == ("", "Service", service) and target.get("sectionName") in (None, port.get("name") or ""):
                return str(policy["metadata"]["name"])
    return ""
