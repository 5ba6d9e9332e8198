"""
What enters a cluster, and where it goes: ports, hosts, matches, filters and Services, without any Kubernetes object.

Ingresses and Gateways are translated into this model; cluster.ingress.haproxy carries it out. Pure.

A request comes in by a Listener. The most specific host of the Listener's table decides, and of that host's routes the
first that matches, in the order of `priority`. Nothing is looked for elsewhere when none does: that is the table's
default, or 404.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, StrEnum

from cluster.ingress.options import USUAL, Options


class Protocol(StrEnum):
    HTTP = "HTTP"
    HTTPS = "HTTPS"
    TLS = "TLS"
    """Passed on unread, by the name that the client asks for."""
    TCP = "TCP"


@dataclass(frozen=True, slots=True, order=True)
class Owner:
    """Whose rule it is: named in Events, and the older one wins."""

    created: str
    """creationTimestamp, as it is on the wire."""
    namespace: str
    name: str
    kind: str = "Ingress"

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"


class Labels(Enum):
    """How many labels `*` stands for."""

    NONE = 0
    ONE = 1
    """As in an Ingress."""
    MANY = 2
    """As in a Gateway."""


@dataclass(frozen=True, slots=True)
class Host:
    """`shop.example.com`; what follows the `*.` of a wildcard; or all hosts: `Host("", Labels.MANY)`."""

    name: str
    wildcard: Labels = Labels.NONE

    def matches(self, host: str) -> bool:
        """Whether a request's host, in lower case and without a port, is meant."""
        if self.wildcard is Labels.NONE:
            return host == self.name
        if not self.name:
            return True
        first, _, rest = host.partition(".")
        if self.wildcard is Labels.ONE:
            return bool(first) and rest == self.name
        return host.endswith(f".{self.name}") and host != f".{self.name}"

    @property
    def precedence(self) -> tuple[bool, int]:
        """Smallest first: exact names, then the longest wildcard."""
        return self.wildcard is not Labels.NONE, -len(self.name)


ANY_HOST = Host("", Labels.MANY)


@dataclass(frozen=True, slots=True)
class Certificate:
    name: str
    """Of its Secret, `shop/web-tls`."""
    pem: str = field(repr=False)
    """The chain, then the key."""
    hosts: tuple[Host, ...] = ()
    """For which names it is shown; empty: for those that it has itself."""
    callers: str = field(default="", repr=False)
    """PEM of the authorities by whose certificates clients may say who they are."""


@dataclass(frozen=True, slots=True)
class Listener:
    name: str
    port: int
    """On the nodes. A Service of type LoadBalancer may lead another port of its address there."""
    protocol: Protocol
    table: str
    """Whose routes are looked at: listeners may share a table. A Gateway's listeners have one each."""
    host: Host = ANY_HOST
    """Of the listeners of a port the one with the most specific host gets a request."""
    certificates: tuple[Certificate, ...] = ()
    """The first one is shown where no other fits."""
    outer_port: int = 0
    """Where clients come to, if a Service leads from there; servers are told. 0: `port`."""


class PathKind(StrEnum):
    EXACT = "Exact"
    PREFIX = "Prefix"
    """By elements: `/foo` matches `/foo` and `/foo/x`, not `/foobar`."""
    REGEX = "Regex"
    """Anchored at the begin of the path; only where it says so at the end."""


@dataclass(frozen=True, slots=True)
class ValueMatch:
    """Of a header (its name in lower case) or a query parameter."""

    name: str
    value: str
    is_regex: bool = False


@dataclass(frozen=True, slots=True)
class Match:
    path: str = "/"
    kind: PathKind = PathKind.PREFIX
    method: str = ""
    """Empty: any."""
    headers: tuple[ValueMatch, ...] = ()
    query: tuple[ValueMatch, ...] = ()

    @property
    def is_plain(self) -> bool:
        """Only a path decides, and it can be looked up."""
        return self.kind is not PathKind.REGEX and not (self.method or self.headers or self.query)

    @property
    def normal_path(self) -> str:
        """`/foo` and `/foo/` are the same prefix."""
        return (self.path.rstrip("/") or "/") if self.kind is PathKind.PREFIX else self.path


@dataclass(frozen=True, slots=True)
class Header:
    name: str
    value: str


