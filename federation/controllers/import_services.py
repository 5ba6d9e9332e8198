"""
Imports the Services that one member exports into the members that their namespace may use.

The endpoints of an unreachable member are removed. They are kept while a member's state is unknown or the federation is
isolated. Pull-mode members are reached through their tunnels. The logic is in federation.multicluster.
"""

import asyncio
import itertools
import logging
from collections.abc import Callable
from dataclasses import dataclass

from cluster.api.resources import NAMESPACES
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Key, Object, labels_of, name_of
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.health import READY, SUSPECT
from federation.membership.member_clients import Member, MemberClients, MemberError, secret_name
from federation.membership.ownership.mark import RESTORED, hold_of, sequence_of
from federation.multicluster.gateway.conditions import gateway_conditions
from federation.multicluster.gateway.controller import GatewayController
from federation.multicluster.gateway.topology import Topology
from federation.multicluster.imported import (
    has_only_tcp,
    imported,
    is_imported_directly,
    overlap_conditions,
    unreachable_conditions,
)
from federation.multicluster.kinds import NETWORK
from federation.multicluster.member import MulticlusterMember, on_any_change, phase_of
from federation.multicluster.merge import Condition, Export, Merged, merge
from federation.multicluster.pod_networks import PodNetworks
from federation.multicluster.writing import apply_import, clear
from federation.placement.tenancy.allowed_clusters import may_use

log = logging.getLogger(__name__)

USER_AGENT = "hanse-federation-imports"
WRITE_SECONDS = 5.0
"""Timeout for writes to one member. A slow member is retried later and does not delay the others."""
RETRY = 5.0  # seconds
INITIAL_SYNC_TIMEOUT = 10.0  # maximum seconds to wait at startup for members' exports
_NOT_ALLOWED = Condition(
    "Ready", "False", "ClusterNotAllowed", "the federation does not allow the namespace this cluster"
)


@dataclass(frozen=True, slots=True)
class _Watched:
    member: Member
    network: str
    view: MulticlusterMember
    task: "asyncio.Task[None]"


