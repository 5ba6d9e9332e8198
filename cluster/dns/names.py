"""
Domain names in wire format: lower-case, length-prefixed labels terminated by the empty label.

This package passes names in this format and converts to strings only for input and output.
"""

from ipaddress import ip_address, ip_network

ROOT = b"\x00"
MAX_NAME = 255  # bytes on the wire, RFC 1035 §2.3.4
MAX_LABEL = 63


def encode_name(text: str) -> bytes:
    """
    Encode a domain name (final dot optional) in lower-case wire format.

    Raises ValueError if a label is empty or too long, or if the name is too long.
    """
    stripped = text.rstrip(".")
    if not stripped:
        return ROOT
    out = bytearray()
    for label in stripped.lower().split("."):
        raw = label.encode("ascii")
        if not 1 <= len(raw) <= MAX_LABEL:
            raise ValueError(
                f"{text!r} is not a domain name: a label has {len(raw)} bytes, 1 to {MAX_LABEL} are allowed"
            )
        out.append(len(raw))
        out += raw
    out.append(0)
    if len(out) > MAX_NAME:
        raise ValueError(f"{text!r} is not a domain name: it has {len(out)} bytes, {MAX_NAME} are allowed")
    return bytes(out)


def encode_labels(*labels: bytes) -> bytes:
    """Encode labels without the terminating root label, for use as the prefix of a name."""
    return b"".join(bytes((len(label),)) + label for label in labels)


def name_end(data: bytes, offset: int) -> int | None:
    """Return the offset after a possibly compressed name in a message, or None if it is truncated or invalid."""
    end = min(len(data), offset + MAX_NAME)
    while offset < end:
        length = data[offset]
        if length & 0xC0 == 0xC0:
            return offset + 2
        if length & 0xC0:
            return None
        offset += 1 + length
        if not length:
            return offset
    return None


def split_name(name: bytes) -> list[bytes]:
    """The labels of a valid wire name, without the root."""
    labels = []
    position = 0
    while length := name[position]:
        labels.append(name[position + 1 : position + 1 + length])
        position += 1 + length
    return labels


def parent(name: bytes) -> bytes:
    """The name without its first label; the root's parent is the root."""
    return name[1 + name[0] :] if name[0] else name


def is_below(name: bytes, zone: bytes) -> bool:
    """Whether `name` is `zone` or inside it; both wire form and lower case."""
    if not name.endswith(zone):
        return False
    # A matching byte suffix may start inside a label, so check that it starts at a label boundary.
    position = 0
    wanted = len(name) - len(zone)
    while position < wanted:
        position += 1 + name[position]
    return position == wanted


def reverse_name(address: str) -> bytes:
    """Return the reverse lookup name: `10.96.0.1` -> 1.0.96.10.in-addr.arpa. IPv6 uses ip6.arpa."""
    return encode_name(ip_address(address).reverse_pointer)


def reverse_zone(network: str) -> bytes:
    """Return the smallest reverse zone that contains the network: 10.96.0.0/12 -> 10.in-addr.arpa."""
    parsed = ip_network(network)
    width = 8 if parsed.version == 4 else 4
    labels = parsed.network_address.reverse_pointer.split(".")
    return encode_name(".".join(labels[(parsed.max_prefixlen - parsed.prefixlen + width - 1) // width :]))
