"""
Merge parsed Ingresses into one routing table. No I/O.

Among identical rules, the oldest wins. Unmatched requests for a host go to the default backend of its Ingress. Settings
that ingress-nginx applies to a whole host apply to that host's routes in the same namespace.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain

from cluster.api.acme.http_challenges import ACME_PATH
from cluster.ingress.canaries import WEAKER_PRIMARY, with_canaries
from cluster.ingress.certificates import names_in
from cluster.ingress.ingresses import TABLE, ParsedIngress, as_regex, read_host
from cluster.ingress.limits import MAX_PROBLEMS, Cost, shortened
from cluster.ingress.merging import Note, denial_notes
from cluster.ingress.nginx.passwords import milliseconds_to_check
from cluster.ingress.options import BasicAuth, ClientAuth
from cluster.ingress.reservations import holder_of, reserve
from cluster.ingress.routes import (
    ANY_HOST,
    Certificate,
    FixedResponse,
    Host,
    Listener,
    Match,
    Owner,
    PathKind,
    Protocol,
    Route,
    Share,
    Traffic,
    in_order,
    shadowed,
)
from cluster.machinery.objects import Key
from cluster.shares.tables import Budgets

ADMIN_NAMESPACE = "kube-system"
"""Its default backend may serve the unmatched paths of reserved hosts."""

_Site = tuple[str, Host]
"""A namespace and one of its hosts."""


@dataclass(slots=True)
class Reservations:
    """Turns on host reservation for a merge."""

    recorded: Mapping[str, str]
    """The data of the ConfigMap."""
    held: Mapping[str, str] | None = None
    """Set by the merge: the namespace of each host, by its key in the ConfigMap."""


def merge_ingresses(
    ingresses: Iterable[ParsedIngress],
    certificate_of: Callable[[Key], str],
    own_certificate: Certificate,
    ports: tuple[int, int],
    reservations: Reservations | None = None,
) -> tuple[Traffic, list[Note]]:
    """
    Merge parsed Ingresses into Traffic, and return it with the problems found.

    `certificate_of` returns a Secret's PEM, or an empty string if it is unusable. `own_certificate` is the default
    certificate. `ports` are the HTTP and HTTPS ports.
    """
    by_age = sorted(ingresses, key=lambda ingress: ingress.owner)
    notes: list[Note] = []
    by_age, unprotected = _within_limits(list(_with_regex_hosts(by_age)), notes)
    held: Mapping[str, str] = {}
    if reservations is None:
        notes += _shared_hosts(by_age)
    else:
        claims = [(ingress.owner.namespace, _claimed(ingress)) for ingress in by_age if ingress.canary is None]
        reservations.held = held = reserve(claims, reservations.recorded)
        by_age = [_without_foreign_hosts(ingress, held, notes) for ingress in by_age]
    notes += [note for ingress in by_age for note in ingress.notes]
    primary = [ingress for ingress in by_age if ingress.canary is None]
    named = {route.host for ingress in primary for route in ingress.routes}
    client_auth = {
        (ingress.owner.namespace, host): ingress.client_auth
        for ingress in reversed(primary)
        if ingress.client_auth
        for host in ingress.hosts | _served_aliases(ingress, named)
    }
    routes, default = _routes(primary, named, held)
    routes = _with_denied_hosts(routes, primary, named, notes)
    ordered = in_order(_secured(route, client_auth, unprotected) for route in routes)
    for lost, winner in shadowed(ordered):
        notes.append(Note(lost.owner, "Shadowed", f"{lost.location} is served by {winner.owner}, which is older"))
    canaries = [
        (ingress.canary, (*ingress.routes, *_alias_routes(ingress, named))) for ingress in by_age if ingress.canary
    ]
    ordered, problems = with_canaries(ordered, canaries)
    restricted = {ingress.owner: ingress.own_restrictions for ingress in by_age}
    for route, problem in problems:
        if problem == WEAKER_PRIMARY and (denied := restricted[route.owner]):
            notes += denial_notes(route.owner, denied)
        else:
            notes.append(Note(route.owner, "NotHonoured", f"canary: {problem}"))
    certificates = (own_certificate, *_certificates(primary, certificate_of, held, client_auth, notes))
    listeners = (
        Listener("http", ports[0], Protocol.HTTP, TABLE),
        Listener("https", ports[1], Protocol.HTTPS, TABLE, certificates=certificates),
    )
    return Traffic(listeners, ordered, {TABLE: default} if default else {}), list(_bounded(notes))


def _with_regex_hosts(ingresses: Sequence[ParsedIngress]) -> Iterator[ParsedIngress]:
    sites = {
        (ingress.owner.namespace, host)
        for ingress in ingresses
        if ingress.canary is None
        for host in ingress.regex_hosts
    }
    for current in ingresses:
        hosts = {host for host in current.hosts if (current.owner.namespace, host) in sites}
        changed = [route.host in hosts and as_regex(route.match) is not route.match for route in current.routes]
        if any(changed):
            routes = (
                replace(route, match=as_regex(route.match)) if is_changed else route
                for route, is_changed in zip(current.routes, changed, strict=True)
            )
            yield replace(current, routes=tuple(routes))
        else:
            yield current


def _alias_routes(ingress: ParsedIngress, named: Collection[Host]) -> list[Route]:
    return [route for route in ingress.aliases if route.host not in named]


def _served_aliases(ingress: ParsedIngress, named: Collection[Host]) -> set[Host]:
    return {alias for _, alias in ingress.server_aliases if alias not in named}


def _within_limits(ingresses: Sequence[ParsedIngress], notes: list[Note]) -> tuple[list[ParsedIngress], set[_Site]]:
    """
    Return the Ingresses within the limits, and the hosts on which a rejected one restricts access.

    A server alias gets all routes of its host in the namespace, including those that restrict access to a path. They
    are counted before they are copied.
    """
    aliases: dict[_Site, dict[Host, None]] = {}
    for ingress in ingresses:
        for host, alias in ingress.server_aliases if ingress.canary is None else ():
            aliases.setdefault((ingress.owner.namespace, host), {})[alias] = None
    budgets, accepted = Budgets(), []
    unprotected: set[_Site] = set()
    charged: set[tuple[str, BasicAuth]] = set()
    for ingress in ingresses:
        namespace = ingress.owner.namespace
        names = {host: known_aliases for host in ingress.hosts if (known_aliases := aliases.get((namespace, host)))}
        copies = 1 + max(map(len, names.values()), default=0)
        expressions = sum(route.match.expressions for route in ingress.routes)
        if ingress.canary:
            expressions += len(ingress.routes) * (ingress.canary.is_regex + 2 * bool(ingress.canary.cookie))
        login = next(
            (route.options.login for route in (*ingress.routes, ingress.default) if route and route.options.login), None
        )
        is_new = login is not None and (namespace, login) not in charged
        hashing = sum(milliseconds_to_check(hashed) for _, hashed in login.users) if login and is_new else 0
        more = Cost(ingress.cost.routes * (copies - 1), expressions * copies, hashing=hashing)
        if problem := budgets.charge(namespace, (ingress.cost + more).amounts):
            if ingress.restricts_access and ingress.canary is None:
                unprotected.update((namespace, host) for host in chain(ingress.hosts, *names.values()))
                problem += ". It restricts access, so its hosts return 503"
            notes.append(Note(ingress.owner, "LimitExceeded", f"The Ingress is not served: {problem}"))
            continue
        accepted.append(_with_aliases(ingress, names) if names else ingress)
        if login:
            charged.add((namespace, login))
    return accepted, unprotected


def _with_aliases(ingress: ParsedIngress, names: Mapping[Host, Collection[Host]]) -> ParsedIngress:
    copies = (replace(route, host=alias) for route in ingress.routes for alias in names.get(route.host, ()))
    pairs = tuple((host, alias) for host, aliases in names.items() for alias in aliases)
    return replace(ingress, aliases=(*ingress.aliases, *copies), server_aliases=pairs)


def _claimed(ingress: ParsedIngress) -> set[Host]:
    hosts = {*ingress.hosts, *(host for entry in ingress.tls for host in entry.hosts)}
    return hosts | {ANY_HOST} if ingress.default and not ingress.hosts else hosts


def _without_foreign_hosts(ingress: ParsedIngress, held: Mapping[str, str], notes: list[Note]) -> ParsedIngress:
    hosts = _claimed(ingress) | {route.host for route in ingress.aliases}
    foreign = {host for host in hosts if holder_of(held, host) not in (None, ingress.owner.namespace)}
    if not foreign:
        return ingress
    message = "is reserved by another namespace and is not served"
    notes += [Note(ingress.owner, "HostReserved", f"{name} {message}") for name in sorted(map(str, foreign))]
    keeps_default = ingress.hosts - foreign if ingress.hosts else ANY_HOST not in foreign
    return replace(
        ingress,
        routes=tuple(route for route in ingress.routes if route.host not in foreign),
        aliases=tuple(route for route in ingress.aliases if route.host not in foreign),
        hosts=ingress.hosts - foreign,
        default=ingress.default if keeps_default else None,
    )


def _shared_hosts(ingresses: Iterable[ParsedIngress]) -> Iterator[Note]:
    """Tell the oldest Ingress of each host about other namespaces that use the host."""
    oldest: dict[Host, Owner] = {}
    for ingress in ingresses:
        for host in sorted(ingress.hosts - {ANY_HOST}, key=str) if ingress.canary is None else ():
            first = oldest.setdefault(host, ingress.owner)
            if first.namespace != ingress.owner.namespace:
                yield Note(first, "HostShared", f"{host} is also used by an Ingress in {ingress.owner.namespace}")


def _routes(
    ingresses: Sequence[ParsedIngress], named: Collection[Host], held: Mapping[str, str]
) -> tuple[list[Route], Route | None]:
    """Return the routes with aliases and default backends, and the default route of the table."""
    routes = [route for ingress in ingresses for route in ingress.routes]
    routes += [alias for ingress in ingresses for alias in _alias_routes(ingress, named)]
    answered = {
        route.host for route in routes if route.match.kind is PathKind.PREFIX and route.match.normal_path == "/"
    }
    for current in ingresses:
        if current.default is not None:
            routes += [replace(current.default, host=host) for host in current.hosts - answered]
            answered |= current.hosts
    default = next((ingress.default for ingress in ingresses if ingress.default and not ingress.hosts), None)
    if held and default and default.owner.namespace != ADMIN_NAMESPACE:
        for host, owner in {route.host: route.owner for route in routes}.items():
            if host not in answered and owner.namespace != default.owner.namespace:
                routes.append(Route(TABLE, owner, host, Match(), (Share(FixedResponse(404)),)))
    return routes, default


def _with_denied_hosts(
    routes: Sequence[Route], ingresses: Iterable[ParsedIngress], named: Collection[Host], notes: list[Note]
) -> list[Route]:
    """Deny all paths of the hosts whose restriction cannot be enforced, except for ACME challenges."""
    causes = {
        host: ingress.owner
        for ingress in ingresses
        if ingress.denies_hosts
        for host in ingress.hosts | _served_aliases(ingress, named)
    }
    result, has_root = [], set()
    for route in routes:
        if route.host not in causes or route.match.path.startswith(ACME_PATH):
            result.append(route)
            continue
        result.append(route.denied())
        if route.match == Match():
            has_root.add(route.host)
        if route.owner != (cause := causes[route.host]):
            message = f"All requests for {route.host} are denied, because of an annotation of {cause}; see its Events"
            notes.append(Note(route.owner, "HostDenied", message))
    # The cluster's default backend would get the remaining paths.
    return result + [Route(TABLE, cause, host).denied() for host, cause in causes.items() if host not in has_root]


def _secured(route: Route, client_auth: Mapping[_Site, ClientAuth], unprotected: set[_Site]) -> Route:
    site = route.owner.namespace, route.host
    if site in unprotected:
        return route.closed()
    if site in client_auth and not route.options.client_auth and not route.match.path.startswith(ACME_PATH):
        return replace(route, options=replace(route.options, client_auth=client_auth[site]))
    return route


def _certificates(
    ingresses: Iterable[ParsedIngress],
    certificate_of: Callable[[Key], str],
    held: Mapping[str, str],
    client_auth: Mapping[_Site, ClientAuth],
    notes: list[Note],
) -> Iterator[Certificate]:
    """Yield at most one certificate per host. An entry without hosts gets the unused names in its certificate."""
    taken: set[Host] = set()
    for entry in sorted((entry for ingress in ingresses for entry in ingress.tls), key=lambda entry: not entry.hosts):
        pem = certificate_of(entry.secret) if entry.secret else ""
        if not pem:
            message = f"Secret {entry.secret} has no usable certificate" if entry.secret else "secretName is not set"
            notes.append(Note(entry.owner, "DefaultCertificate", f"Using the default certificate: {message}"))
            continue
        namespace = entry.owner.namespace
        by_authorities: dict[str, list[Host]] = {}
        for host in entry.hosts or map(read_host, names_in(pem)):
            if host not in taken and holder_of(held, host) in (None, namespace):
                taken.add(host)
                required = client_auth.get((namespace, host))
                by_authorities.setdefault(required.authorities if required else entry.client_auth, []).append(host)
        for authorities, hosts in by_authorities.items():
            yield Certificate(str(entry.secret), pem, tuple(hosts), authorities)


def _bounded(notes: Iterable[Note]) -> Iterator[Note]:
    counts: Counter[Owner] = Counter()
    for note in dict.fromkeys(notes):
        counts[note.owner] += 1
        if counts[note.owner] <= MAX_PROBLEMS:
            yield note if note.denied else replace(note, message=shortened(note.message))  # keep its command
