"""
An in-memory federation API for the placement controller, with delayed watch events.

Placement writes check the same preconditions as the real server. Nothing is validated, which keeps simulations fast.
"""

import asyncio
import random
from collections.abc import Callable, Iterator
from typing import Any

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.api.validation.workloads.job_status import validate_job_status
from cluster.client.informer import Informer
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.patches import merge_patch
from cluster.machinery.status_errors import AlreadyExists, Conflict, Invalid, NotFound
from federation.api.refs import Ref, ref_of
from federation.api.resources import (
    CLUSTER_OVERRIDE_POLICIES,
    CLUSTER_PLACEMENTS,
    CLUSTER_PROPAGATION_POLICIES,
    CLUSTERS,
    KIND_RULES,
    OVERRIDE_POLICIES,
    PLACEMENTS,
    PROPAGATION_POLICIES,
)
from federation.caches.kind_rule_index import KindRuleIndex
from federation.caches.policy_index import PolicyInformers
from federation.caches.templates import Change, Templates
from federation.controllers.placement.controller import PlacerSources

LATE = 0.05
"""Maximum delay of a watch event in seconds."""
AUTOSCALERS = resources.named("horizontalpodautoscalers.autoscaling")
JOBS = resources.named("jobs.batch")
POLICIES = (PROPAGATION_POLICIES, CLUSTER_PROPAGATION_POLICIES, OVERRIDE_POLICIES, CLUSTER_OVERRIDE_POLICIES)
TEMPLATES = {(one.group, one.kind): one for one in (resources.DEPLOYMENTS, JOBS, AUTOSCALERS)}


class Collection(Informer):
    """All objects of one resource, both as stored and as an informer currently sees them."""

    def __init__(self, resource: Resource, chance: random.Random) -> None:
        self.resource, self._chance = resource, chance
        self.stored: dict[Key, Object] = {}
        self._cached: dict[Key, Object] = {}
        self._handlers: list[tuple[Any, Any, Any]] = []
        self._last = 0.0
        self.broken_off = False

    # Informer interface.

    @property
    def has_synced(self) -> bool:
        return True

    async def wait_synced(self) -> None:
        return

    @property
    def is_watching(self) -> bool:
        return not self.broken_off

    def get(self, key: Key) -> Object | None:
        return self._cached.get(key)

    def list(self, namespace: str = "") -> list[Object]:
        return [one for key, one in self._cached.items() if namespace in ("", key.namespace)]

    def add_handler(self, on_add: Any = None, on_update: Any = None, on_delete: Any = None) -> None:
        self._handlers.append((on_add, on_update, on_delete))
        if on_add is not None:
            for one in list(self._cached.values()):
                on_add(one)

    # Store interface.

    def put(self, obj: Object, version: int) -> Object:
        key = key_of(obj)
        old = self.stored.get(key)
        metadata = {**obj["metadata"], "resourceVersion": str(version)}
        metadata.setdefault("uid", f"u{version}")
        metadata.setdefault("creationTimestamp", "2026-01-01T00:00:00Z")
        same = old is not None and old.get("spec") == obj.get("spec")
        metadata["generation"] = old["metadata"]["generation"] + (not same) if old is not None else 1
        made = self.stored[key] = {**obj, "metadata": metadata}
        self._later(lambda: self._deliver(key, made))
        return made

    def remove(self, key: Key) -> None:
        if self.stored.pop(key, None) is not None:
            self._later(lambda: self._deliver(key, None))

    def _later(self, report: Callable[[], None]) -> None:
        """Deliver an event after a delay, preserving order."""
        loop = asyncio.get_running_loop()
        self._last = max(self._last + 1e-6, loop.time() + self._chance.random() * LATE)
        loop.call_at(self._last, report)

    def _deliver(self, key: Key, new: Object | None) -> None:
        old = self._cached.pop(key, None)
        if new is not None:
            self._cached[key] = new
        for on_add, on_update, on_delete in list(self._handlers):
            if new is None:
                if on_delete is not None and old is not None:
                    on_delete(old)
            elif old is None:
                if on_add is not None:
                    on_add(new)
            elif on_update is not None:
                on_update(old, new)


