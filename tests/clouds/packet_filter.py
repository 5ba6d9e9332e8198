"""Enforce the instances' firewalls with nftables, outside the machines, where a cloud enforces them."""

import ipaddress
import pathlib
import subprocess
from collections.abc import Collection, Iterator

from provisioner.machines.local_network import BRIDGE_PREFIX
from tests.clouds.model import Instance

CHECKED = 0x48000000
"""The packet mark of the proxies, which apply the firewalls themselves, to the source that they stand in for."""
_BRIDGE_FILTER = pathlib.Path("/proc/sys/net/bridge/bridge-nf-call-iptables")


class PacketFilter:
    """
    The table of one cloud network.

    The network is unroutable until its bridge exists, so that an early connection cannot reach a third party. The
    metadata service of the machine that runs the tests is blocked too.
    """

    def __init__(self, network: str) -> None:
        self._network = network
        self._table = f"inet hanse_test_{ipaddress.ip_network(network).network_address}".replace(".", "_")

    def enforce(self, instances: Collection[Instance]) -> None:
        is_filtered = _BRIDGE_FILTER.exists() and _BRIDGE_FILTER.read_text().strip() == "1"
        assert is_filtered, "traffic between machines is not filtered; run `modprobe br_netfilter`"
        allowed = "\n".join(rule for instance in instances for rule in _accepting(instance, instances))
        rules = f"""
            add table {self._table}
            delete table {self._table}
            table {self._table} {{
                chain firewalls {{
                    ct state established,related accept
                    {allowed}
                    counter drop
                }}
                chain out {{
                    type filter hook output priority 0
                    oifname "lo" accept
                    ip daddr {self._network} oifname != "{BRIDGE_PREFIX}*" reject with icmp type host-unreachable
                    ip daddr {self._network} meta mark != {CHECKED} jump firewalls
                }}
                chain through {{
                    type filter hook forward priority 0
                    iifname "{BRIDGE_PREFIX}*" ip daddr 169.254.0.0/16 reject
                    ip daddr {self._network} jump firewalls
                }}
            }}
        """
        subprocess.run(["nft", "-f", "-"], input=rules.encode(), check=True)

    def remove(self) -> None:
        subprocess.run(["nft", f"delete table {self._table}"], check=True)


def _accepting(instance: Instance, peers: Collection[Instance]) -> Iterator[str]:
    for rule in instance.firewall:
        first, last = rule.ports
        ports = f"{rule.protocol} dport >= {first} {rule.protocol} dport <= {last}"
        traffic = {"": "", "icmp": f"icmp type {first} icmp code {last}"}.get(rule.protocol, ports)
        for source in (*rule.networks, *(peer.address for peer in peers if peer.groups & rule.groups)):
            yield f"ip daddr {instance.address} ip saddr {source} {traffic} accept"
