"""What every configuration begins with, up to the first port, and where HAProxy finds things. Pure."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

NOWHERE = "nowhere"
BY_SERVICE = "service"
"""The server of a backend that is no Pod, but the Service's own address."""
AUTHORIZE, MIRROR = "authorize.lua", "mirror.lua"
HERE = "@here@"
"""Stands for the folder of a generation's files until they are written."""


@dataclass(frozen=True, slots=True)
class Places:
    """Where HAProxy finds its files, and how it is talked to."""

    socket: Path
    bind_addresses: tuple[str, ...] = ("",)
    """Empty: every IPv4 address of the host; `::`: every IPv6 one."""
    metrics_port: int = 0
    """On loopback; 0: none."""
    name_server: str = ""
    """Address of the cluster's DNS, for servers that are asked about requests; empty: the host's own is asked."""
    user: str = ""
    """As whom the workers run; empty: as who starts them."""

    def listening(self, port: int) -> str:
        """What follows `bind`."""
        where = ",".join(f"{address}:{port}" for address in self.bind_addresses)
        return f"{where} v6only" if any(":" in address for address in self.bind_addresses) else where

    @property
    def mirror_socket(self) -> str:
        """Where HAProxy takes copies of requests from itself."""
        return f"unix@{self.socket.with_name('mirror.sock')}"


def global_lines(places: Places, programs: Collection[str], callers: bool) -> Iterator[str]:
    yield "global"
    yield f"  stats socket {places.socket} mode 600 level admin"
    yield "  hard-stop-after 1h"
    yield "  tune.bufsize 32768"
    yield "  tune.ssl.default-dh-param 2048"
    if callers:
        yield "  tune.ssl.cachesize 0"  # as no-tls-tickets
    yield "  ssl-default-bind-options ssl-min-ver TLSv1.2"
    if AUTHORIZE not in programs:  # nobody asks by HTTPS; reading the host's CAs is three quarters of a reload
        yield "  httpclient.ssl.verify none"
    if places.user:
        yield f"  user {places.user}"
    yield from (f"  lua-load {HERE}/{name}" for name in programs)
    if MIRROR in programs:
        yield f"  set-var proc.mirror str({places.mirror_socket})"
    if AUTHORIZE in programs and places.name_server:
        yield "resolvers default"
        yield f"  nameserver cluster {places.name_server}:53"
    yield from (
        "defaults",
        "  mode http",
        "  timeout connect 2s",
        "  timeout client 60s",
        "  timeout server 60s",
        "  timeout http-request 30s",
        "  timeout http-keep-alive 75s",
        "  timeout tunnel 1h",
        # Without it a reload cuts requests on connections that clients keep.
        "  option idle-close-on-response",
        # Each retry goes to another Pod: the one that refused is ending.
        "  option redispatch 1",
        "  retries 3",
        "  retry-on conn-failure empty-response",
    )
    if places.metrics_port:
        yield "frontend metrics"
        yield f"  bind 127.0.0.1:{places.metrics_port}"
        yield "  http-request use-service prometheus-exporter if { path /metrics }"
        yield "  http-request return status 200 content-type text/plain string ok if { path /healthz }"
    if MIRROR in programs:
        yield "frontend mirror"
        yield f"  bind {places.mirror_socket} mode 600{f' user {places.user}' if places.user else ''}"
        yield "  http-request set-var(txn.to) req.hdr(x-hanse-mirror)"
        yield "  http-request del-header x-hanse-mirror"
        yield "  use_backend %[var(txn.to)]"
    yield f"backend {NOWHERE}"
    yield "  http-request return status 404 content-type text/plain string 'No route leads here.'"
