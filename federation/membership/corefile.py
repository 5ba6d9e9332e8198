"""
Edits CoreDNS configuration: a server block for the federation's zone, in the Corefile or an imported file. Pure.

CoreDNS does not start with two blocks for one zone, so an existing unmanaged block for the zone is an error.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass

CACHE = 5  # seconds that CoreDNS caches responses
_SERVER = ".server"
_IMPORT = re.compile(r"^import\s+\S*custom\S*\.server\s*$", re.MULTILINE)
"""A top-level import of server blocks. An import inside a block would import plugins."""


class MemberDnsError(Exception):
    """The member's DNS was not changed. The message gives the reason and the next step."""


@dataclass(frozen=True, slots=True)
class MemberDnsSettings:
    """The federation's DNS settings for a member."""

    federation: str
    zone: str
    servers: tuple[tuple[str, int], ...]
    """(address, port) of the zone's name servers. If empty, the zone is resolved through normal recursion."""

    def __post_init__(self) -> None:
        if any(":" in address for address, _ in self.servers):
            raise MemberDnsError("member DNS supports only IPv4 name servers")

    @property
    def texts(self) -> list[str]:
        return [address if port == 53 else f"{address}:{port}" for address, port in self.servers]


def imports_servers(corefile: str) -> bool:
    """Return whether the Corefile imports server blocks from the coredns-custom ConfigMap, as on AKS and k3s."""
    return _IMPORT.search(corefile) is not None


def with_server(data: Mapping[str, str], corefile: str, names: MemberDnsSettings) -> dict[str, str]:
    """
    Return the data of coredns-custom with the federation's key added.

    `corefile` is the importing Corefile, which is checked for a duplicate block.
    """
    rest = {key: text for key, text in data.items() if key != server_key(names.federation)}
    if not names.servers:
        return rest
    others = [text for key, text in rest.items() if key.endswith(_SERVER)]
    with_block("\n".join([corefile, *others]), names)
    return {**rest, server_key(names.federation): "\n".join(block(names)) + "\n"}


def server_key(federation: str) -> str:
    return f"federation-{federation}{_SERVER}"


def with_block(corefile: str, names: MemberDnsSettings) -> str:
    """Return the Corefile with exactly one federation server block at its end. Raises MemberDnsError."""
    if not names.servers:
        return without_block(corefile, names.federation)
    rest = without_block(corefile, names.federation)
    for line in rest.splitlines():
        served = line.partition("#")[0].split("{")[0].replace(",", " ").split() if "{" in line else []
        if any(_zone_of(word) == names.zone for word in served) and not line.startswith((" ", "\t")):
            raise MemberDnsError(f"the Corefile already serves {names.zone}: remove that block first")
    return rest.rstrip("\n") + "\n" + "\n".join(block(names)) + "\n"


def without_block(corefile: str, federation: str) -> str:
    """Return the Corefile without the federation's server block."""
    begin, end = _block_markers(federation)
    lines = corefile.splitlines()
    if begin not in lines or end not in lines[lines.index(begin) :]:
        return corefile
    first = lines.index(begin)
    last = lines.index(end, first)
    return "\n".join([*lines[:first], *lines[last + 1 :]]) + "\n"


def block(names: MemberDnsSettings) -> list[str]:
    begin, end = _block_markers(names.federation)
    servers = " ".join(names.texts)
    return [begin, f"{names.zone}:53 {{", "    errors", f"    cache {CACHE}", f"    forward . {servers}", "}", end]


def _block_markers(federation: str) -> tuple[str, str]:
    return f"# federation {federation}: begin", f"# federation {federation}: end"


def _zone_of(word: str) -> str:
    """`dns://example.com.:53` -> example.com"""
    return word.rpartition("://")[2].partition(":")[0].rstrip(".").lower()
