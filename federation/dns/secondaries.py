"""Parses the command-line form of the zone's secondary name servers. Pure."""

from dataclasses import dataclass

from cluster.dns.names import encode_name
from cluster.dns.server_addresses import DNS_PORT, read_server


@dataclass(frozen=True, slots=True)
class Secondary:
    address: str
    port: int = DNS_PORT
    name: str = ""
    """Its name in the zone's NS records. If empty, it is not listed there."""

    def __str__(self) -> str:
        return f"[{self.address}]:{self.port}" if ":" in self.address else f"{self.address}:{self.port}"


def read_secondary(text: str) -> Secondary:
    """
    Parse `192.0.2.1`, `192.0.2.1:53`, `2001:db8::1` or `[2001:db8::1]:53`, optionally prefixed by `ns2.example.com=`.

    Raises ValueError.
    """
    name, separator, rest = text.rpartition("=")
    try:
        address, number = read_server(rest)
    except ValueError:
        raise ValueError(
            f"{text!r} is not [NAME=]ADDRESS[:PORT], e.g. 192.0.2.1 or ns2.example.com=[2001:db8::1]:53"
        ) from None
    if separator:
        if not name:
            raise ValueError(f"{text!r} has no name in front of the equals sign")
        encode_name(name)
    return Secondary(address, number, name.rstrip(".").lower())
