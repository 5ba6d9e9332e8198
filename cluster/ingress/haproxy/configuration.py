"""
Render Traffic as an HAProxy configuration, lookup maps and certificates. No I/O.

One map lookup turns a request's host and listener table into a site, and another turns site and path into a backend.
Maps, backend servers and certificate contents can change at runtime. Everything else is the "structure", and changing
it requires a reload. Sites that match on regular expressions or on more than the path get one rule per route instead of
map entries.

After a reload, the old worker serves one more request on each keep-alive connection, up to a minute later. It no longer
receives endpoint updates, so it sends those requests to the Service's cluster IP.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain, groupby
from pathlib import Path

from cluster.ingress.haproxy.filters import lines_of, mirror_pool, users_of
from cluster.ingress.haproxy.global_sections import (
    AUTHORIZE,
    BY_SERVICE,
    HERE,
    MIRROR,
    NOWHERE,
    HaproxySettings,
    global_lines,
)
from cluster.ingress.haproxy.quoting import InvalidConfigValue, argument, digest, map_key, quoted, token
from cluster.ingress.haproxy.streams import POOL_LINES, PROTOCOLS, stream_port
from cluster.ingress.routes import (
    Endpoint,
    FixedResponse,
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
    """An HAProxy backend: a Service port with the filters and options of one or more routes."""

    name: str
    target: ServicePort | FixedResponse
    owner: Owner
    """The owner of the first route that uses the backend."""
    lines: tuple[str, ...] = ()
    server_options: str = ""
    has_affinity: bool = False
    """Whether session affinity is on, which the Service's cluster IP would not preserve."""


@dataclass(frozen=True, slots=True)
class Line:
    text: str
    owner: Owner | None = None


@dataclass(frozen=True, slots=True)
class Refusal:
    """A rejected route: its owner and the reason."""

    owner: Owner
    why: str


@dataclass(slots=True)
class Configuration:
    head: list[Line]
    """All lines before the backends."""
    pools: dict[str, Pool]
    maps: dict[str, dict[str, str]]
    certificates: dict[str, str]
    """Path relative to the generation's directory -> content."""
    lists: dict[str, str]
    """Files that HAProxy reads only at startup: one crt-list per port, and Lua programs."""
    splits: dict[str, list[Line]] = field(default_factory=dict)
    """Rules for weighted traffic splitting between backends."""
    users: dict[str, tuple[Owner, tuple[tuple[str, str], ...]]] = field(default_factory=dict)
    """Basic authentication users, by userlist name."""
    refusals: list[Refusal] = field(default_factory=list)

    @property
    def structure(self) -> str:
        """A digest that changes only when a reload is required."""
        return digest(
            [line.text for line in self.head],
            [(pool.name, pool.lines, pool.server_options) for pool in self.pools.values()],
            self.lists,
            sorted(self.certificates),
        )


def configure(traffic: Traffic, haproxy_settings: HaproxySettings) -> Configuration:
    """Build the configuration. Routes that cannot be expressed are reported in `refusals` and return 503."""
    config = Configuration([], {}, {name: {} for name in MAPS}, {}, {})
    choices: list[Line] = []
    streams = {listener.table for listener in traffic.listeners if listener.protocol in PROTOCOLS}
    for (_, host), group in groupby(
        sorted(
            (route for route in traffic.routes if route.table not in streams),
            key=lambda route: (route.table, route.host.name, route.host.wildcard.value),
        ),
        lambda route: (route.table, route.host),
    ):
        choices += _site(config, host, list(group))
    for table, route in sorted(traffic.defaults.items()):
        unset = "!{ var(txn.to) -m found }"
        rule = f"http-request set-var(txn.to) str({_destination(config, route)}) if {unset}"
        choices.append(Line(f"{rule} {{ var(txn.table) -m str -- {quoted(table)} }}", route.owner))
    config.pools = {name: _with_cluster_ip_fallback(pool, traffic.addresses) for name, pool in config.pools.items()}
    everything = (*traffic.routes, *traffic.defaults.values())
    programs = [AUTHORIZE] if any(route.options.external_auth for route in everything) else []
    if any(route.mirrors for route in everything):
        programs.append(MIRROR)
    config.lists |= {name: Path(__file__).with_name(name).read_text() for name in programs}
    config.head += [
        Line(text) for text in global_lines(haproxy_settings, programs, any(r.options.client_auth for r in everything))
    ]
    for name, (owner, users) in sorted(config.users.items()):
        config.head.append(Line(f"userlist {name}"))
        config.head += [Line(f"  user {token(user)} password {quoted(password)}", owner) for user, password in users]
    usable = [each for each in traffic.listeners if each.certificates or each.protocol is not Protocol.HTTPS]
    for port in sorted({each.port for each in usable}):
        listeners = [each for each in usable if each.port == port]
        if listeners[0].protocol in PROTOCOLS:
            stream = stream_port(haproxy_settings.listening(port), port, listeners, traffic.routes)
            config.head += [Line(text, owner) for text, owner in stream.lines]
            config.pools |= {name: Pool(name, *target, POOL_LINES) for name, target in stream.pools.items()}
        else:
            config.head += _frontend(config, haproxy_settings, port, listeners, choices)
    return config


