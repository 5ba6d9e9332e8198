"""HAProxy process settings and the sections that start every configuration. No I/O."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

from cluster.ingress.haproxy.quoting import HERE
from cluster.ingress.options import DEFAULT_TIMEOUT, MAX_HEADER_BYTES
from cluster.net.destinations import FORBIDDEN_NETWORKS

NOWHERE = "nowhere"
BY_SERVICE = "service"
"""Name of the backend server that is the Service's cluster IP instead of a Pod."""
AUTHORIZE, MIRROR, BODY_LIMIT = "authorize.lua", "mirror.lua", "body_limit.lua"
RESOLVERS = "default"
FORBIDDEN = "forbidden-destinations.list"
LOGINS, HASHING = "logins", "hashing"
"""Tables of credentials that were valid, and of the time that each namespace spent on checking passwords."""
HASHING_BUDGET = 2000
"""Estimated milliseconds of password checks that a namespace may use in ten seconds."""
TUNNEL_TIMEOUT = 3600  # seconds


@dataclass(frozen=True, slots=True)
class HaproxySettings:
    """Process-wide HAProxy settings: runtime socket, bind addresses, resolver and user."""

    socket: Path
    bind_addresses: tuple[str, ...] = ("",)
    """An empty string means all IPv4 addresses; `::` means all IPv6 addresses."""
    metrics_port: int = 0
    """Metrics port on loopback; 0 disables it."""
    name_server: str = ""
    """Cluster DNS address for resolving external authentication servers. If empty, the host's resolver is used."""
    user: str = ""
    """User that the workers run as. If empty, the user that starts HAProxy."""
    name_server_port: int = 53
    forbidden_destinations: tuple[str, ...] = FORBIDDEN_NETWORKS
    """Networks that the name of an external authentication server must not resolve to."""

    def listening(self, port: int) -> str:
        """Return the arguments of the `bind` directive for a port."""
        addresses = ",".join(f"{address}:{port}" for address in self.bind_addresses)
        return f"{addresses} v6only" if any(":" in address for address in self.bind_addresses) else addresses

    @property
    def mirror_socket(self) -> str:
        """The socket on which HAProxy receives its own mirrored requests."""
        return f"unix@{self.socket.with_name('mirror.sock')}"


def global_lines(
    settings: HaproxySettings, programs: Collection[str], client_auth: bool, basic_auth: bool
) -> Iterator[str]:
    yield "global"
    yield f"  stats socket {settings.socket} mode 600 level admin"
    yield "  hard-stop-after 1h"
    yield "  expose-experimental-directives"  # for normalize-uri
    yield f"  tune.bufsize {MAX_HEADER_BYTES}"
    yield "  tune.ssl.default-dh-param 2048"
    if client_auth:
        yield "  tune.ssl.cachesize 0"  # same reason as no-tls-tickets
    yield "  ssl-default-bind-options ssl-min-ver TLSv1.2"
    if AUTHORIZE not in programs:  # no HTTPS client is needed; loading the host's CAs takes 75% of a reload
        yield "  httpclient.ssl.verify none"
    if settings.user:
        yield f"  user {settings.user}"
    for name in programs:  # a program that is loaded per thread needs no global lock
        yield f"  {'lua-load-per-thread' if name == BODY_LIMIT else 'lua-load'} {HERE}/{name}"
    if MIRROR in programs:
        yield f"  set-var proc.mirror str({settings.mirror_socket})"
    if AUTHORIZE in programs:
        yield f"resolvers {RESOLVERS}"
        if settings.name_server:
            yield f"  nameserver cluster {settings.name_server}:{settings.name_server_port}"
        else:
            yield "  parse-resolv-conf"
    yield from (
        "defaults",
        "  mode http",
        "  timeout connect 2s",
        "  timeout client 60s",
        f"  timeout server {DEFAULT_TIMEOUT}s",
        "  timeout http-request 30s",
        "  timeout http-keep-alive 75s",
        f"  timeout tunnel {TUNNEL_TIMEOUT}s",
        # Without this option, a reload drops requests on keep-alive connections.
        "  option idle-close-on-response",
        # Retry on a different Pod, because the one that refused is probably terminating.
        "  option redispatch 1",
        "  retries 3",
        "  retry-on conn-failure empty-response",
    )
    if settings.metrics_port:
        yield "frontend metrics"
        yield f"  bind 127.0.0.1:{settings.metrics_port}"
        yield "  http-request use-service prometheus-exporter if { path /metrics }"
        yield "  http-request return status 200 content-type text/plain string ok if { path /healthz }"
    if MIRROR in programs:
        yield "frontend mirror"
        yield f"  bind {settings.mirror_socket} mode 600{f' user {settings.user}' if settings.user else ''}"
        yield "  http-request set-var(txn.to) req.hdr(x-hanse-mirror)"
        yield "  http-request del-header x-hanse-mirror"
        yield "  use_backend %[var(txn.to)]"
    if basic_auth:
        yield f"backend {LOGINS}"
        yield "  stick-table type string len 64 size 100k expire 10m store gpt0"
        yield f"backend {HASHING}"
        yield "  stick-table type string len 64 size 100k expire 1m store gpc(1),gpc_rate(1,10s)"
    yield f"backend {NOWHERE}"
    yield "  http-request return status 404 content-type text/plain string 'No route matches this request.'"
