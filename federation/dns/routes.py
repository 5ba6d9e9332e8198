"""
DNS for Ingresses and HTTPRoutes: their hosts in the federation's zone, and their state in a member. Pure.

Each has a DNSRecordSet named like `web.ingress` or `web.httproute`, which cannot collide with a Service name.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from cluster.machinery.objects import Key, Object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.dns.addresses import ServiceFacts

KINDS = {("networking.k8s.io/v1", "Ingress"): ".ingress", ("gateway.networking.k8s.io/v1", "HTTPRoute"): ".httproute"}
"""The DNSRecordSet name suffix for each (apiVersion, kind)."""
CHALLENGE_SUFFIX = ".acme"

ReadyOf = Callable[[Key], int | None]
"""Returns a Service's ready endpoint count, or None if it is not federated or has the type ExternalName."""


def record_key(kind: str, key: Key) -> Key:
    """Return the DNSRecordSet key for an Ingress or HTTPRoute. Raises KeyError for other kinds."""
    return Key(key.namespace, key.name + next(end for (_, known), end in KINDS.items() if known == kind))


def route_of(key: Key) -> tuple[str, Key] | None:
    """Return the kind and key of a DNSRecordSet's Ingress or HTTPRoute, or None if it belongs to a Service."""
    for (_, kind), end in KINDS.items():
        if key.name.endswith(end):
            return kind, Key(key.namespace, key.name.removesuffix(end))
    return None


def is_challenge(key: Key) -> bool:
    """Return whether a DNSRecordSet holds an ACME challenge. It has no template, and is published as it is."""
    return key.namespace == SYSTEM_NAMESPACE and key.name.endswith(CHALLENGE_SUFFIX)


def display_name(obj: str) -> str:
    """`shop/web.ingress` -> `Ingress shop/web`, and `shop/web` -> `Service shop/web`."""
    namespace, _, name = obj.partition("/")
    if is_challenge(Key(namespace, name)):
        return f"ACME challenge {obj}"
    route = route_of(Key(namespace, name))
    return f"Service {obj}" if route is None else f"{route[0]} {route[1]}"


def hosts_in(obj: Object, zone: str) -> tuple[str, ...]:
    """Return the object's hosts that are in the zone, including its apex and wildcards."""
    spec = obj["spec"]
    names = [*(rule.get("host") for rule in spec.get("rules") or ()), *(spec.get("hostnames") or ())]
    known = (str(name or "").lower() for name in names)
    return tuple(dict.fromkeys(name for name in known if f".{name}".endswith(f".{zone}")))


class Backend(NamedTuple):
    name: str
    port: int | str = ""
    namespace: str = ""
    """Empty for that of the route."""
    is_service: bool = True


class PathRule(NamedTuple):
    """The backends that get the requests for a path. Those with weight 0 are left out."""

    path: str
    is_exact: bool
    backends: tuple[Backend, ...]
    conditions: str = ""
    """What else a request must match. Empty if a plain GET request needs only the path."""
    is_default: bool = False

    @property
    def services(self) -> tuple[str, ...]:
        return tuple(backend.name for backend in self.backends)

    @property
    def match(self) -> tuple[str, bool, str]:
        """Equal for rules that match the same requests."""
        return self.path if self.is_exact else self.path.rstrip("/"), self.is_exact, self.conditions

    def matches(self, path: str) -> bool:
        return path == self.path if self.is_exact else f"{path}/".startswith(f"{self.path.rstrip('/')}/")


def host_rules(route: Object, host: str) -> list[PathRule]:
    """Return the rules of an Ingress or HTTPRoute for a host, in the order of precedence of their paths."""
    spec = route.get("spec") or {}
    rules = list(_ingress_rules(spec, host) if route["kind"] == "Ingress" else _route_rules(spec))
    rules.sort(key=lambda rule: (not rule.is_exact, -len(rule.path)))
    default = _ingress_backends(spec.get("defaultBackend"))
    return [*rules, PathRule("/", False, default, is_default=True)] if default else rules


def path_rules(route: Object, host: str) -> list[PathRule]:
    """Return the rules for a host's plain GET requests. The first one that matches a request gets it."""
    return [rule for rule in host_rules(route, host) if not rule.conditions]


def _ingress_rules(spec: Object, host: str) -> Iterator[PathRule]:
    """Yield the rules that name the host, or else its wildcard, or else no host."""
    names = (host, f"*.{host.partition('.')[2]}", "")
    by_name = ([rule for rule in spec.get("rules") or () if (rule.get("host") or "").lower() == name] for name in names)
    for rule in next(filter(None, by_name), []):
        for entry in (rule.get("http") or {}).get("paths") or ():
            backends = _ingress_backends(entry.get("backend"))
            yield PathRule(entry.get("path") or "/", entry.get("pathType") == "Exact", backends)


