"""
List and delete the kernel's conntrack entries through ctnetlink.

Needs CAP_NET_ADMIN. Source: linux/netfilter/nfnetlink_conntrack.h.
"""

import logging
import socket
import struct
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.kube_proxy.services import Backend
from cluster.net.families import IPV4, Family, family_of
from cluster.process import netlink

log = logging.getLogger(__name__)

_CTNETLINK = 1 << 8
_GET, _DELETE = _CTNETLINK | 1, _CTNETLINK | 2
_TUPLE_ORIG, _TUPLE_REPLY = 1, 2
_TUPLE_IP, _TUPLE_PROTO = 1, 2
_SOCKETS = {4: socket.AF_INET, 6: socket.AF_INET6}
_BY_SIZE = {4: socket.AF_INET, 16: socket.AF_INET6}
_NESTED = 0x8000
_PROTOCOLS = {1: "icmp", 6: "tcp", 17: "udp", 58: "icmpv6", 132: "sctp"}


class Flow(NamedTuple):
    """One tracked connection."""

    destination: str
    """The destination address before NAT."""
    port: int
    """0 if the protocol has no ports."""
    reply_source: Backend
    """The source of replies: the backend after NAT, otherwise the destination."""
    original: bytes
    """The netlink attribute that identifies the flow."""
    protocol: str = "udp"
    source: str = ""
    """The client address before NAT."""


def tracked_flows(family: Family = IPV4) -> list[Flow]:
    """List the conntrack entries. Raises OSError."""
    with _channel() as channel:
        return list(_dump(channel, family))


def delete_flows(flows: Iterable[Flow]) -> None:
    """Delete conntrack entries, so that their next packet is filtered as a new connection. Raises OSError."""
    with _channel() as channel:
        for flow in flows:
            _send(channel, _DELETE, netlink.REQUEST | netlink.ACK, family_of(flow.destination), flow.original)
            for kind, payload in netlink.messages(channel.recv(65536)):
                if kind == netlink.ERROR and (code := struct.unpack_from("=i", payload)[0]):
                    log.debug("the flow to %s:%s had already expired: error %s", flow.destination, flow.port, code)


def _channel() -> socket.socket:
    channel = netlink.open_channel(netlink.NETFILTER)
    channel.settimeout(5.0)
    return channel


def _send(channel: socket.socket, kind: int, flags: int, family: Family, attributes: bytes = b"") -> None:
    body = struct.pack("!BBH", _SOCKETS[family.version], 0, 0) + attributes
    netlink.send(channel, kind, flags, body)


def _dump(channel: socket.socket, family: Family) -> Iterator[Flow]:
    _send(channel, _GET, netlink.REQUEST | netlink.DUMP, family)
    while True:
        for kind, payload in netlink.messages(channel.recv(262_144)):
            if kind == netlink.DONE:
                return
            if kind == netlink.ERROR:
                code = -struct.unpack_from("=i", payload)[0]
                raise OSError(code, "the kernel refused to list tracked connections")
            flow = _read_flow(payload[4:])
            if flow is not None:
                yield flow


def _read_flow(data: bytes) -> Flow | None:
    attributes = netlink.attributes(data)
    original, reply = attributes.get(_TUPLE_ORIG, b""), attributes.get(_TUPLE_REPLY, b"")
    existing, back = _parse_tuple(original), _parse_tuple(reply)
    if existing is None or back is None:
        return None
    protocol, source, (destination, port) = existing
    attribute = struct.pack("=HH", 4 + len(original), _TUPLE_ORIG | _NESTED) + original
    return Flow(destination, port, back[1], attribute, protocol, source.address)


def _parse_tuple(data: bytes) -> tuple[str, Backend, Backend] | None:
    """Return (protocol, source, destination) of a conntrack tuple, or None for an unsupported protocol."""
    parts = netlink.attributes(data)
    addresses, numbers = netlink.attributes(parts.get(_TUPLE_IP, b"")), netlink.attributes(parts.get(_TUPLE_PROTO, b""))
    protocol = _PROTOCOLS.get(numbers.get(1, b"\0")[0])
    # IPv4 has the attributes 1 and 2 for its addresses, IPv6 has 3 and 4.
    own = [addresses.get(end) or addresses.get(end + 2) or b"" for end in (1, 2)]
    if protocol is None or not all(len(address) in _BY_SIZE for address in own):
        return None
    source, destination = (
        Backend(
            socket.inet_ntop(_BY_SIZE[len(own[end - 1])], own[end - 1]),
            struct.unpack("!H", numbers.get(end + 1, b"\0\0")[:2])[0],
        )
        for end in (1, 2)
    )
    return protocol, source, destination
