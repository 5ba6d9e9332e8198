"""
Traffic -> what HAProxy reads: a configuration, the maps that routes are looked up in, and certificates. Pure.

A request's host and its listener's table give the site, site and path the backend, each by one look into a map. Both
can change while HAProxy runs, and so can the servers of a backend and what is in a certificate. All else is the
structure, and a change of it needs a reload.

Sites that look at more than paths, or at expressions, have a line for each of their routes instead.

A worker that leaves after a reload answers one more request on each connection that a client has kept, up to a minute
later, and cannot be told of Pods any more. It sends those to the Service's own address.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain, groupby
from pathlib import Path

from cluster.ingress.haproxy.beginning import AUTHORIZE, BY_SERVICE, HERE, MIRROR, NOWHERE, Places, global_lines
from cluster.ingress.haproxy.filters import lines_of, mirror_pool, users_of
from cluster.ingress.haproxy.streams import POOL_LINES, PROTOCOLS, stream_port
from cluster.ingress.haproxy.words import Unspeakable, argument, digest, map_key, quoted, token
from cluster.ingress.routes import (
    Answer,
    Endpoint,
    Host,
    Labels,
    Listener,
    Match,
    Owner,
    PathKind,
    Protocol,
    Route,
    ServicePort,
    Share,
    Traffic,
    ValueMatch,
)

SITES, WILDCARDS, EXACT, PREFIXES = "sites.map", "wildcards.map", "exact.map", "prefixes.map"
MAPS = (SITES, WILDCARDS, EXACT, PREFIXES)
SERVER_PROTOCOLS = {
    "HTTP": "",
    "HTTPS": " ssl verify none",
    "GRPC": " proto h2",
    "GRPCS": " ssl verify none alpn h2",
}


@dataclass(frozen=True, slots=True)
class Pool:
    """A HAProxy backend: a Service's port, with what one or several routes do on the way there."""

    name: str
    target: ServicePort | Answer
    owner: Owner
    """Who wanted it first."""
    lines: tuple[str, ...] = ()
    server_options: str = ""
    keeps_clients: bool = False
    """Each with its Pod, which the Service's address would not."""


@dataclass(frozen=True, slots=True)
class Line:
    text: str
    owner: Owner | None = None


@dataclass(frozen=True, slots=True)
class Refusal:
    """What an owner asked for and does not get."""

    owner: Owner
    why: str


@dataclass(slots=True)
class Configuration:
    head: list[Line]
    """Up to the backends."""
    pools: dict[str, Pool]
    maps: dict[str, dict[str, str]]
    certificates: dict[str, str]
    """File below the folder -> content."""
    lists: dict[str, str]
    """Files that HAProxy reads when it starts: which certificate is for which name, a file a port; programs."""
    draws: dict[str, list[Line]] = field(default_factory=dict)
    """How requests are spread over several backends."""
    users: dict[str, tuple[Owner, tuple[tuple[str, str], ...]]] = field(default_factory=dict)
    """Who may log in, by the name of their list."""
    refusals: list[Refusal] = field(default_factory=list)

    @property
    def structure(self) -> str:
        """The same as long as no reload is needed."""
        return digest(
            [line.text for line in self.head],
            [(pool.name, pool.lines, pool.server_options) for pool in self.pools.values()],
            self.lists,
            sorted(self.certificates),
        )