class SimulatedApi:
    """The ApiClient replacement for the placement controller."""

    def __init__(self, chance: random.Random) -> None:
        self._chance, self._version = chance, 0
        self._collections: dict[str, Collection] = {}

    def of(self, resource: Resource) -> Collection:
        found = self._collections.get(resource.qualified)
        if found is None:
            found = self._collections[resource.qualified] = Collection(resource, self._chance)
        return found

    def put(self, resource: Resource, obj: Object) -> Object:
        self._version += 1
        return self.of(resource).put(obj, self._version)

    async def get(self, resource: Resource, name: str, *, namespace: str = "") -> Object:
        await asyncio.sleep(0)
        return self._there(resource, Key(namespace, name))

    async def create(self, resource: Resource, obj: Object) -> Object:
        await asyncio.sleep(0)
        if key_of(obj) in self.of(resource).stored:
            raise AlreadyExists(f"{key_of(obj)} is there")
        return self.put(resource, obj)

    async def patch(
        self,
        resource: Resource,
        name: str,
        patch: Any,
        *,
        namespace: str = "",
        patch_type: str = "merge",
        subresource: str = "",
    ) -> Object:
        await asyncio.sleep(0)
        old = self._there(resource, Key(namespace, name))
        if patch_type == "json":
            return self.put(resource, _tested(old, patch))
        for field in ("uid", "resourceVersion"):
            if (patch.get("metadata") or {}).get(field) not in (None, old["metadata"][field]):
                raise Conflict(f"{name} is another one by now")
        new = merge_patch.apply(old, patch)
        if subresource and resource is JOBS and (errors := validate_job_status(new, old)):
            raise Invalid("; ".join(str(one) for one in errors))
        return self.put(resource, new)

    async def delete(
        self, resource: Resource, name: str, *, namespace: str = "", options: Object | None = None
    ) -> Object:
        await asyncio.sleep(0)
        old = self._there(resource, Key(namespace, name))
        for field, value in ((options or {}).get("preconditions") or {}).items():
            if old["metadata"][field] != value:
                raise Conflict(f"{name} is another one by now")
        self.of(resource).remove(Key(namespace, name))
        return old

    def _there(self, resource: Resource, key: Key) -> Object:
        found = self.of(resource).stored.get(key)
        if found is None:
            raise NotFound(f"{resource.qualified} {key} is not there")
        return found


def sources_of(api: SimulatedApi) -> PlacerSources:
    """Return the placement controller's sources for a simulated API."""
    templates: Templates = SimulatedTemplates(api)  # type: ignore[assignment]
    policies, rules = PolicyInformers(*map(api.of, POLICIES)), KindRuleIndex(api.of(KIND_RULES))
    return PlacerSources(templates, api.of(PLACEMENTS), api.of(CLUSTER_PLACEMENTS), api.of(CLUSTERS), policies, rules)


def _tested(old: Object, patch: list[Object]) -> Object:
    """Apply a JSON patch that tests metadata and replaces the spec."""
    new = old
    for step in patch:
        if step["op"] == "test" and old["metadata"].get(step["path"].rpartition("/")[2]) != step["value"]:
            raise Invalid(f"testing value {step['path']} failed")
        if step["op"] == "replace":
            new = {**new, "spec": step["value"]}
    return new


class SimulatedTemplates:
    """A `federation.caches.templates.Templates` replacement for a few kinds."""

    def __init__(self, api: SimulatedApi) -> None:
        self._kinds = {kind: api.of(resource) for kind, resource in TEMPLATES.items()}
        self._namespaces = api.of(resources.NAMESPACES)

    async def wait_synced(self) -> None:
        return

    def get(self, ref: Ref) -> Object | None:
        found = self._kinds.get((ref.group, ref.kind))
        return found.get(Key(ref.namespace, ref.name)) if found is not None else None

    def namespace(self, name: str) -> Object | None:
        return self._namespaces.get(Key("", name))

    def list(self, namespace: str = "") -> Iterator[Object]:
        for kind in self._kinds.values():
            yield from kind.list(namespace)

    def list_kind(self, group: str, kind: str, namespace: str = "") -> Iterator[Object]:
        found = self._kinds.get((group, kind))
        if found is not None:
            yield from found.list(namespace)

    def resource_of(self, ref: Ref) -> Resource | None:
        return TEMPLATES.get((ref.group, ref.kind))

    def listen(self, listener: Callable[[Ref, Change], None]) -> None:
        def changed(old: Object, new: Object) -> None:
            if old["metadata"]["generation"] != new["metadata"]["generation"] or _marks(old) != _marks(new):
                listener(ref_of(new), Change.CHANGED)

        for kind in self._kinds.values():
            kind.add_handler(
                lambda obj: listener(ref_of(obj), Change.CHANGED),
                changed,
                lambda obj: listener(ref_of(obj), Change.DELETED),
            )


def _marks(obj: Object) -> Object:
    return {name: obj["metadata"].get(name) for name in ("labels", "annotations", "uid")}
