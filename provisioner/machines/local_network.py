"""
The network of local machines: a bridge with its own subnet, and NAT through the operator's machine.

It owns one bridge, one nftables table and the IP forwarding sysctl.
"""

import ipaddress
import json
from pathlib import Path

from provisioner.journal import Journal, JournalEntry
from provisioner.machines.programs import run_program
from provisioner.machines.subnets import require_unused

_FORWARDING = Path("/proc/sys/net/ipv4/ip_forward")
BRIDGE_PREFIX = "hanse-"


class LocalNetwork:
    """The bridge and nftables table of one cluster."""

    def __init__(self, bridge: str, table: str, subnet: str, ipv6_subnet: str = "") -> None:
        self.bridge = bridge
        self._table = table
        self._subnet = ipaddress.ip_network(subnet)
        self._ipv6_subnet = ipaddress.ip_network(ipv6_subnet) if ipv6_subnet else None

    @property
    def gateway(self) -> str:
        return str(self._subnet[1])

    def exists(self) -> bool:
        return Path("/sys/class/net", self.bridge).exists()

    def journal_entries(self) -> list[JournalEntry]:
        """Return what `ensure` records for the bridge and the table."""
        return [JournalEntry("bridge", self.bridge), JournalEntry("nft_table", self._table)]

    def ensure(self, journal: Journal) -> None:
        """Create or complete the network. Raises ProvisionError if its subnet is already in use."""
        if not self.exists():
            require_unused(self._subnet)
        journal.record_creation("bridge", self.bridge)
        if not self.exists():
            run_program(["ip", "link", "add", "name", self.bridge, "type", "bridge", "forward_delay", "0"])
        run_program(["ip", "addr", "replace", f"{self.gateway}/{self._subnet.prefixlen}", "dev", self.bridge])
        if self._ipv6_subnet:
            # Only for reaching the machines. Outbound IPv6 would need a router address and IPv6 upstream.
            run_program(["ip", "addr", "replace", f"{self._ipv6_subnet[1]}/64", "dev", self.bridge, "nodad"])
        run_program(["ip", "link", "set", self.bridge, "up"])
        if _FORWARDING.read_text().strip() != "1":
            journal.record_creation("sysctl", str(_FORWARDING), before=_FORWARDING.read_text().strip())
            _FORWARDING.write_text("1")
        journal.record_creation("nft_table", self._table)
        # Adding the table before deleting it lets one transaction replace it, whether or not it existed.
        run_program(["nft", "-f", "-"], stdin=self._ruleset())

    def _ruleset(self) -> str:
        return f"""
            add table ip {self._table}
            delete table ip {self._table}
            table ip {self._table} {{
                chain out {{
                    type nat hook postrouting priority srcnat;
                    ip saddr {self._subnet} oifname != "{self.bridge}" oifname != "lo" masquerade
                }}
            }}
        """


def remove_link(name: str) -> None:
    if Path("/sys/class/net", name).exists():
        run_program(["ip", "link", "delete", name])


def remove_table(name: str) -> None:
    tables = json.loads(run_program(["nft", "-j", "list", "tables", "ip"]).stdout)
    if any(entry.get("table", {}).get("name") == name for entry in tables["nftables"]):
        run_program(["nft", "delete", "table", "ip", name])


def restore_sysctl(path: str, before: str) -> None:
    """Restore the previous value, unless a bridge remains, whose owner may now depend on forwarding."""
    if not any((link / "bridge").exists() for link in Path("/sys/class/net").iterdir()):
        Path(path).write_text(before)
