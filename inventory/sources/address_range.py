"""The addresses of a cluster on a hypervisor, whose network has no subnets and may have other users. Pure."""

from ipaddress import IPv4Address
from typing import NamedTuple


class AddressRange(NamedTuple):
    """The first address is the API's virtual IP. Hosts follow it, and pool members count down from the last."""

    first: IPv4Address
    last: IPv4Address

    @classmethod
    def parse(cls, text: str) -> "AddressRange":
        """Parse FIRST-LAST. Raises ValueError."""
        first, _, last = text.partition("-")
        return cls(IPv4Address(first), IPv4Address(last))

    def __str__(self) -> str:
        return f"{self.first}-{self.last}"

    @property
    def pool_slots(self) -> int:
        return (int(self.last) - int(self.first)) // 2

    @property
    def host_slots(self) -> int:
        return int(self.last) - int(self.first) - self.pool_slots

    def host(self, index: int) -> str:
        """Return a host's address. A negative index counts from the end."""
        return str((self.last if index < 0 else self.first) + 1 + index)
