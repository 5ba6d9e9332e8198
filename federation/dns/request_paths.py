"""
Follows the requests for one host through a member, from its address to the Pods, and lists the faults on the way. Pure.

What the member's objects do not show counts as working, such as a backend that is not a Service.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from cluster.api.ingress_names import SERVICE as BUILT_IN_INGRESS
from cluster.machinery.objects import Key, Object, annotations_of, key_of
from federation.dns.addresses import ServiceFacts
from federation.dns.faults import ENTRY, Endpoint, Fault, endpoint_fault
from federation.dns.host_claims import covers, routed_hosts
from federation.dns.routes import (
    Backend,
    PathRule,
    accepted_parents,
    attached_listeners,
    gateway_addresses,
    host_rules,
    parent_key,
)

_WEB_PORTS = frozenset({80, 443})
_IN_CLUSTER = re.compile(r"([^.]+)\.([^.]+)\.svc(\.cluster\.local\.?)?")
_CANARY = "nginx.ingress.kubernetes.io/canary"
_REDIRECTS = ("nginx.ingress.kubernetes.io/permanent-redirect", "nginx.ingress.kubernetes.io/temporal-redirect")
_ACTION = "use-annotation"
"""With this port, the AWS Load Balancer Controller reads a backend's name as that of an action."""


class MemberObjects(NamedTuple):
    """Reads the objects of one member, whether they are federated or not."""

    copy_of: Callable[[Object], Object | None]
    route_facts: Callable[[Object], ServiceFacts]
    """Returns the addresses and the ready count of a whole Ingress or HTTPRoute."""
    gateway: Callable[[Key], Object | None]
    service: Callable[[Key], Object | None]
    endpoints: Callable[[Key], Sequence[Endpoint]]
    services_at: Callable[[str], Sequence[Object]]
    """Returns the Services with this external address or hostname."""
    has_secret: Callable[[Key], bool]


class Host(NamedTuple):
    name: str
    routes: Sequence[Object]
    """The templates of the Ingresses and HTTPRoutes that list it. The first that a member has gives the addresses."""
    is_federated: Callable[[Key], bool]
    """Returns whether the federation has a template for a Service."""


class _Entry(NamedTuple):
    """Where the requests for a host enter one Ingress or HTTPRoute."""

    route: Object
    facts: ServiceFacts
    ports: frozenset[int] = _WEB_PORTS

    @property
    def targets(self) -> set[str]:
        return {*self.facts.addresses, *self.facts.hostnames}

    @property
    def blocked(self) -> Fault | None:
        return next((fault for fault in self.facts.faults if fault.part == ENTRY), None)


def host_facts(host: Host, member: MemberObjects) -> ServiceFacts:
    """Return the addresses of a host in a member, and the faults behind them."""
    entries = [(route, _entry(member.copy_of(route), host.name, member)) for route in host.routes]
    first = next((entry for _, entry in entries if entry is not None), None)
    if first is None:
        return ServiceFacts((), (), 0, faults=(_not_there(host.routes[0]),))
    reached, unreached = [], []
    for route, entry in entries:
        if entry is None:
            unreached.append((route, _not_there(route)))
        elif entry is first or (not entry.blocked and entry.targets & first.targets):
            reached.append(entry)
        elif entry.blocked:  # otherwise it has other addresses, so it gets none of these requests
            unreached.append((route, entry.blocked))
    rules = _used_rules(host.name, [entry.route for entry in reached])
    facts = _with_controller(first, member)
    faults = [*facts.faults, *(fault for entry in reached for fault in entry.facts.faults)]
    secrets = tls_secrets(host.name, [entry.route for entry in reached])
    if secrets and not any(map(member.has_secret, secrets)):
        faults.append(Fault("certificate", f"the TLS Secret {secrets[0]} is not in the cluster", is_relative=True))
    for route, rule in rules:
        faults += filter(None, (_backend_fault(backend, rule, route, host, member) for backend in rule.backends))
    served = {rule.match for _, rule in rules if rule.backends}
    for route, why in unreached:
        lacking = (rule for _, rule in _used_rules(host.name, [route]) if rule.match not in served)
        faults += (why._replace(part=_part(backend, rule, route)) for rule in lacking for backend in rule.backends)
    return replace(facts, ready=sum(entry.facts.ready for entry in reached), faults=tuple(dict.fromkeys(faults)))


