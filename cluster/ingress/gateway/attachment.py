"""Determine which listeners a route attaches to. Source: Gateway API reference, ParentReference."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.gateway_api.kinds import GROUP
from cluster.ingress.gateway.conditions import Condition
from cluster.ingress.gateway.hosts import shared
from cluster.ingress.gateway.listeners import GatewayListener
from cluster.ingress.gateway.references import target_of
from cluster.ingress.gateway.snapshot import Snapshot
from cluster.ingress.routes import Host
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Key, Object


@dataclass(frozen=True, slots=True)
class Attachment:
    """The attachment of a route to one of its parents."""

    parent: Object
    """The parentRef."""
    accepted: Condition
    places: tuple[tuple[GatewayListener, tuple[Host, ...]], ...] = ()
    """Listeners, each with the hosts that the route serves there."""


def attachments(
    route: Object, gateways: Mapping[Key, Sequence[GatewayListener]], snapshot: Snapshot
) -> Iterable[Attachment]:
    """Yield an attachment for each parent that is a Gateway managed by this controller."""
    namespace = route["metadata"]["namespace"]
    for parent in route["spec"].get("parentRefs") or ():
        if (parent.get("group", GROUP), parent.get("kind") or "Gateway") != (GROUP, "Gateway"):
            continue
        listeners = gateways.get(target_of(parent, namespace))
        if listeners is not None:
            yield _attach(route, parent, listeners, snapshot)


def _attach(route: Object, parent: Object, listeners: Sequence[GatewayListener], snapshot: Snapshot) -> Attachment:
    def rejected(reason: str, message: str) -> Attachment:
        return Attachment(parent, Condition("Accepted", False, reason, message))

    section, port = parent.get("sectionName"), parent.get("port")
    named = [listener for listener in listeners if section in (None, listener.name) and port in (None, listener.port)]
    if not named:
        return rejected("NoMatchingParent", f"the Gateway {parent['name']} has no such listener")
    allowed = [
        listener
        for listener in named
        if route["kind"] in listener.kinds and _is_namespace_allowed(route, listener, snapshot)
    ]
    if not allowed:
        return rejected("NotAllowedByListeners", "no listener allows routes of this kind from this namespace")
    names = route["spec"].get("hostnames") or ()
    places = tuple((listener, hosts) for listener in allowed if (hosts := shared(listener.host, names)))
    if not places:
        return rejected("NoMatchingListenerHostname", "no hostname of the route matches a listener")
    return Attachment(parent, Condition("Accepted", True, "Accepted"), places)


def _is_namespace_allowed(route: Object, listener: GatewayListener, snapshot: Snapshot) -> bool:
    namespace = route["metadata"]["namespace"]
    allowed = (listener.spec.get("allowedRoutes") or {}).get("namespaces") or {}
    match allowed.get("from") or "Same":
        case "All":
            return True
        case "Selector":
            try:
                return selector_of(allowed.get("selector")).matches(snapshot.labels(namespace))
            except ValueError:  # the CRD does not validate selectors; an invalid one selects nothing
                return False
        case "Same":
            return bool(namespace == listener.gateway["metadata"]["namespace"])
        case _:
            return False
