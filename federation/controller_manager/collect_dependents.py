"""
Garbage collection for templates: deletes a template once all owners in its ownerReferences are gone.

An owner counts as gone only after a live read. The placement controller releases the dependents of an owner that is
deleted with the Orphan policy (federation.controllers.placement.tombstones).
"""

import logging

from cluster.api.resources import Resource
from cluster.client.controller import Requeue, run_workers
from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient
from cluster.client.workqueue import WorkQueue
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from federation.api.owners import is_collected, owners_of
from federation.api.refs import Ref, group_of
from federation.caches.templates import Change, Templates

log = logging.getLogger(__name__)

RECHECK_SECONDS = 30.0
"""The interval between reads of an owner that is not a template, such as a policy, and is therefore not watched."""


class DependentCollector:
    """Call `run` in a task. The caller runs `templates`."""

    def __init__(self, client: ApiClient, templates: Templates) -> None:
        self._client, self._templates = client, templates
        self._queue: WorkQueue[Ref] = WorkQueue(base_backoff=0.1, max_backoff=60.0)
        self._dependents: dict[tuple[str, str], set[Ref]] = {}
        """By the kind and name of the owner."""
        self._owners: dict[Ref, set[tuple[str, str]]] = {}
        self._seen: dict[Ref, set[str]] = {}
        """For each dependent, the UIDs of the owners that this process has seen to exist."""
        templates.listen(self._changed)

    async def run(self) -> None:
        await self._templates.wait_synced()
        await run_workers("collect-dependents", self._queue, self._reconcile, workers=2)

    def _changed(self, ref: Ref, _: Change) -> None:
        owners = {(reference["kind"], reference["name"]) for reference in owners_of(self._templates.get(ref))}
        for owner in self._owners.pop(ref, set()) - owners:
            self._dependents[owner].discard(ref)
            if not self._dependents[owner]:
                del self._dependents[owner]
        if owners:
            self._owners[ref] = owners
            self._queue.add(ref)
        else:
            self._seen.pop(ref, None)
        for owner in owners:
            self._dependents.setdefault(owner, set()).add(ref)
        for dependent in self._dependents.get((ref.kind, ref.name), ()):
            if ref.namespace in ("", dependent.namespace):
                self._queue.add(dependent)

    async def _reconcile(self, ref: Ref) -> Requeue | None:
        template, resource = self._templates.get(ref), self._templates.resource_of(ref)
        if template is None or resource is None or template["metadata"].get("deletionTimestamp"):
            return None
        owners = owners_of(template)
        if not owners:
            return None
        seen = self._seen.setdefault(ref, set())
        if cached := {reference["uid"] for reference in owners if self._is_cached(reference, ref.namespace)}:
            seen |= cached
            return None
        for owner in owners:
            if await self._may_exist(owner, ref.namespace):
                seen.add(owner["uid"])
                return Requeue(RECHECK_SECONDS)
        if not is_collected(template) and not any(reference["uid"] in seen for reference in owners):
            return None
        # The version guards against a cache that has not seen the dependent being orphaned.
        preconditions = {key: template["metadata"][key] for key in ("uid", "resourceVersion")}
        options = {"propagationPolicy": "Background", "preconditions": preconditions}
        await self._client.delete(resource, ref.name, namespace=ref.namespace, options=options)
        log.info("deleted %s, whose owners are gone", ref)
        return None

    def _is_cached(self, owner: Object, namespace: str) -> bool:
        group = group_of(owner["apiVersion"])
        candidates = (
            self._templates.get(Ref(group, owner["kind"], owner_namespace, owner["name"]))
            for owner_namespace in (namespace, "")
        )
        return any(candidate is not None and candidate["metadata"]["uid"] == owner["uid"] for candidate in candidates)

    async def _may_exist(self, owner: Object, namespace: str) -> bool:
        """Return False only if the API server confirms that the owner is gone."""
        resource = await self._resource_of(owner)
        if resource is None or "create" not in resource.verbs or (resource.namespaced and not namespace):
            return True
        try:
            obj = await self._client.get(resource, owner["name"], namespace=namespace if resource.namespaced else "")
        except NotFound:
            return False
        return bool(obj["metadata"]["uid"] == owner["uid"])

    async def _resource_of(self, owner: Object) -> Resource | None:
        group, kind = group_of(owner["apiVersion"]), owner["kind"]
        if (known := self._templates.resource_of(Ref(group, kind, "", ""))) is not None:
            return known
        served, _ = await preferred_resources(self._client)
        return next((resource for resource in served if (resource.group, resource.kind) == (group, kind)), None)
