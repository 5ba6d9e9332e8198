"""
Watch ServiceImports and add their names to the clusterset.local zone.

If the ServiceImport CRD is not installed, only the CRD is watched and the zone is not served.
"""

import asyncio
import dataclasses
import logging

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.dns.clusterset import CLUSTERSET_DOMAIN, SERVICE_LABEL, import_records, served_version
from cluster.dns.zone import Zone
from cluster.machinery.objects import Key, Object, has_condition, key_of

log = logging.getLogger(__name__)

SERVICE_IMPORTS = Resource("multicluster.x-k8s.io", "v1alpha1", "serviceimports", "ServiceImport", True)
DEFINITION = f"{SERVICE_IMPORTS.plural}.{SERVICE_IMPORTS.group}"
_INDEX = "by-import"


class Imports:
    def __init__(self, client: ApiClient, zone: Zone, slices: Informer) -> None:
        self._client = client
        self._zone = zone
        self._slices = slices
        self._imports: Informer | None = None
        self._resource = SERVICE_IMPORTS
        self._is_defined = asyncio.Event()
        self._is_deleted = asyncio.Event()
        self._has_served = asyncio.Event()
        self._definitions = Informer(
            client,
            resources.named("customresourcedefinitions.apiextensions.k8s.io"),
            field_selector=f"metadata.name={DEFINITION}",
        )
        self._definitions.add_handler(
            self._on_crd_change, lambda _, new: self._on_crd_change(new), lambda _: self._is_deleted.set()
        )
        slices.add_index(_INDEX, lambda obj: [str(import_of(obj))])
        slices.add_handler(self._slice_changed, self._slice_updated, self._slice_changed)

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._definitions.run())
            while True:
                await self._is_defined.wait()
                self._is_defined.clear()
                self._is_deleted.clear()
                await self._follow()

    async def wait_synced(self) -> None:
        """Wait until the zone is served, or is known not to exist."""
        await self._definitions.wait_synced()
        if len(self._definitions):
            await self._has_served.wait()

    def _on_crd_change(self, definition: Object) -> None:
        if has_condition(definition, "Established"):
            self._resource = dataclasses.replace(SERVICE_IMPORTS, version=served_version(definition)["name"])
            if self._imports is not None:
                self._imports.resource = self._resource
            self._is_defined.set()

    async def _follow(self) -> None:
        """Watch ServiceImports until their CRD is deleted."""
        imports = self._imports = Informer(self._client, self._resource)
        imports.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_change)
        try:
            async with asyncio.TaskGroup() as tasks:
                running = tasks.create_task(imports.run())
                await imports.wait_synced()
                self._zone.serve_clusterset(True)
                self._has_served.set()
                log.info("serving zone %s: %s ServiceImports", CLUSTERSET_DOMAIN, len(imports))
                await self._is_deleted.wait()
                running.cancel()
        finally:
            for service_import in imports.list():
                self._zone.put(_owner(key_of(service_import)), None)
            self._imports = None
            self._zone.serve_clusterset(False)

    def _on_change(self, service_import: Object) -> None:
        self._refresh(key_of(service_import))

    def _slice_changed(self, endpoint_slice: Object) -> None:
        key = import_of(endpoint_slice)
        if key.name:
            self._refresh(key)

    def _slice_updated(self, old: Object, new: Object) -> None:
        if import_of(old) != import_of(new):
            self._slice_changed(old)
        self._slice_changed(new)

    def _refresh(self, key: Key) -> None:
        service_import = self._imports.get(key) if self._imports is not None else None
        slices = self._slices.by_index(_INDEX, str(key)) if service_import else []
        self._zone.put(_owner(key), import_records(service_import, slices) if service_import else None)


def import_of(endpoint_slice: Object) -> Key:
    """Return the key of the ServiceImport that owns an EndpointSlice. The name is empty for a local slice."""
    metadata = endpoint_slice.get("metadata") or {}
    return Key(metadata.get("namespace") or "", (metadata.get("labels") or {}).get(SERVICE_LABEL) or "")


def _owner(key: Key) -> Key:
    """Return an owner key that cannot collide with a Service of the same name."""
    return Key(f"import:{key.namespace}", key.name)
