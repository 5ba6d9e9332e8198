"""
BGP load balancer: every eligible node adds the LoadBalancer IPs to a dedicated device. Runs inside kube-proxy.

The node's BGP daemon advertises the device's addresses, so its configuration never changes. The routers spread
connections across the nodes.
"""

import asyncio
import logging
import subprocess
from collections.abc import Iterable
from ipaddress import ip_interface
from pathlib import Path

from cluster.client.informer import Informer
from cluster.clock import monotonic
from cluster.kube_proxy.announced_address import VirtualAddress, VirtualAddressError, held_on, put, remove, remove_all
from cluster.kube_proxy.load_balancer.addresses import LoadBalancerAddresses
from cluster.kube_proxy.load_balancer.ownership import eligible_nodes
from cluster.net.families import family_of

log = logging.getLogger(__name__)

DEVICE = "hanse-bgp"
POLL_INTERVAL = 0.2  # seconds between checks
REFRESH = 30.0  # seconds between reads of the device, to detect external changes
RETRY = 2.0


class RoutedAddresses:
    def __init__(self, node_name: str, nodes: Informer, wanted: LoadBalancerAddresses) -> None:
        self._node, self._nodes, self._wanted = node_name, nodes, wanted

    async def run(self) -> None:
        """Run until cancelled. Addresses stay on the device, so that a restart does not withdraw routes."""
        await self._nodes.wait_synced()
        await self._wanted.wait_first()
        held: set[str] = set()
        checked_at = 0.0
        while True:
            try:
                if not checked_at or monotonic() - checked_at > REFRESH:
                    await asyncio.to_thread(_make_device)
                    held = await asyncio.to_thread(held_on, DEVICE)
                    if not checked_at:  # remove addresses left from layer 2 mode
                        await asyncio.to_thread(remove_all, [*self._wanted.by_address()], but_on=DEVICE)
                    checked_at = monotonic()
                desired = self._desired_addresses()
                if desired != held:
                    await asyncio.to_thread(_change, held, desired)
                    held = desired
            except VirtualAddressError as error:
                log.error("%s", error)
                checked_at = 0.0
                await asyncio.sleep(RETRY)
            await asyncio.sleep(POLL_INTERVAL)

    def _desired_addresses(self) -> set[str]:
        eligible = eligible_nodes(self._nodes.list())
        # If no node is schedulable, all nodes keep serving.
        eligible = eligible or frozenset(node["metadata"]["name"] for node in self._nodes.list())
        return {
            address
            for address, keys in self._wanted.by_address().items()
            if self._node in self._wanted.candidates(keys, eligible)
        }


def delete_device() -> None:
    """Delete the device and its addresses. Raises VirtualAddressError."""
    if Path("/sys/class/net", DEVICE).exists():
        _link("delete", DEVICE)


def _make_device() -> None:
    if not Path("/sys/class/net", DEVICE).exists():
        # A bridge without ports: some kernels lack dummy devices, but all that run containers have bridges.
        _link("add", DEVICE, "type", "bridge")
    _link("set", DEVICE, "up")


def _link(*arguments: str) -> None:
    done = subprocess.run(["ip", "link", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        raise VirtualAddressError(
            f"`ip link {' '.join(arguments)}` failed: {done.stderr.strip()}. "
            "Creating the device for LoadBalancer IPs requires CAP_NET_ADMIN."
        )


def _change(held: Iterable[str], desired: Iterable[str]) -> None:
    for address in sorted(set(held) ^ set(desired)):
        existing = VirtualAddress(ip_interface(f"{address}/{family_of(address).bits}"), DEVICE)
        if address in set(desired):
            put(existing)
            log.info("advertising %s over BGP", address)
        else:
            remove(existing)
            log.info("withdrew %s from BGP", address)