def _ingress_backends(backend: Object | None) -> tuple[Backend, ...]:
    service = (backend or {}).get("service") or {}
    port = service.get("port") or {}
    return (Backend(service["name"], port.get("number") or port.get("name") or ""),) if service.get("name") else ()


def _route_rules(spec: Object) -> Iterator[PathRule]:
    for rule in spec.get("rules") or ():
        backends = tuple(_route_backend(each) for each in rule.get("backendRefs") or () if each.get("weight", 1))
        for match in rule.get("matches") or [{}]:
            path = match.get("path") or {}
            is_plain = not (match.get("headers") or match.get("queryParams")) and match.get("method", "GET") == "GET"
            conditions = "" if is_plain and path.get("type") != "RegularExpression" else str(sorted(match.items()))
            yield PathRule(path.get("value") or "/", path.get("type") == "Exact", backends, conditions)


def _route_backend(reference: Object) -> Backend:
    is_service = not reference.get("group") and reference.get("kind", "Service") == "Service"
    return Backend(reference["name"], reference.get("port") or "", reference.get("namespace") or "", is_service)


def ingress_facts(ingress: Object, ready_of: ReadyOf) -> ServiceFacts:
    """Return the addresses of a member's Ingress and the readiness of its backends."""
    entries = ((ingress.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    return ServiceFacts(
        tuple(dict.fromkeys(str(entry["ip"]) for entry in entries if entry.get("ip"))),
        tuple(str(entry["hostname"]) for entry in entries if entry.get("hostname") and not entry.get("ip")),
        _ready(_services_of_ingress(ingress), ready_of),
    )


def parent_key(route: Object, reference: Object) -> Key:
    return Key(reference.get("namespace") or route["metadata"]["namespace"], reference["name"])


def attached_listeners(reference: Object, gateway: Object) -> Iterator[Object]:
    """Yield the HTTP and HTTPS listeners that a route's reference to a Gateway selects."""
    for listener in gateway["spec"]["listeners"]:
        name, port = listener["name"], listener["port"]
        is_selected = reference.get("sectionName", name) == name and reference.get("port", port) == port
        if is_selected and listener["protocol"] in ("HTTP", "HTTPS"):
            yield listener


def accepted_parents(route: Object, gateway_of: Callable[[Key], Object | None]) -> Iterable[tuple[Object, Object]]:
    """Yield the reference and the Gateway of each parent that accepted an HTTPRoute."""
    for parent in (route.get("status") or {}).get("parents") or ():
        accepted = any(
            condition["type"] == "Accepted" and condition["status"] == "True"
            for condition in parent.get("conditions") or ()
        )
        reference = parent["parentRef"]
        gateway = gateway_of(parent_key(route, reference)) if accepted else None
        if gateway is not None:
            yield reference, gateway


def route_facts(route: Object, gateway_of: Callable[[Key], Object | None], ready_of: ReadyOf) -> ServiceFacts:
    """Return the addresses of the Gateways that accepted an HTTPRoute, and the readiness of its backends."""
    gateways = (gateway for _, gateway in accepted_parents(route, gateway_of))
    return ServiceFacts(*gateway_addresses(gateways), _ready(_services_of_route(route), ready_of))


def gateway_addresses(gateways: Iterable[Object]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the IP addresses and the hostnames of Gateways."""
    listed = [address for gateway in gateways for address in (gateway.get("status") or {}).get("addresses") or ()]
    return (
        tuple(dict.fromkeys(address["value"] for address in listed if address.get("type", "IPAddress") == "IPAddress")),
        tuple(dict.fromkeys(address["value"] for address in listed if address.get("type") == "Hostname")),
    )


def _ready(services: Iterable[Key], ready_of: ReadyOf) -> int:
    """
    Count the ready endpoints of all backends, or return 1 if one has no count.

    A member without any is never published. federation.dns.request_paths shows which of the others are.
    """
    counts = [ready_of(service) for service in dict.fromkeys(services)]
    known = [count for count in counts if count is not None]
    return sum(known) if counts and len(known) == len(counts) else 1


def _services_of_ingress(ingress: Object) -> Iterable[Key]:
    spec = ingress["spec"]
    paths = [path for rule in spec.get("rules") or () for path in (rule.get("http") or {}).get("paths") or ()]
    for backend in (spec.get("defaultBackend"), *(path.get("backend") for path in paths)):
        service = (backend or {}).get("service")
        if service:
            yield Key(ingress["metadata"]["namespace"], service["name"])


def _services_of_route(route: Object) -> Iterable[Key]:
    for rule in route["spec"].get("rules") or ():
        for backend in rule.get("backendRefs") or ():
            yield Key(backend.get("namespace") or route["metadata"]["namespace"], backend["name"])
