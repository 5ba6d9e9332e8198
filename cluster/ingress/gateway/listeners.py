"""
Validate the listeners of a Gateway and determine the route kinds that each one accepts.

Rules and reasons are from the Gateway API reference, ListenerStatus.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from cluster.api.gateway_api.kinds import GROUP
from cluster.ingress.certificates import BadCertificate, read_certificate
from cluster.ingress.gateway.conditions import Condition
from cluster.ingress.gateway.hosts import host_of
from cluster.ingress.gateway.references import target_of
from cluster.ingress.gateway.snapshot import Snapshot
from cluster.ingress.routes import Certificate, Host, Protocol
from cluster.machinery.objects import Key, Object, key_of

KINDS = {
    Protocol.HTTP: ("HTTPRoute", "GRPCRoute"),
    Protocol.HTTPS: ("HTTPRoute", "GRPCRoute"),
    Protocol.TLS: ("TLSRoute",),
    Protocol.TCP: ("TCPRoute",),
}
"""The route kinds that each protocol supports."""


@dataclass(frozen=True, slots=True)
class GatewayListener:
    gateway: Object
    spec: Object
    protocol: Protocol | None
    """None if the protocol is unsupported."""
    host: Host
    kinds: tuple[str, ...]
    """Route kinds that may attach."""
    certificates: tuple[Certificate, ...]
    accepted: Condition
    resolved: Condition
    conflicted: Condition

    @property
    def name(self) -> str:
        return str(self.spec["name"])

    @property
    def port(self) -> int:
        return int(self.spec["port"])

    @property
    def table(self) -> str:
        """The listener's own routing table, which isolates its routes from other listeners."""
        key = key_of(self.gateway)
        return f"{key.namespace}/{key.name}/{self.name}"

    @property
    def is_served(self) -> bool:
        return (
            self.accepted.is_true
            and bool(self.kinds)
            and (self.protocol is not Protocol.HTTPS or bool(self.certificates))
        )


def listeners_of(gateway: Object, snapshot: Snapshot) -> tuple[GatewayListener, ...]:
    specs = gateway["spec"].get("listeners") or ()
    return tuple(_listener(gateway, spec, _conflict(spec, specs), snapshot) for spec in specs)


def _listener(gateway: Object, spec: Object, conflict: Condition, snapshot: Snapshot) -> GatewayListener:
    protocol = next((known for known in KINDS if known == spec["protocol"]), None)
    kinds, unsupported = _kinds(protocol, spec)
    certificates: tuple[Certificate, ...] = ()
    resolved = Condition("ResolvedRefs", True, "ResolvedRefs")
    if unsupported:
        resolved = Condition(
            "ResolvedRefs", False, "InvalidRouteKinds", f"unsupported route kinds: {', '.join(unsupported)}"
        )
    if protocol is Protocol.HTTPS:
        certificates, error_condition = _certificates(gateway, spec, snapshot)
        resolved = error_condition or resolved
    return GatewayListener(
        gateway=gateway,
        spec=spec,
        protocol=protocol,
        host=host_of(spec.get("hostname")),
        kinds=kinds,
        certificates=certificates,
        accepted=_accepted_condition(gateway, spec, protocol, conflict),
        resolved=resolved,
        conflicted=conflict,
    )


def _accepted_condition(gateway: Object, spec: Object, protocol: Protocol | None, conflict: Condition) -> Condition:
    if protocol is None:
        served = ", ".join(KINDS)
        return Condition(
            "Accepted", False, "UnsupportedProtocol", f"{spec['protocol']} is not supported; use one of {served}"
        )
    if conflict.is_true:
        return Condition("Accepted", False, conflict.reason, conflict.message)
    if protocol is Protocol.HTTPS and _requires_client_certificates(gateway, int(spec["port"])):
        message = "client certificate validation (spec.tls.frontend) is not supported"
        return Condition("Accepted", False, "UnsupportedValue", message)
    if _terminates_tls_stream(protocol, spec):
        message = "tls.mode must be Passthrough on a TLS listener; use an HTTPS listener to terminate TLS"
        return Condition("Accepted", False, "UnsupportedValue", message)
    return Condition("Accepted", True, "Accepted")