@dataclass(frozen=True, slots=True)
class HeaderFilter:
    """Changes headers of the request, or of the response."""

    on_response: bool = False
    set: tuple[Header, ...] = ()
    add: tuple[Header, ...] = ()
    remove: tuple[str, ...] = ()


class PathChange(StrEnum):
    FULL = "ReplaceFullPath"
    PREFIX = "ReplacePrefixMatch"
    """Of the route's own path; nothing else makes sense with it."""
    REGEX = "Regex"
    """`value` may name groups of the route's own regular expression: `/\\2`."""


@dataclass(frozen=True, slots=True)
class NewPath:
    change: PathChange
    value: str


@dataclass(frozen=True, slots=True)
class Redirect:
    """Answers at once. What is empty stays as the request has it."""

    status: int = 302
    scheme: str = ""
    host: str = ""
    port: int = 0
    """0: the one of the new scheme, or the listener's where there is none."""
    path: NewPath | None = None
    url: str = ""
    """Goes there, whatever the rest says."""


@dataclass(frozen=True, slots=True)
class Rewrite:
    host: str = ""
    path: NewPath | None = None


@dataclass(frozen=True, slots=True, order=True)
class ServicePort:
    namespace: str
    service: str
    port: str
    """Its number, or its name where an Ingress says so."""

    def __str__(self) -> str:
        return f"{self.namespace}/{self.service}:{self.port}"


@dataclass(frozen=True, slots=True)
class Mirror:
    """Another Service gets a copy of `part` of `whole` requests; nobody waits for its answers."""

    target: ServicePort
    part: int = 1
    whole: int = 1


Filter = HeaderFilter | Redirect | Rewrite | Mirror


@dataclass(frozen=True, slots=True)
class Answer:
    """In place of a Service that is missing or may not be named."""

    status: int


@dataclass(frozen=True, slots=True)
class Share:
    """So many of all shares' requests go here."""

    target: ServicePort | Answer
    weight: int = 1
    filters: tuple[Filter, ...] = ()


@dataclass(frozen=True, slots=True)
class Route:
    table: str
    owner: Owner
    host: Host
    match: Match = Match()
    shares: tuple[Share, ...] = ()
    filters: tuple[Filter, ...] = ()
    options: Options = USUAL

    @property
    def mirrors(self) -> tuple[Mirror, ...]:
        return tuple(one for one in self.filters if isinstance(one, Mirror))

    def closed(self) -> "Route":
        """Answers 503. Without it a broader route would get the requests, and may let in whom this one would not."""
        return replace(self, shares=(Share(Answer(503)),), filters=(), options=USUAL)


@dataclass(frozen=True, slots=True, order=True)
class Endpoint:
    """A Pod that is ready, or the last ones that still serve while they end."""

    address: str
    port: int


@dataclass(frozen=True, slots=True)
class Traffic:
    """All that HAProxy is to do."""

    listeners: tuple[Listener, ...] = ()
    routes: tuple[Route, ...] = ()
    """In the order of `priority`."""
    defaults: Mapping[str, Route] = field(default_factory=dict)
    """By table: what becomes of requests that no route matches; without one 404."""
    endpoints: Mapping[ServicePort, tuple[Endpoint, ...]] = field(default_factory=dict)
    """A Service without any answers 503."""
    addresses: Mapping[ServicePort, Endpoint] = field(default_factory=dict)
    """Of those Services that have one which leads to all of their Pods."""


def priority(route: Route) -> tuple[object, ...]:
    """
    The rules of Ingress and of Gateway API; an Ingress has no methods, headers or parameters.

    Exact paths, the longest path, a method, most headers, most parameters; then the oldest owner, then by name.
    """
    match = route.match
    return (
        match.kind is not PathKind.EXACT,
        -len(match.normal_path),
        not match.method,
        -len(match.headers),
        -len(match.query),
        route.owner,
    )


def in_order(routes: Iterable[Route]) -> tuple[Route, ...]:
    """Rules of one owner that are otherwise equal stay in its order."""
    return tuple(sorted(routes, key=priority))


def shadowed(routes: Iterable[Route]) -> list[tuple[Route, Route]]:
    """Of routes in order those that no request reaches, each with the one that is asked before it."""
    first: dict[tuple[object, ...], Route] = {}
    lost = []
    for route in routes:
        match = route.match
        key = (route.table, route.host, match.kind, match.normal_path, match.method, match.headers, match.query)
        winner = first.setdefault(key, route)
        if winner is not route:
            lost.append((route, winner))
    return lost
