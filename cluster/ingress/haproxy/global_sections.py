"""HAProxy process settings and the sections that start every configuration. No I/O."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

NOWHERE = "nowhere"
BY_SERVICE = "service"
"""Name of the backend server that is the Service's cluster IP instead of a Pod."""
AUTHORIZE, MIRROR = "authorize.lua", "mirror.lua"
HERE = "@here@"
"""Placeholder for the generation's directory, replaced when the files are written."""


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

    def listening(self, port: int) -> str:
        """Return the arguments of the `bind` directive for a port."""
        where = ",".join(f"{address}:{port}" for address in self.bind_addresses)
        return f"{where} v6only" if any(":" in address for address in self.bind_addresses) else where

    @property
    def mirror_socket(self) -> str:
        """The socket on which HAProxy receives its own mirrored requests."""
        return f"unix@{self.socket.with_name('mirror.sock')}"


def global_lines(settings: HaproxySettings, programs: Collection[str], client_auth: bool) -> Iterator[str]:
    yield "global"
    yield f"  stats socket {settings.socket} mode 600 level admin"
    yield "  hard-stop-after 1h"
    yield "  tune.bufsize 32768"
    yield "  tune.ssl.default-dh-param 2048"
    if client_auth:
        yield "  tune.ssl.cachesize 0"  # same reason as no-tls-tickets
    yield "  ssl-default-bind-options ssl-min-ver TLSv1.2"
    if AUTHORIZE not in programs:  # no HTTPS client is needed; loading the host's CAs takes 75% of a reload
        yield "  httpclient.ssl.verify none"
    if settings.user:
        yield f"  user {settings.user}"
    yield from (f"  lua-load {HERE}/{name}" for name in programs)
    if MIRROR in programs:
        yield f"  set-var proc.mirror str({settings.mirror_socket})"
    if AUTHORIZE in programs and settings.name_server:
        yield "resolvers default"
        yield f"  nameserver cluster {settings.name_server}:53"
    yield from (
        "defaults",
        "  mode http",
        "  timeout connect 2s",
        "  timeout client 60s",
        "  timeout server 60s",
        "  timeout http-request 30s",
        "  timeout http-keep-alive 75s",
        "  timeout tunnel 1h",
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
    yield f"backend {NOWHERE}"
    yield "  http-request return status 404 content-type text/plain string 'No route matches this request.'"
