"""Decide which addresses HAProxy may contact for a URL that a user supplies. No I/O."""

import ipaddress
import re
from dataclasses import dataclass

from cluster.net.destinations import may_contact

_URL = re.compile(
    r"(https?)://(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_.-]+|\$(?:host|http_host|best_http_host)|\$\{host\})"
    r"(?::([0-9]{1,5}))?(?:$|/|\?|\$request_uri)"
)


@dataclass(frozen=True, slots=True)
class Destination:
    host: str
    """An IP address, a DNS name, or empty for the host of the request."""
    port: int
    is_address: bool


def destination_of(url: str) -> Destination:
    """Return the server that an HTTP or HTTPS URL names. Raises ValueError."""
    match = _URL.match(url)
    port = int(match[3] or (443 if match[1] == "https" else 80)) if match else 0
    if not match or not 0 < port < 1 << 16 or " " in url:
        raise ValueError(f"{url!r} is not a valid URL")
    if match[2].startswith("$"):
        return Destination("", port, False)
    try:
        return Destination(str(ipaddress.ip_address(match[2].strip("[]"))), port, True)
    except ValueError:
        if match[2].startswith("["):
            raise
        return Destination(match[2].lower().rstrip("."), port, False)


def is_node_local(destination: Destination) -> bool:
    """Return whether the destination is known to be on the node. HAProxy checks DNS names after resolving them."""
    if not destination.is_address:
        return destination.host.rpartition(".")[2] == "localhost"
    return not may_contact(destination.host)
