"""
Watches one member's ServiceExports and imported objects.

All its Services and endpoints are watched only after it exports something, and its Nodes after it exports or imports.
"""

import asyncio
import dataclasses
import logging
from collections.abc import Callable, Iterable

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.dns.clusterset import served_version
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.dns.addresses import node_addresses
from federation.membership.health import LEAVING, PENDING
from federation.multicluster.kinds import (
    EXPORTS,
    IMPORTED,
    IMPORTS,
    SERVICE_NAME,
    definitions,
    lacks_v1beta1,
    schema_of,
)
from federation.multicluster.merge import Export
from federation.multicluster.pod_networks import PodNetwork, pod_cidrs, ranges_of
from federation.multicluster.port_limits import refused_services

log = logging.getLogger(__name__)

DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")
RETRY_SECONDS = 5.0  # seconds


class MulticlusterMember:
    """
    The exports and imports of one member.

    Args:
        network: the cluster's network label; empty if unknown.
        changed: called for each Service whose import may have changed.
        resync: called with a namespace that can now receive imports, or with "" for all namespaces.
        routes_changed: called when the settings of Service gateways may have to change.
    """

    def __init__(
        self,
        name: str,
        network: str,
        client: ApiClient,
        changed: Callable[[Key], None],
        resync: Callable[[str], None],
        routes_changed: Callable[[], None] = lambda: None,
    ) -> None:
        self.name = name
        self.network = network
        self.client = client
        self.synced = asyncio.Event()
        self.owner: list[Object] = []
        """
        Owner of the imports: the federation's Namespace in the member. Leaving deletes it, and the imports with it.
        """
        self._changed = changed
        self._resync = resync
        self._routes_changed = routes_changed
        self._import_schema: Object = {}
        self._namespaces = Informer(client, resources.NAMESPACES, metadata_only=True)
        self._exports = Informer(client, EXPORTS)
        self.imports = Informer(client, IMPORTS, label_selector=IMPORTED)
        self.derived = Informer(client, resources.SERVICES, label_selector=IMPORTED)
        self.slices = Informer(client, resources.ENDPOINT_SLICES, label_selector=IMPORTED)
        self._services = Informer(client, resources.SERVICES)
        self._endpoints = Informer(client, resources.ENDPOINT_SLICES)
        self._nodes = Informer(client, resources.NODES)
        self._refused: dict[str, dict[Key, str]] = {}
        self._is_exporting = asyncio.Event()
        self._wants_nodes = asyncio.Event()
        self._pod_network: PodNetwork | None = None
        self.slices.add_index("import", lambda obj: [str(_imported_as(obj))])
        self._endpoints.add_index("service", lambda obj: [str(key_from_label(obj, SERVICE_NAME))])

    async def run(self) -> None:
        """Run until cancelled."""
        await self._install_crds()
        self._add_handlers()
        async with asyncio.TaskGroup() as tasks:
            first = (self._namespaces, self._exports, self.imports, self.derived, self.slices)
            for informer in first:
                tasks.create_task(informer.run(), name=f"{informer.resource.plural} of {self.name}")
            tasks.create_task(self._run_node_watch(), name=f"nodes of {self.name}")
            for informer in first:
                await informer.wait_synced()
            if len(self._exports):
                await self._watch_services(tasks)
            self._mark_synced()
            await self._is_exporting.wait()
            if not self._services.has_synced:
                await self._watch_services(tasks)
                self._mark_synced()

    async def _run_node_watch(self) -> None:
        await self._wants_nodes.wait()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._nodes.run())
            await self._nodes.wait_synced()
            self._resync("")

    def watch_nodes(self) -> None:
        """Start watching the Nodes. A resync follows when `pod_network` is known."""
        self._wants_nodes.set()

    @property
    def pod_network(self) -> PodNetwork | None:
        """None until the Nodes are listed."""
        if self._pod_network is None and self._nodes.has_synced:
            self._pod_network = PodNetwork(self.network, ranges_of(self._nodes.list()))
        return self._pod_network

    def _mark_synced(self) -> None:
        """Mark the member as synced and resync everything, since other clusters' exports were skipped until now."""
        self.synced.set()
        self._resync("")

    async def _install_crds(self) -> None:
        """Install the CRDs and wait until they are served. CRDs that others installed are left unchanged."""
        while True:
            try:
                exports, imports = [served_version(await self._install(wanted)) for wanted in definitions()]
                self._import_schema = schema_of(imports)
                self.owner = await self._owner()
                for informer, version in ((self._exports, exports), (self.imports, imports)):
                    informer.resource = dataclasses.replace(informer.resource, version=version["name"])
                    await self.client.list(informer.resource, limit=1)
            except ApiError as error:
                log.info("cluster %s cannot export and import Services yet: %s", self.name, error)
                await asyncio.sleep(RETRY_SECONDS if error.http_code != 404 else 0.2)
            else:
                return

    async def _install(self, definition: Object) -> Object:
        try:
            present = await self.client.get(DEFINITIONS, definition["metadata"]["name"])
        except NotFound:
            return await self.client.create(DEFINITIONS, definition)
        if lacks_v1beta1(present, definition):
            return await self.client.update(DEFINITIONS, {**present, "spec": definition["spec"]})
        return present

    @property
    def export_resource(self) -> Resource:
        return self._exports.resource

    def import_fields(self, section: str, values: Object) -> Object:
        """Return the values of a ServiceImport's `spec` or `status` that the member's CRD has fields for."""
        fields = ((self._import_schema.get("properties") or {}).get(section) or {}).get("properties") or values
        return {name: value for name, value in values.items() if name in fields}

    async def _owner(self) -> list[Object]:
        try:
            namespace = await self.client.get(resources.NAMESPACES, SYSTEM_NAMESPACE)
        except NotFound:
            return []
        uid = namespace["metadata"]["uid"]
        return [{"apiVersion": "v1", "kind": "Namespace", "name": SYSTEM_NAMESPACE, "uid": uid}]

    async def _watch_services(self, tasks: asyncio.TaskGroup) -> None:
        for informer in (self._services, self._endpoints):
            tasks.create_task(informer.run(), name=f"all {informer.resource.plural} of {self.name}")
        self.watch_nodes()
        for informer in (self._services, self._endpoints, self._nodes):
            await informer.wait_synced()

    def _add_handlers(self) -> None:
        def exported(obj: Object) -> None:
            self._refused.pop(key_of(obj).namespace, None)
            self._is_exporting.set()
            self._routes_changed()
            self._changed(key_of(obj))

        def served(key: Key) -> None:
            if self._exports.get(key) is not None:
                self._changed(key)

        def opened(namespace: Object) -> None:
            if self.synced.is_set():
                self._resync(namespace["metadata"]["name"])

        def nodes_changed(_: Object) -> None:
            self._pod_network = None
            if self._nodes.has_synced:
                self._resync("")

        def node_updated(old: Object, new: Object) -> None:
            if (pod_cidrs(old), node_addresses([old])) != (pod_cidrs(new), node_addresses([new])):
                nodes_changed(new)

        self._namespaces.add_handler(opened)
        for informer in (self._namespaces, self.slices):
            informer.add_handler(on_delete=lambda _: self._routes_changed())
        self._nodes.add_handler(nodes_changed, node_updated, nodes_changed)
        on_any_change(self._exports, exported)
        on_any_change(self._services, lambda obj: exported(obj) if self._exports.get(key_of(obj)) else None)
        on_any_change(self._endpoints, lambda obj: served(key_from_label(obj, SERVICE_NAME)))
        for owned in (self.imports, self.derived, self.slices):
            on_any_change(owned, lambda obj: self._changed(_imported_as(obj)))

    def services(self) -> Iterable[Key]:
        """Return the Services that this cluster exports or imports."""
        return {*map(key_of, self._exports.list()), *map(_imported_as, self.imports.list())}

    def has_namespace(self, name: str) -> bool:
        """Return whether the namespace exists. Nothing is imported into a missing one."""
        return self._namespaces.get(Key("", name)) is not None

    def export(self, key: Key) -> Export | None:
        """Return this cluster's export of a Service, or None if it does not export it."""
        service_export = self._exports.get(key)
        if service_export is None or service_export["metadata"].get("deletionTimestamp"):
            return None
        service = self._services.get(key)
        slices = self._endpoints.by_index("service", str(key)) if service is not None else []
        refusal = self._refused_in(key.namespace).get(key, "")
        return Export(self.name, self.network, service_export, service, slices, self._nodes.list(), refusal)

    def _refused_in(self, namespace: str) -> dict[Key, str]:
        if namespace not in self._refused:
            keys = (
                key_of(obj) for obj in self._exports.list(namespace) if not obj["metadata"].get("deletionTimestamp")
            )
            self._refused[namespace] = refused_services(filter(None, map(self._services.get, keys)))
        return self._refused[namespace]

    def exports(self) -> list[Export]:
        return [export for key in sorted(map(key_of, self._exports.list())) if (export := self.export(key))]

    def nodes(self) -> list[Object]:
        return self._nodes.list()

    @property
    def is_complete(self) -> bool:
        """Whether the results of `export` are reliable."""
        is_watching = self._services.has_synced and self._endpoints.has_synced and self._nodes.has_synced
        return self.synced.is_set() and (not len(self._exports) or is_watching)


def phase_of(cluster: Object) -> str:
    if cluster["metadata"].get("deletionTimestamp"):
        return LEAVING
    return (cluster.get("status") or {}).get("phase") or PENDING


def on_any_change(informer: Informer, call: Callable[[Object], None]) -> None:
    informer.add_handler(call, lambda _, new: call(new), call)


def key_from_label(obj: Object, label: str) -> Key:
    metadata = obj["metadata"]
    return Key(metadata.get("namespace") or "", (metadata.get("labels") or {}).get(label) or "")


def _imported_as(obj: Object) -> Key:
    return key_from_label(obj, IMPORTED)
