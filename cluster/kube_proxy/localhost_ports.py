"""
Let connections to 127.0.0.1 reach the Pods that have host ports. Blocking.

The kernel sends a packet with a loopback source only through an interface that has `route_localnet`. That setting also
lets the other end reach the node's loopback services, so a rule drops such packets on each of these interfaces. The
rule has its own table, which outlasts a rollback to a release that replaces the Service table and knows nothing of it.
"""

import contextlib
from collections.abc import Iterable
from pathlib import Path

from cluster.kube_proxy.nftables import Nftables, elements_in, remove_table
from cluster.kube_proxy.pod_network.links import interface_to

TABLE = "hanse-localhost"
_SETTINGS = Path("/proc/sys/net/ipv4/conf")


def route_localhost_to(nftables: Nftables, pod_addresses: Iterable[str]) -> None:
    """Open the way to exactly these Pods. Raises NftablesError or OSError."""
    wanted = set(map(interface_to, pod_addresses)) - {"", "lo"}
    before = {name.strip('"') for name in elements_in(nftables, TABLE, "interfaces")}
    for interface in before - wanted:
        _set_route_localnet(interface, False)
    if wanted:
        nftables.run(_guard(wanted))
    elif before:
        remove_table(nftables, TABLE)
    for interface in wanted:
        _set_route_localnet(interface, True)


def _guard(interfaces: Iterable[str]) -> str:
    """Replies from a Pod pass, because this chain runs before NAT restores their loopback addresses."""
    names = ", ".join(f'"{name}"' for name in sorted(interfaces))
    return f"""\
add table ip {TABLE}
delete table ip {TABLE}
table ip {TABLE} {{
  set interfaces {{ type ifname; elements = {{ {names} }} }}
  chain prerouting {{
    type filter hook prerouting priority -300; policy accept;
    ip daddr 127.0.0.0/8 iifname @interfaces drop
    ip saddr 127.0.0.0/8 iifname @interfaces drop
  }}
}}
"""


def _set_route_localnet(interface: str, is_on: bool) -> None:
    with contextlib.suppress(FileNotFoundError):  # the interface was deleted with its Pod
        (_SETTINGS / interface / "route_localnet").write_text(f"{is_on:d}\n")
