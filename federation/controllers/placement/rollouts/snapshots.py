"""Creates and deletes the snapshots that hold the revisions of staged ConfigMaps and Secrets."""

import logging
from collections.abc import Collection

from cluster.api.resources import CONFIG_MAPS, SECRETS, Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.api.refs import Ref
from federation.caches.templates import Templates
from federation.placement.rollout.revisions import (
    SnapshotLookup,
    revision_name,
    snapshot_content,
    snapshot_name,
    snapshot_of,
    snapshot_source,
)

log = logging.getLogger(__name__)


class SnapshotContents:
    """The contents of one ConfigMap's or Secret's snapshots, including those that a decision has yet to store."""

    def __init__(self, template: Object, stored: SnapshotLookup) -> None:
        self._template, self._stored = template, stored
        self.added: dict[str, Object] = {}

    def get(self, revision: str) -> Object | None:
        return snapshot_content(self._template, revision, self._stored)

    def add(self, content: Object) -> str:
        """Return the name by which a Placement refers to the content."""
        name = revision_name(self._template["metadata"]["uid"], content)
        self.added[name] = content
        return name


class Snapshots:
    def __init__(self, client: ApiClient, templates: Templates) -> None:
        self._client, self._templates = client, templates

    def contents(self, ref: Ref, template: Object) -> SnapshotContents:
        return SnapshotContents(template, lambda name: self._templates.stored(ref._replace(name=name)))

    async def keep(self, ref: Ref, template: Object) -> None:
        """Store the template's current revision. This must precede the Placement that names it."""
        snapshot = snapshot_of(template)
        if self._templates.stored(ref._replace(name=snapshot["metadata"]["name"])) is None:
            try:
                await self._client.create(_resource(ref), snapshot)
            except AlreadyExists:
                log.debug("the snapshot of %s is not cached yet", ref)

    async def prune(self, ref: Ref, before: Collection[str], used: Collection[str]) -> None:
        """Delete the snapshots of all revisions that are not `used`. The cache may lack those of `before`."""
        cached = self._templates.list_stored(ref.group, ref.kind, ref.namespace)
        names = {snapshot["metadata"]["name"] for snapshot in cached if snapshot_source(snapshot) == ref.name}
        names = {name for name in names if name.startswith(snapshot_name(""))} | set(map(snapshot_name, before))
        for name in sorted(names - set(map(snapshot_name, used))):
            try:
                await self._client.delete(_resource(ref), name, namespace=ref.namespace)
            except NotFound:
                log.debug("snapshot %s of %s was already deleted", name, ref)


def _resource(ref: Ref) -> Resource:
    return SECRETS if ref.kind == SECRETS.kind else CONFIG_MAPS