def tls_secrets(host: str, routes: Iterable[Object]) -> list[Key]:
    """Return the Secrets in which Ingresses expect the host's certificate. A Gateway reports on its own."""
    return [
        Key(key_of(route).namespace, entry["secretName"])
        for route in routes
        for entry in route["spec"].get("tls") or ()
        if entry.get("secretName") and any(_overlaps(name, host) for name in entry.get("hosts") or [""])
    ]


def _title(obj: Object) -> str:
    return f"{obj['kind']} {key_of(obj)}"


def _not_there(route: Object) -> Fault:
    return Fault(ENTRY, f"{_title(route)} is not in the cluster", is_absent=True)


def _entry(route: Object | None, host: str, member: MemberObjects) -> _Entry | None:
    if route is None:
        return None
    entry = _Entry(route, member.route_facts(route))
    if route["kind"] == "Ingress":
        is_listed = bool(host_rules(route, host)) or host in routed_hosts(route)
    else:
        entry = _gateway_entry(entry, host, member)
        is_listed = any(_overlaps(name, host) for name in route["spec"].get("hostnames") or [""])
    if not is_listed:
        return _blocked(entry, Fault(ENTRY, f"{_title(route)} does not have this host there", is_absent=True))
    if not entry.targets and not entry.blocked:
        return _blocked(entry, Fault(ENTRY, f"{_title(route)} has no address"))
    return entry


def _blocked(entry: _Entry, fault: Fault) -> _Entry:
    return entry._replace(facts=replace(entry.facts, faults=(fault,)))


def _overlaps(name: str, host: str) -> bool:
    return name in ("", host) or covers(name, host) or covers(host, name)


def _gateway_entry(entry: _Entry, host: str, member: MemberObjects) -> _Entry:
    """Keep the addresses of the Gateways that have a working listener for the host, if there is one."""
    route = entry.route
    working: dict[Key, Object] = {}
    ports: set[int] = set()
    faults: list[tuple[Key, Fault]] = []
    for parent in (route.get("status") or {}).get("parents") or ():
        key, section = parent_key(route, parent["parentRef"]), parent["parentRef"].get("sectionName") or ""
        if why := _why_false(parent, "Accepted"):
            faults.append((key, Fault(f"listener {section}", f"Gateway {key} does not accept {_title(route)}: {why}")))
        elif (why := _why_false(parent, "ResolvedRefs")) and not why.startswith(("BackendNotFound", "RefNotPermitted")):
            faults.append((key, Fault("references", f"Gateway {key} cannot use a backend of {_title(route)}: {why}")))
    for reference, gateway in accepted_parents(route, member.gateway):
        key, status = key_of(gateway), gateway.get("status") or {}
        listeners = [
            each for each in attached_listeners(reference, gateway) if _overlaps(each.get("hostname", ""), host)
        ]
        if why := _why_false(status, "Programmed"):
            faults.append((key, Fault(ENTRY, f"Gateway {key} is not programmed: {why}")))
            continue
        if not listeners:
            faults.append((key, Fault(ENTRY, f"Gateway {key} has no listener for this host")))
        statuses = {each["name"]: each for each in status.get("listeners") or ()}
        for name, port in ((listener["name"], listener["port"]) for listener in listeners):
            if why := _why_false(statuses.get(name, {}), "Programmed"):
                message = f"the listener {name} of Gateway {key} is not programmed: {why}"
                faults.append((key, Fault(f"listener {name}", message)))
            else:
                working[key] = gateway
                ports.add(port)
    if not working:
        message = faults[0][1].message if faults else f"no Gateway has accepted {_title(route)}"
        return _blocked(entry, Fault(ENTRY, message))
    remaining = tuple(fault for key, fault in faults if key in working and fault.part != ENTRY)
    addresses, hostnames = gateway_addresses(working.values())
    return _Entry(route, ServiceFacts(addresses, hostnames, entry.facts.ready, faults=remaining), frozenset(ports))


def _why_false(status: Object, kind: str) -> str:
    """Return the reason and the message of a condition that is False, or an empty string."""
    for condition in status.get("conditions") or ():
        if (condition["type"], condition["status"]) == (kind, "False"):
            message = condition.get("message")
            return f"{condition.get('reason') or 'Unknown'}{f' ({message})' if message else ''}"
    return ""


