"""Finds the workloads that still need a deleted object, because clusters run an earlier revision of them."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import orjson

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from federation.api.refs import Ref
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Templates
from federation.controllers.placement.dependencies import Dependencies
from federation.placement.dependencies import Reference, dependencies_of
from federation.placement.record import Record, record_of
from federation.placement.rollout.revisions import ROLLING_KINDS, digest_of, with_content
from federation.placement.rollout.state import Rollout
from federation.placement.workloads import group_kind


def recovered_template(template: Object, record: Record) -> Object | None:
    """Return a staged workload at its last good revision, if a recovery found that and no known rollout produced it."""
    rollout = record.rollout
    if rollout is None or not rollout.stage or digest_of(rollout.stable, record.overrides_hash) in rollout.proven:
        return None
    content = rollout.contents.get(rollout.stable)
    return with_content(template, orjson.loads(content)) if content and group_kind(template) in ROLLING_KINDS else None


def clusters_that_need(ref: Ref, template: Object, rollout: Rollout, members: Iterable[str]) -> set[str]:
    """Return the members in which a workload's copy may need a dependency. A new copy skips old revisions."""
    if group_kind(template) not in ROLLING_KINDS:
        return set(members)
    stable = with_content(template, orjson.loads(rollout.contents.get(rollout.stable) or "{}"))
    if Reference("v1", ref.kind, ref.namespace, ref.name) in (*dependencies_of(template), *dependencies_of(stable)):
        return set(members)
    return {entry.cluster for entry in rollout.clusters}


@dataclass(frozen=True, slots=True)
class HeldDependencies:
    client: ApiClient
    templates: Templates
    store: PlacementStore
    dependencies: Dependencies

    async def user_of(self, ref: Ref, *, is_held: bool) -> Ref | None:
        """
        Return a workload that no longer refers to the object, but has a revision in use that does. Raises ApiError.

        Deleting an object that the current revision refers to is deliberate, and takes effect as in one cluster.
        But one that `is_held` already stays if an undo makes the earlier revision the current one.
        """
        reference = Reference("v1", ref.kind, ref.namespace, ref.name)
        for user in sorted(self.dependencies.dependents(ref)) if ref.namespace and not ref.group else ():
            template = self.templates.get(user)
            if template is None or not any(
                reference in dependencies_of(old) for old in self._revisions(user, template)
            ):
                continue
            # A tool that prunes changes the workload first, but the cache may not have that change yet.
            if is_held or reference not in dependencies_of(template) or not await self._refers_live(user, reference):
                return user
        return None

    def _revisions(self, user: Ref, template: Object) -> Iterator[Object]:
        stored = self.store.get(user)
        rollout = record_of(stored).rollout if stored is not None else None
        for revision in rollout.revisions if rollout is not None else ():
            yield with_content(template, orjson.loads(revision.content or "{}"))

    async def _refers_live(self, user: Ref, reference: Reference) -> bool:
        if (resource := self.templates.resource_of(user)) is None:
            return True
        try:
            live = await self.client.get(resource, user.name, namespace=user.namespace)
        except NotFound:
            return True  # its copies are deleted too
        return reference in dependencies_of({**live, "kind": resource.kind})
