"""Creates and deletes the snapshots that hold the revisions of staged ConfigMaps and Secrets."""

import logging
from collections.abc import Collection

from cluster.api.resources import CONFIG_MAPS, SECRETS, Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.api.refs import Ref
from federation.controllers.templates import Templates
from federation.placement.rollout.revisions import snapshot_name, snapshot_of, snapshot_source

log = logging.getLogger(__name__)


class Snapshots:
    def __init__(self, client: ApiClient, templates: Templates) -> None:
        self._client, self._templates = client, templates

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
