"""
Translate networking.k8s.io/v1 Ingresses into routes. No I/O.

Each Ingress is parsed separately and the results are merged. Unmatched requests for a host go to the default backend of
its Ingress. Among identical rules, the oldest wins.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from cluster.ingress.annotations import AnnotationSettings, Canary, read_annotations
from cluster.ingress.canaries import with_canaries
from cluster.ingress.merging import Note
from cluster.ingress.options import Options
from cluster.ingress.routes import (
    ANY_HOST,
    Certificate,
    FixedResponse,
    Host,
    Labels,
    Listener,
    Match,
    Owner,
    PathKind,
    Protocol,
    Redirect,
    Route,
    ServicePort,
    Share,
    Traffic,
    in_order,
    shadowed,
)
from cluster.machinery.objects import Key, Object

TABLE = "ingress"


@dataclass(frozen=True, slots=True)
class TlsEntry:
    """One entry of an Ingress's `spec.tls`."""

    owner: Owner
    secret: Key | None
    hosts: tuple[Host, ...]
    client_auth: str = ""
    """Client CA certificates, as in Certificate."""


@dataclass(frozen=True, slots=True)
class ParsedIngress:
    """One parsed Ingress, before it is merged with the others."""

    owner: Owner
    routes: tuple[Route, ...]
    hosts: frozenset[Host]
    default: Route | None
    tls: tuple[TlsEntry, ...]
    notes: tuple[Note, ...] = ()
    canary: Canary | None = None
    """If set, the routes take part of the traffic of other Ingresses' routes."""
    aliases: tuple[Route, ...] = ()
    """`www.` redirects, used only for hosts that no Ingress serves."""


def read_ingress(ingress: Object, secret: Callable[[str], Mapping[str, bytes]] = lambda _: {}) -> ParsedIngress:
    """Parse an Ingress. `secret` returns the data of a Secret in the same namespace, empty if it is missing."""
    metadata, spec = ingress["metadata"], ingress.get("spec") or {}
    owner = Owner(metadata.get("creationTimestamp") or "", metadata.get("namespace") or "", metadata["name"])
    settings = read_annotations(metadata.get("annotations") or {}, secret)
    notes = [Note(owner, "NotHonoured", problem) for problem in settings.problems]
    client_auth = settings.options.client_auth
    tls = tuple(_tls(owner, spec, client_auth.authorities if client_auth else ""))
    make = _RouteBuilder(owner, settings, tls, notes)
    routes: list[Route] = []
    hosts = set()
    for rule in spec.get("rules") or ():
        host = read_host(rule.get("host") or "")
        hosts.add(host)
        if settings.app_root:
            routes.append(make.redirect(host, Match("/", PathKind.EXACT), Redirect(url=settings.app_root)))
        paths = (rule.get("http") or {}).get("paths") or ()
        routes += [make.route(host, make.match(path), path["backend"]) for path in paths]
    return ParsedIngress(
        owner,
        tuple(routes),
        frozenset(hosts),
        make.route(ANY_HOST, Match(), spec["defaultBackend"]) if spec.get("defaultBackend") else None,
        tls,
        tuple(notes),
        settings.canary,
        tuple(make.alias(host) for host in hosts if host.wildcard is Labels.NONE) if settings.www else (),
    )


@dataclass(frozen=True, slots=True)
class _RouteBuilder:
    """Builds the routes of one Ingress, which all share its annotations."""

    owner: Owner
    settings: AnnotationSettings
    tls: tuple[TlsEntry, ...]
    notes: list[Note]

    def match(self, path: Object) -> Match:
        at = path.get("path") or "/"
        if path.get("pathType") == "Exact":
            return Match(at, PathKind.EXACT)
        return Match(at, PathKind.REGEX if self.settings.is_regex else PathKind.PREFIX)

    def _options(self, host: Host) -> Options:
        secure = self.settings.redirects_to_https
        if secure is None:
            secure = any(_covers(entry.hosts, host) for entry in self.tls)
        return replace(self.settings.options, redirect_to_https=secure)

    def route(self, host: Host, match: Match, backend: Object) -> Route:
        if self.settings.closed:
            return Route(TABLE, self.owner, host, match, (Share(FixedResponse(403)),))
        share = _share(self.owner, backend, self.notes)
        return Route(TABLE, self.owner, host, match, (share,), self.settings.filters, self._options(host))

    def redirect(self, host: Host, match: Match, to: Redirect) -> Route:
        return Route(TABLE, self.owner, host, match, (Share(FixedResponse(404)),), (to,), self._options(host))

    def alias(self, host: Host) -> Route:
        """Return the redirect to this host from its `www.` or bare counterpart."""
        other = host.name.removeprefix("www.") if host.name.startswith("www.") else f"www.{host.name}"
        to = Redirect(status=308, host=host.name)
        return Route(TABLE, self.owner, Host(other), Match(), (Share(FixedResponse(404)),), (to,))


