"""EDNS Client Subnet (RFC 7871, option 8): strict parsing, and the response option with its scope."""

import struct
from ipaddress import IPv4Address, IPv6Address
from typing import NamedTuple

from cluster.dns.wire import MAX_UDP_EDNS, BadQuery, Rcode, Type

OPTION = 8
MAX_BITS = {1: 24, 2: 56}
"""Maximum prefix length used per address family, for privacy (RFC 7871 §11.1)."""
_SIZES = {1: 4, 2: 16}


class ClientSubnet(NamedTuple):
    family: int
    source: int
    """Source prefix length sent by the resolver."""
    given: bytes
    """The address bytes covered by the prefix."""

    @property
    def address(self) -> IPv4Address | IPv6Address:
        """The address with all unused bits set to zero."""
        size = _SIZES[self.family]
        bits = min(self.source, MAX_BITS[self.family])
        number = int.from_bytes(self.given.ljust(size, b"\0"), "big") >> (size * 8 - bits) << (size * 8 - bits)
        return IPv4Address(number) if self.family == 1 else IPv6Address(number)

    def option(self, *, tailored: bool) -> bytes:
        """Return the response's OPT record. Scope 0 means that the response is valid for all clients."""
        scope = min(self.source, MAX_BITS[self.family]) if tailored else 0
        data = struct.pack("!HBB", self.family, self.source, scope) + self.given
        head = struct.pack("!BHHBBHH", 0, Type.OPT, MAX_UDP_EDNS, 0, 0, 0, len(data) + 4)
        return head + struct.pack("!HH", OPTION, len(data)) + data


def read_client_subnet(options: bytes) -> ClientSubnet | None:
    """
    Find the client subnet in the OPT record's options. Return None if it is absent or its source length is 0.

    Raises BadQuery (FORMERR) for an invalid option length or an address that does not match its prefix.
    """
    offset = 0
    while offset < len(options):
        if offset + 4 > len(options):
            raise BadQuery(Rcode.FORMERR)
        code, size = struct.unpack_from("!HH", options, offset)
        data = options[offset + 4 : offset + 4 + size]
        if len(data) != size:
            raise BadQuery(Rcode.FORMERR)
        offset += 4 + size
        if code == OPTION:
            return _read(data)
    return None


def _read(data: bytes) -> ClientSubnet | None:
    if len(data) < 4:
        raise BadQuery(Rcode.FORMERR)
    family, source, scope = struct.unpack_from("!HBB", data)
    address_bytes = data[4:]
    if family not in _SIZES or scope or source > _SIZES[family] * 8 or len(address_bytes) != (source + 7) // 8:
        raise BadQuery(Rcode.FORMERR)
    if source % 8 and address_bytes[-1] & (0xFF >> source % 8):
        raise BadQuery(Rcode.FORMERR)
    return ClientSubnet(family, source, address_bytes) if source else None
