"""
Let connections to 127.0.0.1 reach the Pods that have host ports.

The kernel sends a packet with a loopback source only through an interface that has `route_localnet`. That setting also
lets the other end reach the node's loopback services, so a rule drops such packets on each of these interfaces. The
rule has its own table, which outlasts a rollback to a release that replaces the Service table and knows nothing of it.
"""

import asyncio
import contextlib
from collections.abc import Iterable
from pathlib import Path

from cluster.kube_proxy.nftables import Nftables, NftablesError, elements_in, remove_table
from cluster.kube_proxy.pod_network.links import interface_to
from cluster.process.host_items import HostItem
from cluster.process.netlink import network_changes

TABLE = "hanse-localhost"
_SETTINGS = Path("/proc/sys/net/ipv4/conf")


class LocalhostPorts:
    """Keeps the rule and the settings in place."""

    def __init__(self, nftables: Nftables) -> None:
        self._nftables = nftables
        self._pod_addresses: list[str] | None = None
        """None until the Pods are known."""
        self._interfaces: set[str] = set()
        self.item = HostItem("the host ports at 127.0.0.1", self._reconcile, NftablesError)

    def route_to(self, pod_addresses: Iterable[str]) -> None:
        self._pod_addresses = list(pod_addresses)
        self.item.touch()

    async def run(self) -> None:
        """Run until cancelled. A Pod's interface is found by its route, which may be missing for a moment."""
        with network_changes(routes=True) as changed:
            await self.item.keep(lambda: (changed() and bool(self._pod_addresses)) or self._was_reset())

    def _was_reset(self) -> bool:
        for interface in self._interfaces:
            with contextlib.suppress(OSError):  # the interface was deleted with its Pod
                if (_SETTINGS / interface / "route_localnet").read_bytes() == b"0\n":
                    return True
        return False

    async def _reconcile(self) -> bool:
        was_reset = self._was_reset()
        if self._pod_addresses is not None:
            self._interfaces = await asyncio.to_thread(
                route_localhost_to, self._nftables, self._pod_addresses, self._interfaces
            )
        return was_reset


def route_localhost_to(nftables: Nftables, pod_addresses: Iterable[str], opened: Iterable[str] = ()) -> set[str]:
    """
    Open the way to exactly these Pods, and return their interfaces. Raises NftablesError or OSError.

    `opened` is the previous result. The table lists those interfaces too, unless another program has flushed it.
    """
    wanted = set(map(interface_to, pod_addresses)) - {"", "lo"}
    before = {name.strip('"') for name in elements_in(nftables, TABLE, "interfaces")}.union(opened)
    for interface in before - wanted:
        _set_route_localnet(interface, False)
    if wanted:
        nftables.run(_guard(wanted))
    elif before:
        remove_table(nftables, TABLE)
    for interface in wanted:
        _set_route_localnet(interface, True)
    return wanted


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