def read_host(text: str) -> Host:
    if not text:
        return ANY_HOST
    text = text.lower()
    return Host(text[2:], Labels.ONE) if text.startswith("*.") else Host(text)


def _tls(owner: Owner, spec: Object, client_auth: str) -> Iterator[TlsEntry]:
    for entry in spec.get("tls") or ():
        secret = Key(owner.namespace, entry["secretName"]) if entry.get("secretName") else None
        yield TlsEntry(owner, secret, tuple(read_host(host) for host in entry.get("hosts") or ()), client_auth)


def _covers(hosts: tuple[Host, ...], host: Host) -> bool:
    """Return whether a TLS entry with these hosts covers the host. An entry without hosts covers all."""
    return (
        not hosts or host in hosts or (host.wildcard is Labels.NONE and any(each.matches(host.name) for each in hosts))
    )


def _share(owner: Owner, backend: Object, notes: list[Note]) -> Share:
    service = backend.get("service")
    if not service:
        notes.append(Note(owner, "UnsupportedBackend", "Only Services are supported; a `resource` returns 503"))
        return Share(FixedResponse(503))
    port = service.get("port") or {}
    return Share(ServicePort(owner.namespace, service["name"], str(port.get("number") or port.get("name") or "")))


def _place(route: Route) -> str:
    return f"{route.host.name or 'any host'}{route.match.path}"


def merge_ingresses(
    ingresses: Iterable[ParsedIngress],
    certificate_of: Callable[[Key], str],
    own_certificate: Certificate,
    ports: tuple[int, int],
) -> tuple[Traffic, list[Note]]:
    """
    Merge parsed Ingresses into Traffic, and return it with the problems found.

    `certificate_of` returns a Secret's PEM, or an empty string if it is unusable. `own_certificate` is the default
    certificate. `ports` are the HTTP and HTTPS ports.
    """
    by_age = sorted(ingresses, key=lambda each: each.owner)
    notes = [note for each in by_age for note in each.notes]
    ingresses = [each for each in by_age if each.canary is None]
    routes = [route for each in ingresses for route in each.routes]
    named = {route.host for route in routes}
    routes += [alias for each in ingresses for alias in each.aliases if alias.host not in named]
    answered = {
        route.host for route in routes if route.match.kind is PathKind.PREFIX and route.match.normal_path == "/"
    }
    defaults: dict[str, Route] = {}
    for each in ingresses:
        if each.default is None:
            continue
        if not each.hosts:
            defaults.setdefault(TABLE, each.default)
        for host in each.hosts - answered:
            routes.append(replace(each.default, host=host))
            answered.add(host)
    ordered = in_order(routes)
    for lost, winner in shadowed(ordered):
        notes.append(Note(lost.owner, "Shadowed", f"{_place(lost)} is served by {winner.owner}, which is older"))
    ordered, orphans = with_canaries(ordered, [(each.canary, each.routes) for each in by_age if each.canary])
    notes += [Note(each.owner, "NotHonoured", f"canary: no Ingress serves {_place(each)}") for each in orphans]
    certificates = [own_certificate]
    taken: set[Host] = set()
    for entry in (entry for each in ingresses for entry in each.tls):
        pem = certificate_of(entry.secret) if entry.secret else ""
        if not pem:
            why = f"Secret {entry.secret} has no usable certificate" if entry.secret else "secretName is not set"
            notes.append(Note(entry.owner, "DefaultCertificate", f"Using the default certificate: {why}"))
            continue
        hosts = tuple(host for host in entry.hosts if host not in taken)
        taken.update(hosts)
        if hosts or not entry.hosts:
            certificates.append(Certificate(str(entry.secret), pem, hosts, entry.client_auth))
    listeners = (
        Listener("http", ports[0], Protocol.HTTP, TABLE),
        Listener("https", ports[1], Protocol.HTTPS, TABLE, certificates=tuple(certificates)),
    )
    return Traffic(listeners, ordered, defaults), notes
