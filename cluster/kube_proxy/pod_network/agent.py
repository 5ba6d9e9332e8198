"""Keep this node's pod network in sync with the Node objects. Runs inside kube-proxy."""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from functools import reduce
from operator import or_
from pathlib import Path

from cluster.client.metrics import Gauge
from cluster.kube_proxy.pod_network import links
from cluster.kube_proxy.pod_network.cni_configuration import configuration, write_configuration
from cluster.kube_proxy.pod_network.plan import (
    Mode,
    Observed,
    Peer,
    desired,
    peers_of,
    plan_changes,
    pod_cidr,
    service_route,
)
from cluster.machinery.objects import Object
from cluster.net.families import IPV6, Family, family_of

log = logging.getLogger(__name__)

PERIOD = 30.0  # seconds between checks of the host's actual state
RETRY = 2.0  # seconds
DEBOUNCE = 0.02  # seconds

PEERS = Gauge("hanse_pod_network_peers", "Other nodes whose pods this one reaches.")


class PodNetworkAgent:
    """
    Args:
        node_addresses: this node's IPs, starting with the tunnel endpoint.
        networks: the pod CIDR and Service CIDR of each IP family.
        nodes: returns the Nodes in the informer cache.
    """

    def __init__(
        self,
        *,
        mode: Mode,
        node_name: str,
        node_addresses: Sequence[str],
        networks: Mapping[Family, tuple[str, str]],
        cni_directory: Path,
        nodes: Callable[[], list[Object]],
    ) -> None:
        self._mode = mode
        self._name = node_name
        self._addresses = node_addresses
        self._networks = networks
        self._cni_directory = cni_directory
        self._nodes = nodes
        self._wake = asyncio.Event()
        self._cni_ready = False
        self.ready = asyncio.Event()
        """Set once the CNI configuration is in place."""

    def touch(self) -> None:
        self._wake.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            self._wake.clear()
            timeout = PERIOD
            try:
                await asyncio.to_thread(self.reconcile)
                if self._cni_ready:
                    self.ready.set()
            except (links.PodNetworkError, OSError) as error:
                log.error("cannot configure the pod network, retrying in %.0f s: %s", RETRY, error)
                timeout = RETRY
            try:
                async with asyncio.timeout(timeout):
                    await self._wake.wait()
                await asyncio.sleep(DEBOUNCE)
            except TimeoutError:
                continue

    def reconcile(self) -> bool:
        """Reconcile once and return whether anything changed. Raises PodNetworkError or OSError."""
        nodes = self._nodes()
        own = next((node for node in nodes if node["metadata"]["name"] == self._name), None)
        cidrs = [pod_cidr(own, family) if own is not None else "" for family in self._networks]
        if not all(cidrs):
            log.info("node %s has no pod CIDR yet", self._name)
            return False
        for family in self._networks:
            links.check_forwarding(family)
        if self._mode is Mode.VXLAN:
            mtu = links.ensure_device(self._addresses[0], cidrs)
        else:
            mtu = links.parent_of(self._addresses[0])[1]
            links.remove_device()
        peers = {
            family: peers_of(nodes, self._name, family, self._transport_family(family)) for family in self._networks
        }
        count = max(map(len, peers.values()))
        PEERS.set(count)
        wanted = reduce(or_, (self._desired_state(family, peers[family]) for family in self._networks))
        observed = reduce(or_, (links.observe(self._mode, family) for family in self._networks))
        changes = plan_changes(self._mode, wanted, observed)
        links.apply(changes)
        if changes:
            log.info("pod network: %s changes, %s peers, mode %s", len(changes.bridge + changes.ip), count, self._mode)
        written = write_configuration(self._cni_directory, configuration(cidrs, mtu))
        if written:
            log.info("pods on this node get IPs from %s", " and ".join(cidrs))
        self._cni_ready = True
        return bool(changes) or written

    def _transport_family(self, family: Family) -> Family:
        """Return the IP family of the node addresses that carry pod traffic of `family`."""
        return family_of(self._addresses[0]) if self._mode is Mode.VXLAN else family

    def _desired_state(self, family: Family, peers: Sequence[Peer]) -> Observed:
        pods, services = self._networks[family]
        wanted = desired(self._mode, peers, pods)
        if family is IPV6:
            wanted |= service_route(services, links.parent_of(family.first_of(self._addresses))[0])
        return wanted
