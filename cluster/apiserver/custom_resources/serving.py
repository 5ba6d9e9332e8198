"""
Serves custom resources from the time their CRD is established until they have all been deleted.

Every apiserver watches the CRDs, updates their status and deletes the custom resources of deleted CRDs. If two servers
race, one write fails and the next sync finds the work done.
"""

import asyncio
import logging
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import orjson

from cluster.api import resources
from cluster.api.custom_resource import CustomResource
from cluster.api.resources import Resource
from cluster.api.schema import schemas
from cluster.apiserver.custom_resources import names
from cluster.apiserver.custom_resources.definitions import FINALIZER, is_true, served, storage_version, walk_schema
from cluster.apiserver.custom_resources.kind import CustomKind
from cluster.apiserver.custom_resources.strategy import InstanceStrategy
from cluster.apiserver.registry.generic import Writer
from cluster.apiserver.registry.registry import Registry, internal_context
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_time
from cluster.store.backend import StoreError
from cluster.store.cacher import Cacher
from cluster.store.keys import storage_prefix
from cluster.store.watch_cache import Change

if TYPE_CHECKING:
    from cluster.apiserver.custom_resources.conversion import Converter
    from cluster.apiserver.discovery.openapi import OpenApi
    from cluster.apiserver.webhooks.client import WebhookClient

log = logging.getLogger(__name__)

DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")
_RETRY_SECONDS = 1.0
_FINALIZER_POLL_SECONDS = 2.0
"""The interval for checking custom resources whose deletion is blocked by finalizers."""


def _published(resource: CustomResource) -> Mapping[str, Any]:
    """Return the schema to publish, including the selectable fields."""
    if not resource.selectable:
        return resource.schema
    fields = [{"fieldPath": path.removeprefix(".")} for path in resource.selectable]
    return {**resource.schema, "x-kubernetes-selectable-fields": fields}


