"""Which addresses a service may contact for a tenant, a Node or a member, who must not reach what only a host can."""

from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

_LOOPBACK = ("127.0.0.0/8", "::1/128")
_NO_HOST = ("0.0.0.0/8", "224.0.0.0/4", "255.255.255.255/32", "::/128", "ff00::/8")
_METADATA = ("169.254.0.0/16", "fe80::/10", "fd00:ec2::/32", "100.100.100.200/32", "168.63.129.16/32")
"""Link-local addresses, and the metadata services of AWS, Alibaba Cloud and Azure outside them."""
FORBIDDEN_NETWORKS = (*_LOOPBACK, *_NO_HOST, *_METADATA)

_NEVER = tuple(map(ip_network, (*_NO_HOST, *_METADATA)))
_WITH_IPV4 = tuple(map(ip_network, ("::ffff:0:0/96", "64:ff9b::/96")))


def may_contact(text: str, *, loopback: bool = False) -> bool:
    """Return False also for text that is not an address. An IPv4 address is recognized inside an IPv6 address."""
    try:
        address: IPv4Address | IPv6Address = ip_address(text)
    except ValueError:
        return False
    if any(address in network for network in _WITH_IPV4):
        address, loopback = IPv4Address(int(address) & 0xFFFFFFFF), False
    is_forbidden = "%" in text or any(address in network for network in _NEVER)
    return not is_forbidden and (loopback or not address.is_loopback)