# --- routes -------------------------------------------------------------------------------------------------------


def _site(config: Configuration, host: Host, routes: list[Route]) -> list[Line]:
    """Configure all routes of one host in one table."""
    table = routes[0].table
    site = f"{host.name}|{table}" if host.wildcard is Labels.NONE else f"*.{host.name}|{table}"
    rules: list[Line] = []
    entries: list[tuple[str, str, str]] = []
    plain = all(route.match.is_plain for route in routes)
    for route in routes:
        try:
            to = _destination(config, route)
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
        except InvalidConfigValue as why:
            config.refusals.append(Refusal(route.owner, str(why)))
    if host.wildcard is Labels.MANY:
        config.maps[WILDCARDS][f".{host.name}|{table}" if host.name else f"|{table}"] = site
    else:
        config.maps[SITES][map_key(site)] = site
    for name, key, to in entries:
        config.maps[name].setdefault(key, to)  # routes are in priority order: the first wins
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


def _destination(config: Configuration, route: Route) -> str:
    """Return the map value for a route: the name of a backend or of a weighted split."""
    try:
        return _requested_destination(config, route)
    except InvalidConfigValue as why:
        config.refusals.append(Refusal(route.owner, str(why)))
        return _requested_destination(config, route.closed())


def _requested_destination(config: Configuration, route: Route) -> str:
    """Add the route's backends and return its destination. Raises InvalidConfigValue."""
    shares = [share for share in route.shares if share.weight > 0]
    if not shares:
        shares = [Share(FixedResponse(500))]
    pools = [_pool(route, share) for share in shares]
    if route.options.login:
        for user, password in route.options.login.users:
            token(user), quoted(password)
        config.users.setdefault(users_of(route.options), (route.owner, route.options.login.users))
    pools_of_copies = [Pool(mirror_pool(one.target), one.target, route.owner) for one in route.mirrors]
    for pool in (*pools, *pools_of_copies):
        config.pools.setdefault(pool.name, pool)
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
    config.splits[name] = lines
    return name


def _pool(route: Route, share: Share) -> Pool:
    filters = (*route.filters, *share.filters)
    lines = tuple(lines_of(filters, route.options, route.match))
    options = SERVER_PROTOCOLS[route.options.server_protocol]
    if isinstance(share.target, FixedResponse):
        name = f"answer_{share.target.status}"
        text = "content-type text/plain string 'The backend Service is not available.'"
        lines = (*lines, f"http-request return status {share.target.status} {text}")
    else:
        name = f"{share.target.namespace}_{share.target.service}_{share.target.port}"
    if lines or options:
        name += f"_{digest(lines, options)}"
    return Pool(name, share.target, route.owner, lines, options, bool(route.options.cookie))


