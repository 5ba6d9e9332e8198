"""
Restricts proxy targets. Loopback and link-local addresses are never allowed, regardless of what an object specifies.

Source: k8s.io/kubernetes, pkg/proxy/util (IsProxyableIP, IsProxyableHostname) and Go's net.IP.IsGlobalUnicast.
"""

import asyncio
import ipaddress
import socket

from cluster.machinery.status_errors import BadRequest
from cluster.net.destinations import may_contact

REFUSED = "address not allowed"


def check(address: str) -> str:
    """Return the address. Raises BadRequest if it is not allowed."""
    if not may_contact(address):
        raise BadRequest(REFUSED)
    return address


async def resolve(host: str) -> str:
    """Resolve a host to an address to dial. Raises BadRequest unless all of its addresses are allowed."""
    try:
        ipaddress.ip_address(host)
        return check(host)
    except ValueError:
        pass
    try:
        address_infos = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError as error:
        raise BadRequest(f"lookup {host}: {error.strerror or error}") from None
    addresses = [str(entry[4][0]) for entry in address_infos]
    if not addresses:
        raise BadRequest("no addresses for hostname")
    for address in addresses:
        check(address)
    return addresses[0]