def configure(traffic: Traffic, places: Places) -> Configuration:
    """What cannot be said is told, and its requests are answered with 503."""
    made = Configuration([], {}, {name: {} for name in MAPS}, {}, {})
    choices: list[Line] = []
    streams = {listener.table for listener in traffic.listeners if listener.protocol in PROTOCOLS}
    for (_, host), group in groupby(
        sorted(
            (route for route in traffic.routes if route.table not in streams),
            key=lambda route: (route.table, route.host.name, route.host.wildcard.value),
        ),
        lambda route: (route.table, route.host),
    ):
        choices += _site(made, host, list(group))
    for table, route in sorted(traffic.defaults.items()):
        unset = "!{ var(txn.to) -m found }"
        rule = f"http-request set-var(txn.to) str({_destination(made, route)}) if {unset}"
        choices.append(Line(f"{rule} {{ var(txn.table) -m str -- {quoted(table)} }}", route.owner))
    made.pools = {name: _by_service_at_last(pool, traffic.addresses) for name, pool in made.pools.items()}
    everything = (*traffic.routes, *traffic.defaults.values())
    programs = [AUTHORIZE] if any(route.options.leave for route in everything) else []
    if any(route.mirrors for route in everything):
        programs.append(MIRROR)
    made.lists |= {name: Path(__file__).with_name(name).read_text() for name in programs}
    made.head += [Line(text) for text in global_lines(places, programs, any(r.options.callers for r in everything))]
    for name, (owner, users) in sorted(made.users.items()):
        made.head.append(Line(f"userlist {name}"))
        made.head += [Line(f"  user {token(user)} password {quoted(password)}", owner) for user, password in users]
    usable = [each for each in traffic.listeners if each.certificates or each.protocol is not Protocol.HTTPS]
    for port in sorted({each.port for each in usable}):
        listeners = [each for each in usable if each.port == port]
        if listeners[0].protocol in PROTOCOLS:
            stream = stream_port(places.listening(port), port, listeners, traffic.routes)
            made.head += [Line(text, owner) for text, owner in stream.lines]
            made.pools |= {name: Pool(name, *target, POOL_LINES) for name, target in stream.pools.items()}
        else:
            made.head += _frontend(made, places, port, listeners, choices)
    return made


# --- routes -------------------------------------------------------------------------------------------------------


def _site(made: Configuration, host: Host, routes: list[Route]) -> list[Line]:
    """All routes of one host in one table."""
    table = routes[0].table
    site = f"{host.name}|{table}" if host.wildcard is Labels.NONE else f"*.{host.name}|{table}"
    rules: list[Line] = []
    entries: list[tuple[str, str, str]] = []
    plain = all(route.match.is_plain for route in routes)
    for route in routes:
        try:
            to = _destination(made, route)
            if plain:
                kind = EXACT if route.match.kind is PathKind.EXACT else PREFIXES
                path = route.match.path if kind == EXACT else f"{route.match.path.rstrip('/')}/"
                entries.append((kind, map_key(f"{site}{path}"), to))
            else:
                conditions = " ".join(_conditions(route.match))
                rules.append(
                    Line(
                        f"http-request set-var(txn.to) str({to}) if !{{ var(txn.to) -m found }} "
                        f"{{ var(txn.site) -m str -- {quoted(site)} }} {conditions}",
                        route.owner,
                    )
                )
        except Unspeakable as why:
            made.refusals.append(Refusal(route.owner, str(why)))
    if host.wildcard is Labels.MANY:
        made.maps[WILDCARDS][f".{host.name}|{table}" if host.name else f"|{table}"] = site
    else:
        made.maps[SITES][map_key(site)] = site
    for name, key, to in entries:
        made.maps[name].setdefault(key, to)  # routes are in order: the first one wins
    return rules


def _conditions(match: Match) -> Iterator[str]:
    if match.kind is PathKind.EXACT:
        yield f"{{ path -m str -- {quoted(match.path)} }}"
    elif match.kind is PathKind.REGEX:
        yield f"{{ path -m reg -- {quoted(match.path if match.path.startswith('^') else f'^{match.path}')} }}"
    elif match.normal_path != "/":
        yield f"{{ path,concat(/) -m beg -- {quoted(f'{match.normal_path}/')} }}"
    if match.method:
        yield f"{{ method -m str -- {quoted(match.method)} }}"
    for header in match.headers:
        yield _value(f"req.fhdr({token(header.name)})", header)
    for parameter in match.query:
        yield _value(f"url_param({token(parameter.name)}),url_dec", parameter)


def _value(sample: str, match: ValueMatch) -> str:
    if match.is_regex:
        return f"{{ {sample} -m reg -- {quoted(f'^(?:{match.value})$')} }}"
    return f"{{ {sample} -m str -- {quoted(match.value)} }}"