def _with_cluster_ip_fallback(pool: Pool, addresses: Mapping[ServicePort, Endpoint]) -> Pool:
    address = addresses.get(pool.target) if isinstance(pool.target, ServicePort) else None
    if address is None or pool.has_affinity:
        return pool
    server = f"server {BY_SERVICE} {server_name(address)} weight 0{pool.server_options}"
    return replace(pool, lines=(*pool.lines, f"use-server {BY_SERVICE} if {{ stopping }}", server))


# --- ports --------------------------------------------------------------------------------------------------------


def _frontend(
    config: Configuration,
    haproxy_settings: HaproxySettings,
    port: int,
    listeners: list[Listener],
    choices: Iterable[Line],
) -> Iterator[Line]:
    """Yield the frontend of one port, for all listeners on it."""
    secure = listeners[0].protocol is Protocol.HTTPS
    bind = f"  bind {haproxy_settings.listening(port)}"
    if secure:
        bind += f" ssl crt-list {HERE}/{_certificates(config, port, listeners)} alpn h2,http/1.1"
        if any(certificate.client_auth for listener in listeners for certificate in listener.certificates):
            bind += " no-tls-tickets"  # a session authenticated for one host must not resume on another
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
        # Do not retry non-idempotent requests.
        "disable-l7-retry unless { method GET HEAD OPTIONS PUT DELETE }",
    ]
    yield from (Line(f"  http-request {text}") for text in texts)
    yield from (Line(f"  {line.text}", line.owner) for line in (*choices, *chain.from_iterable(config.splits.values())))
    yield Line(f"  use_backend %[var(txn.to)] if {found('to')}")
    yield Line(f"  default_backend {NOWHERE}")


def _tables(listeners: list[Listener]) -> Iterator[str]:
    """Yield rules that select the routing table of the listener with the most specific host."""
    for listener in sorted(listeners, key=lambda each: each.host.precedence):
        host = listener.host
        if host.wildcard is Labels.NONE:
            condition = f" {{ var(txn.host) -m str -- {quoted(host.name)} }}"
        elif host.name:
            condition = f" {{ var(txn.host) -m end -- {quoted(f'.{host.name}')} }}"
        else:
            condition = ""
        yield f"set-var(txn.table) str({argument(listener.table)}) if !{{ var(txn.table) -m found }}{condition}"


def _certificates(config: Configuration, port: int, listeners: list[Listener]) -> str:
    """Add the port's crt-list and return its file name. The first certificate is the default."""
    name, lines = f"port-{port}.list", []
    for listener in listeners:
        for certificate in listener.certificates:
            file = f"certificates/{certificate.name.replace('/', '_')}.pem"
            config.certificates[file] = certificate.pem
            hosts = [f"*.{host.name}" if host.wildcard is not Labels.NONE else host.name for host in certificate.hosts]
            client_auth = []
            if certificate.client_auth:
                authorities = f"authorities-{digest(certificate.client_auth)}.pem"
                config.lists[authorities] = certificate.client_auth
                client_auth = [f"[ca-file {HERE}/{authorities} verify optional]"]
            lines.append(" ".join([f"{HERE}/{file}", *client_auth, *map(map_key, hosts)]))
    config.lists[name] = "".join(f"{line}\n" for line in dict.fromkeys(lines))
    return name


# --- rendering ---


def server_name(endpoint: Endpoint) -> str:
    return f"{endpoint.address}:{endpoint.port}"


def render_lines(
    config: Configuration, endpoints: Mapping[ServicePort, tuple[Endpoint, ...]], generation: str
) -> list[Line]:
    """Render all configuration lines, including servers. `show info` reports `generation` as the description."""
    lines = [config.head[0], Line(f"  description {generation}"), *config.head[1:]]
    for pool in config.pools.values():
        lines.append(Line(f"backend {pool.name}", pool.owner))
        if isinstance(pool.target, ServicePort):
            lines.append(Line("  balance random(2)"))
        lines += [Line(f"  {text}", pool.owner) for text in pool.lines]
        if isinstance(pool.target, ServicePort):
            for endpoint in endpoints.get(pool.target, ()):
                name = server_name(endpoint)
                lines.append(Line(f"  server {name} {name}{pool.server_options}", pool.owner))
    return lines