class ServiceImportController:
    """
    Reconciles ServiceImports in all members.

    Args:
        clusters, secrets: federation informers, run by the caller.
        federation: federation credentials, which also reach pull-mode members through their tunnels.
        isolated: returns whether the federation considers itself cut off from its members.
    """

    def __init__(
        self,
        clusters: Informer,
        secrets: Informer,
        federation: ClientConfig,
        *,
        isolated: Callable[[], bool] = lambda: False,
    ) -> None:
        self._clusters = clusters
        self._secrets = secrets
        self._federation = ApiClient(federation)
        self._isolated, self._was_isolated = isolated, False
        self._watched: dict[str, _Watched] = {}
        self._phases: dict[str, str] = {}
        self._labels: dict[str, object] = {}
        self._held: set[str] = set()
        """Members to which nothing may be written. Their exports still count."""
        self._pod_networks = PodNetworks({})
        self._wake = asyncio.Event()
        self._controller = Controller("imports", self.reconcile, workers=4)
        self._namespaces = Informer(self._federation, NAMESPACES, metadata_only=True)
        self._gateways = GatewayController(
            self._federation, clusters, secrets, self._namespaces, self._current_pod_networks, self._enqueue_all
        )
        on_any_change(self._namespaces, self._namespace_changed)
        for informer in (clusters, secrets):
            informer.add_handler(self._wake_up, lambda _, new: self._wake_up(new), self._wake_up)

    def _wake_up(self, _: Object) -> None:
        self._wake.set()

    def _namespace_changed(self, namespace: Object) -> None:
        self._enqueue_all("" if name_of(namespace) == SYSTEM_NAMESPACE else name_of(namespace))

    def _allows(self, key: Key, name: str) -> bool:
        """A namespace of the same name in another cluster may belong to someone else."""
        cluster = self._clusters.get(Key("", name))
        return cluster is not None and may_use(self._namespaces.get(Key("", key.namespace)), cluster)

    async def run(self) -> None:
        """Run until cancelled."""
        clients = MemberClients(USER_AGENT, self._federation.config)
        try:
            await self._clusters.wait_synced()
            await self._secrets.wait_synced()
            async with self._federation, asyncio.TaskGroup() as tasks:
                tasks.create_task(self._namespaces.run(), name="namespaces for imports")
                await self._namespaces.wait_synced()
                await self._sync_watches(clients, tasks)
                waits = [asyncio.create_task(watched.view.synced.wait()) for watched in self._watched.values()]
                if waits:
                    await asyncio.wait(waits, timeout=INITIAL_SYNC_TIMEOUT)
                tasks.create_task(self._controller.run(), name="imports")
                tasks.create_task(self._gateways.run(), name="service gateways")
                while True:
                    await self._wake.wait()
                    self._wake.clear()
                    await self._sync_watches(clients, tasks)
        finally:
            await clients.close()

    async def _sync_watches(self, clients: MemberClients, tasks: asyncio.TaskGroup) -> None:
        present = {cluster["metadata"]["name"]: cluster for cluster in self._clusters.list()}
        phases = {name: phase_of(cluster) for name, cluster in present.items()}
        for name in [name for name in self._watched if name not in present]:
            await self._stop(name)
        for name, cluster in present.items():
            if phases[name] in (READY, SUSPECT):
                await self._sync_watch(name, cluster, clients, tasks)
        await clients.close_unused(present)
        held = {name for name, cluster in present.items() if hold_of(cluster) or sequence_of(cluster) == RESTORED}
        labels: dict[str, object] = {name: labels_of(cluster) for name, cluster in present.items()}
        if (phases, labels, held, self._isolated()) != (self._phases, self._labels, self._held, self._was_isolated):
            self._phases, self._labels, self._held, self._was_isolated = phases, labels, held, self._isolated()
            self._enqueue_all()
        views = {name: watched.view for name, watched in self._watched.items()}
        self._gateways.follow(views, {view.name for view in self._writable()}, tasks)

    def _writable(self) -> list[MulticlusterMember]:
        return [
            watched.view for name, watched in self._watched.items() if self._is_healthy(name) and name not in self._held
        ]

    def _enqueue_all(self, namespace: str = "") -> None:
        """Enqueue every exported or imported Service, optionally in one namespace, and the gateways."""
        self._gateways.enqueue_all()
        for watched in self._watched.values():
            for key in watched.view.services():
                if namespace in ("", key.namespace):
                    self._controller.queue.add(key)

    async def _sync_watch(self, name: str, cluster: Object, clients: MemberClients, tasks: asyncio.TaskGroup) -> None:
        network = (cluster["metadata"].get("labels") or {}).get(NETWORK) or ""
        try:
            member = clients.member(cluster, self._secrets.get(Key(SYSTEM_NAMESPACE, secret_name(cluster))))
        except MemberError as error:
            log.debug("skipping exports and imports of cluster %s: %s", name, error)
            return
        held = self._watched.get(name)
        if held is not None and held.member is member and held.network == network and not held.task.done():
            return
        if held is not None:
            await self._stop(name)
        view = MulticlusterMember(
            name, network, member.client, self._controller.queue.add, self._enqueue_all, self._gateways.enqueue_all
        )
        task = tasks.create_task(self._watch(view), name=f"exports of {name}")
        self._watched[name] = _Watched(member, network, view, task)

    async def _watch(self, view: MulticlusterMember) -> None:
        """Run one member's view. Malformed data from a member must not affect other members."""
        try:
            await view.run()
        except Exception:
            log.exception("the export watch in cluster %s failed; restarting in %g s", view.name, RETRY)
            asyncio.get_running_loop().call_later(RETRY, self._wake.set)

    async def _stop(self, name: str) -> None:
        watched = self._watched.pop(name)
        watched.task.cancel()
        await asyncio.wait([watched.task])
        for key in watched.view.services():
            self._controller.queue.add(key)

    async def reconcile(self, key: Key) -> Requeue | None:
        if not key.name:
            return None
        exports, unknown = self._exports(key)
        merged = merge(exports)
        reachable = [view for view in self._writable() if self._gateways.is_known(view.name)]
        for watched in self._watched.values() if merged.spec is not None else ():
            watched.view.watch_nodes()
        topology = self._gateways.topology()
        importers = [view for view in reachable if view.has_namespace(key.namespace)]
        paths = {export.cluster: self._path_conditions(key, export, importers, topology) for export in merged.members}
        reported = [
            self._update_export_status(view, key, [*merged.conditions[view.name], *paths.get(view.name, ())])
            for view in reachable
            if view.name in merged.conditions
        ]
        reported += [
            self._update_export_status(view, key, [_NOT_ALLOWED])
            for view in reachable
            if not self._allows(key, view.name)
        ]
        work = [self._sync_import(view, key, merged, unknown, topology) for view in reachable if view.synced.is_set()]
        pairs = itertools.product(merged.members, importers)
        missing = {name for export, view in pairs for name in topology.missing_gateways(export, view.name)}
        done = await asyncio.gather(*reported, *work, *map(self._gateways.start, sorted(missing)))
        waits = [result for result in done if result is not None]
        return Requeue(min(waits)) if waits else None

    def _path_conditions(
        self, key: Key, export: Export, importers: list[MulticlusterMember], topology: Topology
    ) -> list[Condition]:
        carried = {view.name: self._gateways.carried(export, view, topology) for view in importers}
        direct = {
            view.name: view.network
            for view in importers
            if self._allows(key, view.name)
            if not (has_only_tcp(export) and (carried[view.name] or topology.missing_gateways(export, view.name)))
        }
        closed = {name: why for name in direct if (why := topology.why_only_gateways(export, name))}
        reachability = unreachable_conditions(closed) or overlap_conditions(export, direct, topology.pods)
        return [*reachability, *gateway_conditions(export, carried, topology)]

    def _current_pod_networks(self) -> PodNetworks:
        """Return the Pod networks that are known."""
        known = {name: network for name, watched in self._watched.items() if (network := watched.view.pod_network)}
        if known != self._pod_networks.by_cluster:
            self._pod_networks = PodNetworks(known)
        return self._pod_networks

    def _exports(self, key: Key) -> tuple[list[Export], set[str]]:
        """Return the exports of healthy members, and the members whose state is unknown and must not be assumed."""
        exports, unknown = list[Export](), set[str]()
        for name, phase in self._phases.items():
            watched = self._watched.get(name)
            if not self._allows(key, name):
                continue
            if watched is None:
                unknown |= {name} if phase in (READY, SUSPECT) or self._isolated() else set()
            elif not self._is_healthy(name) and not self._isolated():
                continue
            elif not watched.view.is_complete:
                unknown.add(name)
            elif export := watched.view.export(key):
                exports.append(export)
        return exports, unknown

    def _is_healthy(self, name: str) -> bool:
        return self._phases.get(name) in (READY, SUSPECT)

    async def _sync_import(
        self, view: MulticlusterMember, key: Key, merged: Merged, unknown: set[str], topology: Topology
    ) -> float | None:
        """Update the import in one member. Return the seconds until a retry, or None."""
        try:
            async with asyncio.timeout(WRITE_SECONDS):
                if not self._allows(key, view.name):
                    await clear(view, key)
                    return None
                if merged.spec is None:
                    exporting = {entry["cluster"] for entry in _exporting_clusters(view.imports.get(key))}
                    if not exporting & unknown:
                        await clear(view, key)
                    return None
                # The view triggers a sync when the namespace appears, and when it has listed the Nodes.
                if view.has_namespace(key.namespace) and view.name in topology.pods.by_cluster:
                    carried = {
                        export.cluster: self._gateways.carried(export, view, topology) for export in merged.members
                    }
                    closed = [one.cluster for one in merged.members if topology.why_only_gateways(one, view.name)]
                    own = (one for one in merged.members if one.cluster == view.name)
                    is_routed = any(self._is_imported_directly(key, one, topology) for one in own)
                    wanted = imported(key, merged, view.name, view.network, topology.pods, carried, closed, is_routed)
                    await apply_import(view, key, wanted, keep=unknown)
                return None
        except (ApiError, TimeoutError) as error:
            log.warning("cannot import Service %s into cluster %s: %s", key, view.name, str(error) or "timed out")
            return RETRY

    def _is_imported_directly(self, key: Key, export: Export, topology: Topology) -> bool:
        """Members that are silent count too, because their clients may still connect."""
        importers = {
            name: labels_of(cluster).get(NETWORK) or ""
            for name, cluster in topology.clusters.items()
            if self._allows(key, name) and not topology.why_only_gateways(export, name)
        }
        return is_imported_directly(export, importers, topology.pods)

    async def _update_export_status(
        self, view: MulticlusterMember, key: Key, conditions: list[Condition]
    ) -> float | None:
        export = view.export(key)
        before = (
            {
                condition["type"]: condition
                for condition in ((export.export.get("status") or {}).get("conditions") or ())
            }
            if export
            else {}
        )
        wanted = [_condition(condition, before.get(condition.type), export) for condition in conditions]
        if export is None or wanted == list(before.values()):
            return None
        try:
            async with asyncio.timeout(WRITE_SECONDS):
                body = {"status": {"conditions": wanted}}
                await view.client.patch(
                    view.export_resource, key.name, body, namespace=key.namespace, subresource="status"
                )
        except (ApiError, TimeoutError) as error:
            log.info("cannot update the status of ServiceExport %s in cluster %s: %s", key, view.name, error)
            return RETRY
        return None


def _exporting_clusters(service_import: Object | None) -> list[Object]:
    clusters: list[Object] = ((service_import or {}).get("status") or {}).get("clusters") or []
    return clusters


def _condition(wanted: Condition, before: Object | None, export: Export | None) -> Object:
    generation = export.export["metadata"].get("generation", 0) if export else 0
    return {**wanted.as_status(before, utc_now()), "observedGeneration": generation}