def _destination(made: Configuration, route: Route) -> str:
    """The name that maps lead to: a backend's, or that of a draw between several."""
    try:
        return _asked_destination(made, route)
    except Unspeakable as why:
        made.refusals.append(Refusal(route.owner, str(why)))
        return _asked_destination(made, route.closed())


def _asked_destination(made: Configuration, route: Route) -> str:
    """Raises Unspeakable."""
    shares = [share for share in route.shares if share.weight > 0]
    if not shares:
        shares = [Share(Answer(500))]
    pools = [_pool(route, share) for share in shares]
    if route.options.login:
        for user, password in route.options.login.users:
            token(user), quoted(password)
        made.users.setdefault(users_of(route.options), (route.owner, route.options.login.users))
    pools_of_copies = [Pool(mirror_pool(one.target), one.target, route.owner) for one in route.mirrors]
    for pool in (*pools, *pools_of_copies):
        made.pools.setdefault(pool.name, pool)
    if len(pools) == 1:
        return pools[0].name
    name = f"split-{digest([(pool.name, share.weight) for pool, share in zip(pools, shares, strict=True)])}"
    total, drawn = sum(share.weight for share in shares), 0
    is_it = f"{{ var(txn.to) -m str {name} }}"
    lines = [Line(f"http-request set-var(txn.draw) rand({total}) if {is_it}", route.owner)]
    for pool, share in zip(pools, shares, strict=True):
        drawn += share.weight
        condition = f"{is_it} {{ var(txn.draw) -m int lt {drawn} }}"
        lines.append(Line(f"http-request set-var(txn.to) str({pool.name}) if {condition}", route.owner))
    made.draws[name] = lines
    return name


def _pool(route: Route, share: Share) -> Pool:
    filters = (*route.filters, *share.filters)
    lines = tuple(lines_of(filters, route.options, route.match))
    options = SERVER_PROTOCOLS[route.options.server_protocol]
    if isinstance(share.target, Answer):
        name = f"answer_{share.target.status}"
        text = "content-type text/plain string 'No Service answers here.'"
        lines = (*lines, f"http-request return status {share.target.status} {text}")
    else:
        name = f"{share.target.namespace}_{share.target.service}_{share.target.port}"
    if lines or options:
        name += f"_{digest(lines, options)}"
    return Pool(name, share.target, route.owner, lines, options, bool(route.options.cookie))


def _by_service_at_last(pool: Pool, addresses: Mapping[ServicePort, Endpoint]) -> Pool:
    address = addresses.get(pool.target) if isinstance(pool.target, ServicePort) else None
    if address is None or pool.keeps_clients:
        return pool
    server = f"server {BY_SERVICE} {server_name(address)} weight 0{pool.server_options}"
    return replace(pool, lines=(*pool.lines, f"use-server {BY_SERVICE} if {{ stopping }}", server))


# --- ports --------------------------------------------------------------------------------------------------------