def _with_controller(entry: _Entry, member: MemberObjects) -> ServiceFacts:
    """Remove the addresses at which no proxy is ready. A controller that is down leaves them in the status."""
    facts = entry.facts
    dead = {target: why for target in sorted(entry.targets) if (why := _why_no_proxy(target, entry.ports, member))}
    if dead and dead.keys() == entry.targets:
        return replace(facts, faults=(Fault(ENTRY, min(dead.values())), *facts.faults))
    addresses = tuple(address for address in facts.addresses if address not in dead)
    return replace(facts, addresses=addresses, hostnames=tuple(name for name in facts.hostnames if name not in dead))


def _why_no_proxy(target: str, ports: frozenset[int], member: MemberObjects) -> str:
    on_node = [endpoint for endpoint in member.endpoints(BUILT_IN_INGRESS) if endpoint.address == target]
    if on_node:
        return "" if any(endpoint.works for endpoint in on_node) else f"the ingress proxy at {target} is not ready"
    why = ""
    for service in member.services_at(target):
        if any(port["port"] in ports for port in service["spec"].get("ports") or ()):
            endpoints = member.endpoints(key_of(service))
            # Some network plugins handle the traffic of a Service that has neither a selector nor endpoints.
            if any(endpoint.works for endpoint in endpoints) or not (endpoints or service["spec"].get("selector")):
                return ""
            why = f"the proxy at {target} is down: {_title(service)} has no ready endpoints"
    return why


def _used_rules(host: str, routes: Iterable[Object]) -> list[tuple[Object, PathRule]]:
    """Return the rules that get requests. A default backend gets none if another rule matches every path."""
    rules = [(route, rule) for route in routes if not _is_idle_canary(route) for rule in host_rules(route, host)]
    has_root = any(not rule.is_default and rule.match == ("", False, "") for _, rule in rules)
    return [(route, rule) for route, rule in rules if not (rule.is_default and has_root)]


def _is_idle_canary(route: Object) -> bool:
    annotations = annotations_of(route)
    return annotations.get(_CANARY) == "true" and annotations.get(f"{_CANARY}-weight", "0") == "0"


def _service_key(backend: Backend, route: Object) -> Key:
    return Key(backend.namespace or key_of(route).namespace, backend.name)


def _part(backend: Backend, rule: PathRule, route: Object) -> str:
    """Two paths to one Service are two parts, because a member can lack the route of only one of them."""
    return f"{rule.match} {_service_key(backend, route)}:{backend.port}"


def _backend_fault(backend: Backend, rule: PathRule, route: Object, host: Host, member: MemberObjects) -> Fault | None:
    if not backend.is_service or backend.port == _ACTION or any(map(annotations_of(route).get, _REDIRECTS)):
        return None
    key, part = _service_key(backend, route), _part(backend, rule, route)
    if key.namespace != key_of(route).namespace and (reasons := set(_unresolved(route))):
        # Unless the Gateway confirms the reference, the route's namespace may not learn about this Service.
        if "RefNotPermitted" in reasons:
            return Fault(part, f"no ReferenceGrant lets {_title(route)} use Service {key}")
        return Fault(part, f"a backend of {_title(route)} does not exist") if "BackendNotFound" in reasons else None
    service = member.service(key)
    if service is not None and service["spec"].get("type") == "ExternalName":
        if not (target := _IN_CLUSTER.fullmatch(service["spec"]["externalName"])):
            return None
        key, backend = Key(target[2], target[1]), backend._replace(port="")
        service = member.service(key)
    if service is None:
        return Fault(part, f"Service {key} is not in the cluster", is_absent=host.is_federated(key))
    if service["spec"].get("type") == "ExternalName":
        return None
    ports = service["spec"].get("ports") or ()
    port = next((each for each in ports if backend.port in (each["port"], each.get("name"))), None)
    if backend.port and port is None:
        return Fault(part, f"Service {key} has no port {backend.port}")
    return endpoint_fault(part, f"Service {key}", member.endpoints(key), port)


def _unresolved(route: Object) -> Iterator[str]:
    """Yield the reasons why Gateways have not resolved the route's references."""
    parents = (route.get("status") or {}).get("parents") or ()
    resolved = [each for parent in parents for each in parent.get("conditions") or () if each["type"] == "ResolvedRefs"]
    if not any(condition["status"] == "True" for condition in resolved):
        yield from (condition.get("reason") or "" for condition in resolved or [{}])
