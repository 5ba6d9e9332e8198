"""Watches, writes and deletes the objects of one member's Service gateway."""

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Mapping

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Key, Object
from cluster.net.destinations import may_contact
from federation.dns.addresses import MAX_NODES, facts_of
from federation.multicluster.gateway.manifest import DEPLOYMENTS, KINDS, key_in
from federation.multicluster.gateway.settings import KEY, NAME, Link, Peer, peers_of
from federation.multicluster.member import MulticlusterMember, on_any_change
from federation.multicluster.merge import Condition, tcp_ports
from federation.multicluster.writing import delete, put

log = logging.getLogger(__name__)

READY = "ServiceGatewayReady"
"""The Cluster's condition. It exists for as long as the member may have objects of a gateway."""
MAX_HOSTS = 2 * MAX_NODES
"""The member reports them, and they are in the Secret of every other gateway."""


class Installation:
    """`changed` is called when any of the objects changes, and `configured` when the peers do."""

    def __init__(self, member: MulticlusterMember, changed: Callable[[], None], configured: Callable[[], None]) -> None:
        self.member = member
        self.peers: dict[str, Peer] = {}
        self.links: dict[tuple[str, Key], list[Link]] = {}
        """The links of `peers`, by exporting cluster and Service."""
        self.links_by_namespace: Counter[str] = Counter()
        self._changed, self._configured = changed, configured
        self._informers = {
            kind: Informer(
                member.client, kind, namespace=key_in(kind).namespace, field_selector=f"metadata.name={NAME}"
            )
            for kind in KINDS
        }
        on_any_change(self._informers[resources.SECRETS], lambda _: self._read_peers())
        for informer in self._informers.values():
            on_any_change(informer, lambda _: changed())

    async def run(self) -> None:
        """Run until cancelled."""
        self.member.watch_nodes()
        async with asyncio.TaskGroup() as tasks:
            for informer in self._informers.values():
                tasks.create_task(informer.run())
            for informer in self._informers.values():
                await informer.wait_synced()
            self._read_peers()
            self._changed()

    def _read_peers(self) -> None:
        try:
            self.peers = peers_of(self.get(resources.SECRETS))
        except ValueError as error:
            log.warning("cluster %s: %s; it will be replaced", self.member.name, error)
        self.links, self.links_by_namespace = {}, Counter()
        for name, peer in self.peers.items():
            for link in peer.links:
                self.links.setdefault((name, link.service), []).append(link)
                self.links_by_namespace[link.namespace] += 1
        self._configured()

    @property
    def is_listed(self) -> bool:
        return all(informer.has_synced for informer in self._informers.values())

    @property
    def is_complete(self) -> bool:
        """Whether the gateway's objects and the member's exports and Nodes are known."""
        return self.is_listed and self.member.is_complete and self.member.pod_network is not None

    def get(self, resource: Resource) -> Object | None:
        return self._informers[resource].get(key_in(resource))

    def hosts(self, spec: Object) -> tuple[str, ...]:
        """Return the addresses that other gateways connect to."""
        service = self.get(resources.SERVICES)
        if spec.get("addresses") or service is None:
            return tuple(spec.get("addresses") or ())
        facts = facts_of(service, (), self.member.nodes())
        hostnames = [name for name in facts.hostnames if not dns_subdomain(name)]
        return (*filter(may_contact, facts.addresses), *hostnames)[:MAX_HOSTS]

    def port(self, spec: Object) -> int:
        """Return the port that is open, which differs from the wanted one if the member rejects that."""
        service = self.get(resources.SERVICES)
        return int(next(iter(tcp_ports(service)), spec)["port"])

    def readiness(self, spec: Object) -> Condition:
        ready = ((self.get(DEPLOYMENTS) or {}).get("status") or {}).get("readyReplicas") or 0
        if not ready:
            message = f"Deployment {KEY} has no ready Pod; it needs the agent image of a release that has the gateway"
            return Condition(READY, "False", "NoReadyPods", message)
        pods = f"{ready}/{spec['replicas']} Pods are ready"
        if hosts := self.hosts(spec):
            return Condition(READY, "True", "Listening", f"{pods}, on port {spec['port']} of {', '.join(hosts)}")
        if spec["serviceType"] == "ClusterIP":
            return Condition(READY, "True", "ImportOnly", f"{pods}, and other members cannot connect to them")
        return Condition(READY, "False", "NoAddress", f"Service {KEY} has no external address")

    async def apply(self, objects: Mapping[Resource, Object]) -> None:
        """Raises ApiError."""
        for resource, obj in objects.items():
            await put(self.member, resource, obj, self.get(resource))


async def uninstall(member: MulticlusterMember) -> None:
    """Raises ApiError."""
    for resource in reversed(KINDS):
        await delete(member, resource, key_in(resource))