def _frontend(
    made: Configuration,
    places: Places,
    port: int,
    listeners: list[Listener],
    choices: Iterable[Line],
) -> Iterator[Line]:
    """One port, whosever listeners are there."""
    secure = listeners[0].protocol is Protocol.HTTPS
    bind = f"  bind {places.listening(port)}"
    if secure:
        bind += f" ssl crt-list {HERE}/{_certificates(made, port, listeners)} alpn h2,http/1.1"
        if any(certificate.callers for listener in listeners for certificate in listener.certificates):
            bind += " no-tls-tickets"  # who showed a certificate at one host shall not go on at another
    yield Line(f"frontend port-{port}")
    yield Line(bind)
    found = "{{ var(txn.{}) -m found }}".format
    texts = [
        "set-var(txn.host) req.hdr(host),host_only,lower",
        "set-var(txn.path) path",
        *_tables(listeners),
        "set-var(txn.key) var(txn.host),concat(|,txn.table)",
        f"set-var(txn.site) var(txn.key),map_str({HERE}/{SITES})",
        f"""set-var(txn.site) 'var(txn.key),regsub("^[^.|]+","*"),map_str({HERE}/{SITES})' if !{found("site")}""",
        f"set-var(txn.site) var(txn.key),map_end({HERE}/{WILDCARDS}) if !{found('site')}",
        "set-var(txn.place) var(txn.site),concat(,txn.path)",
        f"set-var(txn.to) var(txn.place),map_str({HERE}/{EXACT})",
        f"set-var(txn.to) var(txn.place),concat(/),map_beg({HERE}/{PREFIXES}) if !{found('to')}",
        f"set-header X-Forwarded-Proto {'https' if secure else 'http'}",
        "set-header X-Forwarded-Host %[req.hdr(host)]",
        f"set-header X-Forwarded-Port {listeners[0].outer_port or '%[dst_port]'}",
        "set-header X-Forwarded-For %[src]",
        "set-header X-Real-IP %[src]",
        # What may have been done is not done again.
        "disable-l7-retry unless { method GET HEAD OPTIONS PUT DELETE }",
    ]
    yield from (Line(f"  http-request {text}") for text in texts)
    yield from (Line(f"  {line.text}", line.owner) for line in (*choices, *chain.from_iterable(made.draws.values())))
    yield Line(f"  use_backend %[var(txn.to)] if {found('to')}")
    yield Line(f"  default_backend {NOWHERE}")


def _tables(listeners: list[Listener]) -> Iterator[str]:
    """Of the listeners of a port the one with the most specific host says where routes are looked for."""
    for listener in sorted(listeners, key=lambda each: each.host.precedence):
        host = listener.host
        if host.wildcard is Labels.NONE:
            condition = f" {{ var(txn.host) -m str -- {quoted(host.name)} }}"
        elif host.name:
            condition = f" {{ var(txn.host) -m end -- {quoted(f'.{host.name}')} }}"
        else:
            condition = ""
        yield f"set-var(txn.table) str({argument(listener.table)}) if !{{ var(txn.table) -m found }}{condition}"


def _certificates(made: Configuration, port: int, listeners: list[Listener]) -> str:
    """Name of the port's list; the first certificate is for all that no other fits."""
    name, lines = f"port-{port}.list", []
    for listener in listeners:
        for certificate in listener.certificates:
            file = f"certificates/{certificate.name.replace('/', '_')}.pem"
            made.certificates[file] = certificate.pem
            hosts = [f"*.{host.name}" if host.wildcard is not Labels.NONE else host.name for host in certificate.hosts]
            callers = []
            if certificate.callers:
                authorities = f"authorities-{digest(certificate.callers)}.pem"
                made.lists[authorities] = certificate.callers
                callers = [f"[ca-file {HERE}/{authorities} verify optional]"]
            lines.append(" ".join([f"{HERE}/{file}", *callers, *map(map_key, hosts)]))
    made.lists[name] = "".join(f"{line}\n" for line in dict.fromkeys(lines))
    return name


# --- text ---------------------------------------------------------------------------------------------------------


def server_name(endpoint: Endpoint) -> str:
    return f"{endpoint.address}:{endpoint.port}"


def whole_text(
    made: Configuration, endpoints: Mapping[ServicePort, tuple[Endpoint, ...]], generation: str
) -> list[Line]:
    """A line each, with all servers. `generation` is what `show info` will say."""
    lines = [made.head[0], Line(f"  description {generation}"), *made.head[1:]]
    for pool in made.pools.values():
        lines.append(Line(f"backend {pool.name}", pool.owner))
        if isinstance(pool.target, ServicePort):
            lines.append(Line("  balance random(2)"))
        lines += [Line(f"  {text}", pool.owner) for text in pool.lines]
        if isinstance(pool.target, ServicePort):
            for endpoint in endpoints.get(pool.target, ()):
                name = server_name(endpoint)
                lines.append(Line(f"  server {name} {name}{pool.server_options}", pool.owner))
    return lines
