"""
Installs and configures the Service gateway in each member whose Cluster has `spec.serviceGateway`.

`start` sets that field when an export needs it. A member whose state is unknown stays configured in the other
gateways. Only leaving, or disabling its gateway, removes it.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from cluster.api import resources
from cluster.api.printers.formats import condition
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict
from cluster.pki.authority import PkiError
from federation.api.resources import CLUSTERS
from federation.membership.health import LEAVING
from federation.multicluster.gateway.certificates import AUTHORITY, ensure_authority, identity_of, renewed
from federation.multicluster.gateway.installation import READY, Installation, uninstall
from federation.multicluster.gateway.manifest import gateway_objects
from federation.multicluster.gateway.settings import Peer, credentials_of
from federation.multicluster.gateway.topology import Topology, gateway_full, has_gateway, links_to, why_no_gateway
from federation.multicluster.imported import Carried
from federation.multicluster.kinds import ALLOW, CLUSTER_LABEL, THROUGH_GATEWAY
from federation.multicluster.member import MulticlusterMember, on_any_change, phase_of
from federation.multicluster.merge import Condition, Export, is_tcp
from federation.multicluster.pod_networks import PodNetworks

log = logging.getLogger(__name__)

BATCH_SECONDS = 0.2
RETRY_SECONDS = 5.0
WRITE_SECONDS = 30.0
RENEWAL_CHECK_SECONDS = 3600.0


class GatewayController:
    """
    Call `run` in a task, and `follow` whenever the members change.

    Args:
        clusters, secrets, namespaces: federation informers, run by the caller.
        pods: returns the members' Pod networks.
        resync: called with a namespace whose imports may have changed, or with "" for all namespaces.
    """

    def __init__(
        self,
        federation: ApiClient,
        clusters: Informer,
        secrets: Informer,
        namespaces: Informer,
        pods: Callable[[], PodNetworks],
        resync: Callable[[str], None],
    ) -> None:
        self._federation, self._clusters, self._secrets = federation, clusters, secrets
        self._pods, self._resync = pods, resync
        self._namespaces = namespaces
        self._present: dict[str, Object] = {}
        self._enabled: dict[str, Object] = {}
        self._without: object = None
        self._writable: dict[str, MulticlusterMember] = {}
        self._installations: dict[str, Installation] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._inputs: object = None
        self._is_used = asyncio.Event()
        self._controller = Controller("service-gateways", self._reconcile, workers=4)
        on_any_change(secrets, lambda secret: self.enqueue_all() if key_of(secret) == AUTHORITY else None)

    async def run(self) -> None:
        """Run until cancelled."""
        await self._is_used.wait()
        await self._controller.run()

    def follow(
        self, members: Mapping[str, MulticlusterMember], writable: Collection[str], tasks: asyncio.TaskGroup
    ) -> None:
        clusters = {cluster["metadata"]["name"]: cluster for cluster in self._clusters.list()}
        self._writable = {name: members[name] for name in writable}
        self._present = {name: cluster for name, cluster in clusters.items() if phase_of(cluster) != LEAVING}
        self._enabled = {name: cluster for name, cluster in self._present.items() if has_gateway(cluster)}
        without = {name: why for name, cluster in self._present.items() if (why := why_no_gateway(cluster))}
        if without != self._without:
            self._without = without
            self._resync("")
        for name, installation in list(self._installations.items()):
            if name not in self._enabled or members.get(name) is not installation.member:
                del self._installations[name]
                self._tasks.pop(name).cancel()
        for name in (self._enabled.keys() & members.keys()) - self._installations.keys():
            self._installations[name] = Installation(members[name], self.enqueue_all, lambda: self._resync(""))
            self._tasks[name] = tasks.create_task(self._installations[name].run(), name=f"gateway of {name}")
        inputs = {
            name: (
                identity_of(cluster),
                cluster["metadata"].get("labels"),
                cluster["spec"],
                _reported(cluster),
                name in writable,
            )
            for name, cluster in clusters.items()
            if name in self._enabled or _reported(cluster)
        }
        if inputs != self._inputs:
            self._inputs = inputs
            self._resync("")
            for name in inputs:
                self._is_used.set()
                self._controller.queue.add(Key("", name))

    async def start(self, name: str) -> float | None:
        """Give a member a gateway with the default settings. Return the seconds until a retry, or None."""
        cluster = self._present.get(name)
        if cluster is None or name not in self._writable or has_gateway(cluster) or why_no_gateway(cluster):
            return None
        # The version keeps this from undoing a `federate service-gateway --disable` that has just run.
        patch = {
            "metadata": {"resourceVersion": cluster["metadata"]["resourceVersion"]},
            "spec": {"serviceGateway": {}},
        }
        try:
            async with asyncio.timeout(WRITE_SECONDS):
                await self._federation.patch(CLUSTERS, name, patch)
        except Conflict:
            return BATCH_SECONDS
        except (ApiError, TimeoutError) as error:
            log.warning("cluster %s: cannot start the gateway: %s", name, str(error) or "timed out")
            return RETRY_SECONDS
        log.info("cluster %s: starting a Service gateway, because an exported Service needs it", name)
        return None

    def enqueue_all(self) -> None:
        for name in self._enabled:
            self._controller.queue.add_after(Key("", name), BATCH_SECONDS)

    def topology(self) -> Topology:
        return Topology(self._present, self._pods(), self._namespaces.get)

    def is_known(self, name: str) -> bool:
        """Return whether `carried` is reliable for this importer. A resync follows when it is."""
        installation = self._installations.get(name)
        return name not in self._enabled or bool(installation and installation.is_listed)

    def carried(self, export: Export, importer: MulticlusterMember, topology: Topology) -> Carried | None:
        """Return how the importer's gateway carries an export, or None if it does not."""
        installation, key = self._installations.get(importer.name), key_of(export.export)
        if installation is None or not topology.carries(export, importer.name):
            return None
        is_connected = has_earlier_path = False
        for endpoint_slice in importer.slices.by_index("import", str(key)):
            labels = endpoint_slice["metadata"]["labels"]
            if labels.get(CLUSTER_LABEL) != export.cluster or not endpoint_slice.get("endpoints"):
                continue
            if THROUGH_GATEWAY in labels:
                is_connected = True
            elif any(map(is_tcp, endpoint_slice.get("ports") or ())):
                has_earlier_path = True
        service = installation.get(resources.SERVICES)
        families = (service["spec"].get("ipFamilies") if service else None) or ["IPv4"]
        ports = {link.port: link.listen for link in installation.links.get((export.cluster, key), ())}
        full = gateway_full(installation.links_by_namespace.total(), installation.links_by_namespace[key.namespace])
        is_switching = not is_connected and (has_earlier_path or topology.choice(export) == ALLOW)
        return Carried(ports, families[0], is_connected, is_switching=is_switching, full=full)

    async def _reconcile(self, key: Key) -> Requeue | None:
        cluster, member = self._clusters.get(key), self._writable.get(key.name)
        if cluster is None or member is None or phase_of(cluster) == LEAVING:
            return None
        try:
            async with asyncio.timeout(WRITE_SECONDS):
                state = await self._sync(cluster, member)
        except (AlreadyExists, Conflict):  # another worker stored the CA first
            return Requeue(BATCH_SECONDS)
        except (ApiError, TimeoutError, PkiError) as error:
            message = f"cannot update the gateway: {str(error) or 'timed out'}"
            log.warning("cluster %s: %s", key.name, message)
            await self._report(cluster, Condition(READY, "False", "UpdateFailed", message))
            return Requeue(RETRY_SECONDS)
        if state or "serviceGateway" not in cluster["spec"]:
            await self._report(cluster, state)
        return Requeue(RENEWAL_CHECK_SECONDS) if state else None

    async def _sync(self, cluster: Object, member: MulticlusterMember) -> Condition | None:
        """Return the gateway's state, or None if it is disabled or not known yet."""
        spec, installation = cluster["spec"].get("serviceGateway"), self._installations.get(member.name)
        if not _reported(cluster):
            return None if spec is None else Condition(READY, "False", "Installing", "the gateway is being installed")
        if spec is None:
            await uninstall(member)
            return None
        if installation is None or not installation.is_complete:
            return None
        peers, now = self._peers(installation), utc_now()
        authority = await ensure_authority(self._federation, self._secrets.get(AUTHORITY), now)
        credentials = renewed(credentials_of(installation.get(resources.SECRETS)), authority, identity_of(cluster), now)
        await installation.apply(gateway_objects(spec, credentials, peers, member.export_resource.version))
        return installation.readiness(spec)

    def _peers(self, own: Installation) -> dict[str, Peer]:
        topology, member, peers = self.topology(), own.member, {}
        taken = {link.listen: link.namespace for peer in own.peers.values() for link in peer.links}
        for name in sorted(self._enabled.keys() - {member.name}):
            cluster, other, peer = self._enabled[name], self._installations.get(name), own.peers.get(name)
            if peer is None or peer.identity != identity_of(cluster):
                peer = Peer(identity_of(cluster))
            if other is not None and other.is_complete:
                peer = _updated(peer, member, other, topology, taken)
            peers[name] = replace(
                peer,
                namespaces=tuple(entry for entry in peer.namespaces if topology.allows(entry, name, member.name)),
                links=tuple(link for link in peer.links if topology.allows(link.namespace, name, member.name)),
            )
        return peers

    async def _report(self, cluster: Object, state: Condition | None) -> None:
        before = _reported(cluster)
        wanted = state.as_status(before, utc_now()) if state else None
        if wanted == before:
            return
        others = [entry for entry in cluster["status"].get("conditions") or () if entry["type"] != READY]
        patch = {
            "metadata": {"resourceVersion": cluster["metadata"]["resourceVersion"]},
            "status": {"conditions": [*others, wanted] if wanted else others},
        }
        await self._federation.patch(CLUSTERS, cluster["metadata"]["name"], patch, subresource="status")


def _reported(cluster: Object) -> Object | None:
    return condition(cluster.get("status") or {}, READY)


def _offered(exporter: MulticlusterMember, importer: MulticlusterMember, topology: Topology) -> list[Export]:
    return [
        export
        for export in exporter.exports()
        if importer.has_namespace(key_of(export.export).namespace) and topology.carries(export, importer.name)
    ]


def _updated(
    before: Peer, member: MulticlusterMember, other: Installation, topology: Topology, taken: dict[int, str]
) -> Peer:
    """Return the entry for the gateway `other` in the settings of `member`."""
    name = other.member.name
    spec = topology.clusters[name]["spec"]["serviceGateway"]
    # A port stays open for as long as an EndpointSlice sends clients to it.
    links = {link.listen: link for link in before.links if member.slices.get(link.endpoint_slice(name))}
    links |= {link.listen: link for link in links_to(_offered(other.member, member, topology), before.links, taken)}
    namespaces = {key_of(export.export).namespace for export in _offered(member, other.member, topology)}
    ordered = tuple(links[port] for port in sorted(links))
    return Peer(before.identity, other.hosts(spec), other.port(spec), tuple(sorted(namespaces)), ordered)