def _terminates_tls_stream(protocol: Protocol | None, spec: Object) -> bool:
    return protocol is Protocol.TLS and (spec.get("tls") or {}).get("mode", "Terminate") != "Passthrough"


def _requires_client_certificates(gateway: Object, port: int) -> bool:
    frontend = (gateway["spec"].get("tls") or {}).get("frontend") or {}
    own = next((entry.get("tls") for entry in frontend.get("perPort") or () if entry["port"] == port), None)
    return bool((own if own is not None else frontend.get("default") or {}).get("validation"))


def _kinds(protocol: Protocol | None, spec: Object) -> tuple[tuple[str, ...], list[str]]:
    """Return the route kinds that may attach, and the requested kinds that are unsupported."""
    served = KINDS[protocol] if protocol and not _terminates_tls_stream(protocol, spec) else ()
    requested = (spec.get("allowedRoutes") or {}).get("kinds") or ()
    if not requested:
        return served, []
    supported = [entry["kind"] for entry in requested if entry.get("group", GROUP) == GROUP and entry["kind"] in served]
    return tuple(supported), [entry["kind"] for entry in requested if entry["kind"] not in supported]


def _conflict(spec: Object, all_specs: Sequence[Object]) -> Condition:
    """Return the Conflicted condition. Gateway API requires that neither of two conflicting listeners is served."""
    for other in all_specs:
        if other is spec or other["port"] != spec["port"]:
            continue
        if other["protocol"] != spec["protocol"]:
            message = f"port {spec['port']} is used for {other['protocol']} by the listener {other['name']}"
            return Condition("Conflicted", True, "ProtocolConflict", message)
        if host_of(other.get("hostname")) == host_of(spec.get("hostname")):
            message = f"the listener {other['name']} has the same port and host name"
            return Condition("Conflicted", True, "HostnameConflict", message)
    return Condition("Conflicted", False, "NoConflicts")


# --- certificates ------------------------------------------------------------------------------------------


def _certificates(
    gateway: Object, spec: Object, snapshot: Snapshot
) -> tuple[tuple[Certificate, ...], Condition | None]:
    """Return the usable certificates and the first error."""
    certificates: list[Certificate] = []
    error_condition: Condition | None = None
    namespace = gateway["metadata"]["namespace"]
    for reference in (spec.get("tls") or {}).get("certificateRefs") or ():
        key = target_of(reference, namespace)
        try:
            if (reference.get("group") or "", reference.get("kind") or "Secret") != ("", "Secret"):
                raise BadCertificate(f"{reference.get('kind')} {key} is not a Secret")
            if not snapshot.grants.permit("Gateway", namespace, "Secret", key):
                message = f"no ReferenceGrant in {key.namespace} lets Gateways of {namespace} use the Secret {key.name}"
                error_condition = error_condition or Condition("ResolvedRefs", False, "RefNotPermitted", message)
                continue
            certificates.append(_certificate(key, snapshot.secret(key)))
        except BadCertificate as error:
            error_condition = error_condition or Condition("ResolvedRefs", False, "InvalidCertificateRef", str(error))
    if not certificates and error_condition is None:
        error_condition = Condition("ResolvedRefs", False, "InvalidCertificateRef", "tls.certificateRefs is empty")
    return tuple(certificates), error_condition


def _certificate(key: Key, secret: Object | None) -> Certificate:
    """Read the certificate from a Secret. Raises BadCertificate."""
    if secret is None:
        raise BadCertificate(f"Secret {key} not found")
    try:
        return Certificate(str(key), read_certificate(secret.get("data") or {}))
    except BadCertificate as error:
        raise BadCertificate(f"the Secret {key} {error}") from None
