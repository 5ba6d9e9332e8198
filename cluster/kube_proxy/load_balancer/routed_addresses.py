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
from cluster.kube_proxy.announced_address import VirtualAddress, VirtualAddressError, held_on, put, remove, remove_all
from cluster.kube_proxy.load_balancer.addresses import LoadBalancerAddresses
from cluster.kube_proxy.load_balancer.ownership import eligible_nodes
from cluster.net.families import family_of
from cluster.process.host_items import HostItem
from cluster.process.netlink import network_changes

log = logging.getLogger(__name__)

DEVICE = "hanse-bgp"
POLL_INTERVAL = 0.2  # seconds between checks


class RoutedAddresses:
    def __init__(self, node_name: str, nodes: Informer, wanted: LoadBalancerAddresses) -> None:
        self._node, self._nodes, self._wanted = node_name, nodes, wanted
        self._desired: set[str] = set()
        self._has_cleaned_up = False

    async def run(self) -> None:
        """Run until cancelled. Addresses stay on the device, so that a restart does not withdraw routes."""
        await self._nodes.wait_synced()
        await self._wanted.wait_first()
        item = HostItem(f"the LoadBalancer IPs on {DEVICE}", self._reconcile, VirtualAddressError)
        with network_changes() as changed:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(item.keep(changed))
                while True:
                    if (desired := self._desired_addresses()) != self._desired:
                        self._desired = desired
                        item.touch()
                    await asyncio.sleep(POLL_INTERVAL)

    async def _reconcile(self) -> bool:
        desired = self._desired
        await asyncio.to_thread(_make_device)
        if not self._has_cleaned_up:  # remove addresses left from layer 2 mode
            await asyncio.to_thread(remove_all, [*self._wanted.by_address()], but_on=DEVICE)
            self._has_cleaned_up = True
        held = await asyncio.to_thread(held_on, DEVICE)
        await asyncio.to_thread(_change, held, desired)
        return held != desired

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