class CustomResources:
    """The CRD controller. `run` needs a task; `resources` and `openapi` describe what is currently served."""

    def __init__(
        self,
        registry: Registry,
        cache: Cacher,
        writer: Writer,
        webhooks: "Callable[[], WebhookClient]",
        built_in: Sequence[Object] = (),
        others: tuple[Resource, ...] = resources.ALL,
        read_only: Collection[tuple[str, str]] = (),
        reserved: Collection[str] = (),
    ) -> None:
        """
        Create the controller.

        Args:
            built_in: Established CRDs that are served but not stored.
            others: The resources that are not custom resources.
            read_only: (group, plural) of built-in CRDs that support only get and list.
            reserved: Groups in which only built-in CRDs are served.
        """
        self._others_served = others
        self._read_only = frozenset(read_only)
        self._built_in = {definition["metadata"]["name"]: definition for definition in built_in}
        self._reserved = frozenset(reserved)
        self._registry = registry
        self._cache = cache
        self._writer = writer
        self._webhooks = webhooks
        self._serving: dict[str, tuple[bytes, list[CustomResource]]] = {}
        """CRD name -> (the CRD state from which its resources were built, the resources)."""
        self._resources = others
        self._openapi: OpenApi | None = None
        self._unenforced_rules: dict[tuple[str, int], list[str]] = {}
        """(CRD uid, generation) -> the validation rules that this server cannot evaluate."""
        self._work = asyncio.Event()
        definitions = registry.kind(DEFINITIONS).cache
        definitions.subscribe(self._on_change, self._on_reset)

    @property
    def resources(self) -> tuple[Resource, ...]:
        """All served resources, built-in and custom."""
        return self._resources

    @property
    def openapi(self) -> "OpenApi | None":
        """The OpenAPI documents including custom resources, or None if there are no custom resources."""
        custom = [resource for _, found in self._serving.values() for resource in found]
        if not custom:
            return None
        if self._openapi is None:
            from cluster.apiserver.discovery.openapi import OpenApi

            published = {(one.group, one.version, one.kind): _published(one) for one in custom}
            self._openapi = OpenApi(self._resources, published)
        return self._openapi

    # Serving. These methods are called synchronously from cache updates.

    def _on_change(self, change: Change) -> None:
        self._serve_definitions()
        self._work.set()

    def _on_reset(self) -> None:
        # Deferred, because the cache is still loading and new kinds need its final revision.
        asyncio.get_running_loop().call_soon(self._serve_definitions)
        self._work.set()

    def _serve_definitions(self) -> None:
        wanted = dict(self._built_in)
        for definition in self._registry.list(DEFINITIONS):
            if definition["spec"]["group"] not in self._reserved:
                wanted[definition["metadata"]["name"]] = definition
        changed = False
        for name in [name for name in self._serving if name not in wanted]:
            self._withdraw(name)
            changed = True
        for name, definition in wanted.items():
            # The fields that affect serving. Other changes to a CRD do not rebuild its resources.
            state = orjson.dumps(
                [
                    definition["metadata"]["uid"],
                    definition["metadata"].get("generation"),
                    (definition.get("status") or {}).get("acceptedNames"),
                    is_true(definition, "Established"),
                    bool(definition["metadata"].get("deletionTimestamp")),
                ]
            )
            if name in self._serving and self._serving[name][0] == state:
                continue
            self._withdraw(name)
            try:
                self._serve(name, state, definition)
            except Exception:
                # A CRD that another server validated must not prevent the other CRDs from being served.
                log.exception("cannot serve CustomResourceDefinition %s", name)
                self._serving[name] = (state, [])
            changed = True
        if changed:
            custom = [one for name in sorted(self._serving) for one in self._serving[name][1]]
            self._resources = (*self._others_served, *custom)
            self._openapi = None

    def _serve(self, name: str, state: bytes, definition: Object) -> None:
        spec = definition["spec"]
        found = served(definition)
        if definition is self._built_in.get(name) and (spec["group"], spec["names"]["plural"]) in self._read_only:
            found = [replace(one, verbs=frozenset({"get", "list"})) for one in found]
        stored_as = f"{spec['group']}/{storage_version(definition)}"
        converter = self._converter(spec)
        for resource in found:
            schemas().add_custom(resource.api_version, resource.kind, resource.schema)
            where = storage_prefix(resource, custom=True)
            cache = self._cache.register(where)
            for entry in cache.entries():
                entry.fields = None  # the selectable fields may have changed
            kind = CustomKind(
                resource=resource,
                place=where,
                cache=cache,
                strategy=InstanceStrategy(resource),
                storage_version=stored_as,
                custom=True,
                converts=converter is not None,
                converter=converter,
            )
            self._registry.put(kind)
        self._serving[name] = (state, found)

    def _converter(self, spec: Object) -> "Converter | None":
        conversion = spec.get("conversion") or {}
        if conversion.get("strategy") != "Webhook":
            return None
        from cluster.apiserver.custom_resources.conversion import Converter  # few CRDs use conversion webhooks

        return Converter(self._webhooks(), conversion)

    def _withdraw(self, name: str) -> None:
        _, found = self._serving.pop(name, (b"", []))
        for resource in found:
            kind = self._registry.drop(resource)
            schemas().remove_custom(resource.api_version, resource.kind)
            if kind is not None:
                kind.cache.end_watches()

    # CRD status and finalization.

    async def run(self) -> None:
        """Sync the CRDs until cancelled, retrying failures."""
        await self._cache.wait_ready()
        while True:
            pause = None
            self._work.clear()
            for definition in self._registry.list(DEFINITIONS):
                try:
                    if await self._sync(definition):
                        pause = _FINALIZER_POLL_SECONDS
                except (Conflict, NotFound):
                    pause = pause or _RETRY_SECONDS  # another server wrote first, or the CRD was deleted
                except (ApiError, StoreError, TimeoutError) as error:
                    log.warning("CustomResourceDefinition %s: %s", definition["metadata"]["name"], error)
                    pause = pause or _RETRY_SECONDS
                except Exception:
                    # The CRD was written directly to etcd and bypassed validation. It must not crash the server.
                    log.exception("cannot sync CustomResourceDefinition %s", definition["metadata"]["name"])
            try:
                async with asyncio.timeout(pause):
                    await self._work.wait()
            except TimeoutError:
                continue

    async def _sync(self, definition: Object) -> bool:
        """Sync one CRD. Return whether it must be synced again soon."""
        if definition["metadata"].get("deletionTimestamp"):
            return await self._finalize(definition)
        status = names.next_status(definition, self._others(definition), _now(), self._unenforced(definition))
        if status != definition.get("status"):
            await self._registry.update(DEFINITIONS, copy_object({**definition, "status": status}), "status")
        return False

    def _unenforced(self, definition: Object) -> list[str]:
        """Return the CRD's validation rules that this server cannot evaluate."""
        schemas_of = [
            version.get("schema", {}).get("openAPIV3Schema") or {} for version in definition["spec"]["versions"]
        ]
        if not any("x-kubernetes-validations" in part for one in schemas_of for part in walk_schema(one)):
            return []
        key = definition["metadata"]["uid"], definition["metadata"].get("generation", 0)
        if key not in self._unenforced_rules:
            from cluster.api.structural_schema.cel_rules import unsupported  # few CRDs have validation rules

            self._unenforced_rules[key] = sorted({text for one in schemas_of for text in unsupported(one)})
        return self._unenforced_rules[key]

    def _others(self, definition: Object) -> Iterable[Object]:
        name = definition["metadata"]["name"]
        return [one for one in self._registry.list(DEFINITIONS) if one["metadata"]["name"] != name]

    async def _finalize(self, definition: Object) -> bool:
        finalizers = definition["metadata"].get("finalizers") or []
        if FINALIZER not in finalizers:
            return False
        left = 0
        # Custom resources may be stored even if no version is served (never established, or all disabled).
        kind = self._storing_kind(definition)
        await self._cache.catch_up()
        for entry in list(kind.cache.entries()):
            options: Object = {"propagationPolicy": "Background"}
            try:
                _, gone = await self._writer.delete(kind, entry.namespace, entry.name, options, internal_context())
                left += not gone
            except NotFound:
                continue
        if left:
            text = f"CustomResource deletion is in progress: {left} instances are waiting for their finalizers"
            await self._set_terminating(definition, "InstanceDeletionInProgress", text)
            return True
        ended = copy_object(definition)
        ended["metadata"]["finalizers"] = [one for one in finalizers if one != FINALIZER]
        await self._registry.update(DEFINITIONS, ended)
        return False

    def _storing_kind(self, definition: Object) -> CustomKind:
        name = definition["metadata"]["name"]
        for resource in self._serving.get(name, (b"", []))[1]:
            kind = self._registry.kind(resource)
            if isinstance(kind, CustomKind) and resource.version == storage_version(definition):
                return kind
        spec = definition["spec"]
        resource = CustomResource(
            spec["group"],
            storage_version(definition),
            spec["names"]["plural"],
            spec["names"]["kind"],
            spec["scope"] == "Namespaced",
            schema={"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        )
        where = storage_prefix(resource, custom=True)
        return CustomKind(
            resource=resource,
            place=where,
            cache=self._cache.register(where),
            strategy=InstanceStrategy(resource),
            storage_version=resource.api_version,
            custom=True,
            converts=(converter := self._converter(spec)) is not None,
            converter=converter,
        )

    async def _set_terminating(self, definition: Object, reason: str, text: str) -> None:
        changed = copy_object(definition)
        names.set_condition(changed, "Terminating", "True", reason, text, _now())
        if changed != definition:
            await self._registry.update(DEFINITIONS, changed, "status")


def _now() -> str:
    return format_time(datetime.now(UTC))
