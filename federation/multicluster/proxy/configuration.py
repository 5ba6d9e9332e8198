"""
Renders the HAProxy configuration of a gateway Pod. Pure.

Each pair of a peer and a Service port that it may reach has a backend, which the client certificate and the server name
select. A connection that selects none is closed.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path

from cluster.machinery.names import dns_subdomain
from cluster.net.destinations import may_contact
from federation.multicluster.gateway.settings import TLS_PORT, Credentials, Peer, domain_of
from federation.multicluster.proxy.routes import Route, Target

MAIN = "haproxy.cfg"
HANDSHAKE_SECONDS = 10
MAX_SEGMENT = 1200
"""Segments of this size fit the smallest IPv6 MTU, so transfers also work on paths that drop ICMP."""
_OFFERS = "offers"
"""The route on which a peer reads the names of the routes that work."""
_IDENTITY = re.compile(r"[0-9a-f]+")


@dataclass(frozen=True, slots=True)
class Listening:
    """Where a gateway Pod listens and keeps its files."""

    address: str
    folder: Path
    port: int = TLS_PORT

    def offers_to(self, identity: str) -> Path:
        return self.folder / f"to-{identity}"

    def offers_from(self, identity: str) -> Path:
        return self.folder / f"from-{identity}"


def render(
    own: Listening,
    credentials: Credentials,
    peers: Sequence[Peer],
    inbound: Mapping[Route, Target],
    outbound: Mapping[int, Route],
) -> dict[str, bytes]:
    """Return the files by name. Routes of other peers than `peers` are omitted. Raises ValueError."""
    tls = f"ssl crt {own.folder}/gateway.pem ca-file {own.folder}/ca.crt verify required"
    lines = list(_preamble(own, tls))
    for peer in peers:
        if not _IDENTITY.fullmatch(peer.identity):
            raise ValueError(f"{peer.identity!r} is not the identity of a gateway")
        lines += _inbound(own, peer, inbound)
        if ports := {port: route.name for port, route in sorted(outbound.items()) if route.identity == peer.identity}:
            lines += _outbound(own, peer, ports, tls)
    return {
        "ca.crt": credentials.authority,
        "gateway.pem": credentials.certificate + credentials.key,
        MAIN: "".join(f"{line}\n" for line in lines).encode(),
    }


def _preamble(own: Listening, tls: str) -> Iterator[str]:
    yield from (
        "global",
        "  nbthread 2",
        "  fd-hard-limit 65536",
        "  httpclient.ssl.verify none",  # the client is unused, and the image has no public CAs
        # A resumed session would skip the checks of the certificate.
        "  tune.ssl.cachesize 0",
        "  ssl-default-bind-options ssl-min-ver TLSv1.3 no-tls-tickets",
        "  ssl-default-server-options ssl-min-ver TLSv1.3 no-tls-tickets",
        "resolvers cluster",
        "  parse-resolv-conf",
        "defaults",
        "  mode tcp",
        "  timeout connect 3s",
        f"  timeout client-hs {HANDSHAKE_SECONDS}s",
        "  retries 3",
        "  option redispatch 1",
    )
    # Idle connections stay open, as they do with kube-proxy. Keepalives find dead peers and refresh NAT entries.
    for side, keepalive in (("client", "clitcpka"), ("server", "srvtcpka")):
        yield from (f"  timeout {side} 24d", f"  option {keepalive}")
        yield from (f"  {keepalive}-idle 30s", f"  {keepalive}-intvl 10s", f"  {keepalive}-cnt 6")
    yield "frontend peers"
    yield f"  bind {ip_address(own.address)}:{own.port} mss {MAX_SEGMENT} {tls}"
    yield "  use_backend from-%[ssl_c_s_dn(cn)]-%[ssl_fc_sni,field(1,.)]"


def _inbound(own: Listening, peer: Peer, inbound: Mapping[Route, Target]) -> Iterator[str]:
    yield f"backend from-{peer.identity}-{_OFFERS}"
    yield f"  server offers unix@{own.offers_to(peer.identity)}"
    for route in sorted(route for route in inbound if route.identity == peer.identity):
        yield f"backend from-{peer.identity}-{route.name}"
        yield f"  server service {ip_address(inbound[route].address)}:{inbound[route].port}"


def _outbound(own: Listening, peer: Peer, ports: Mapping[int, str], tls: str) -> Iterator[str]:
    domain = domain_of(peer.identity)
    frontends = [(f"offers-{peer.identity}", f"unix@{own.offers_from(peer.identity)}", _OFFERS)]
    frontends += [(f"port-{port}", f"{own.address}:{port}", route) for port, route in ports.items()]
    for name, address, route in frontends:
        yield f"frontend {name}"
        yield f"  bind {address}"
        yield f"  tcp-request session set-var(sess.route) str({route}.{domain})"
        yield f"  default_backend to-{peer.identity}"
    yield f"backend to-{peer.identity}"
    yield "  balance source"
    yield "  hash-type consistent"
    # HAProxy verifies the certificate for the server name, and for `verifyhost` in checks, which send none.
    options = f"{tls} no-ssl-reuse sni var(sess.route) verifyhost check.{domain} check inter 2s fall 2 rise 1"
    for number, host in enumerate(peer.hosts):
        if (lookup := _lookup_options(host, own)) is not None:
            yield f"  server host-{number} {host}:{peer.port} {options}{lookup}"


def _lookup_options(host: str, own: Listening) -> str | None:
    """Return None for an unusable host. Another member reports it, and must not be able to break this gateway."""
    try:
        ip_address(host)
    except ValueError:
        return None if dns_subdomain(host) else " resolvers cluster resolve-prefer ipv4 init-addr libc,none"
    return "" if may_contact(host, loopback=ip_address(own.address).is_loopback) else None
