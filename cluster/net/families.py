"""The IPv4 and IPv6 address families, their names, and helpers to classify addresses."""

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


@dataclass(frozen=True, slots=True)
class Family:
    """`IPV4` or `IPV6`; there are no others."""

    name: str
    """The API name, as in `ipFamilies` and `addressType`."""
    version: int
    word: str
    """The nftables keyword for the family's tables and packet headers."""
    bits: int
    """Prefix length of a single address."""

    def address(self, text: str) -> str:
        """Return the address in canonical form, or an empty string if it is not valid in this family."""
        try:
            parsed = ipaddress.ip_address(text)
        except ValueError:
            return ""
        # Python accepts any text as an IPv6 zone after a percent sign.
        return str(parsed) if parsed.version == self.version and "%" not in text else ""

    def first_of(self, addresses: Iterable[str]) -> str:
        """Return the first address of this family, or an empty string."""
        return next((own for text in addresses if (own := self.address(text))), "")


IPV4 = Family("IPv4", 4, "ip", 32)
IPV6 = Family("IPv6", 6, "ip6", 128)
FAMILIES = (IPV4, IPV6)


def family_of(text: str) -> Family:
    """Return the family of an address or CIDR."""
    return IPV6 if ":" in text else IPV4


def networks_by_family(text: str) -> dict[Family, str]:
    """
    Parse `10.244.0.0/16,fd00:10:244::/56` into one CIDR per family, in the given order.

    Raises ValueError for an invalid CIDR or for two of the same family.
    """
    networks = [ipaddress.ip_network(part.strip()) for part in text.split(",")]
    by_family = {family_of(str(network)): str(network) for network in networks}
    if len(by_family) < len(networks):
        raise ValueError(f"{text} has two CIDRs of the same IP family; specify one, or one IPv4 and one IPv6")
    return by_family


def host_and_port(host: str, port: int | str) -> str:
    """Join them as in a URL, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
