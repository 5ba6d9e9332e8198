"""
Store the template history of DaemonSets and StatefulSets as ControllerRevisions, for rollbacks.

`kubectl rollout undo` applies a revision's data to the owner as a strategic merge patch, hence `$patch: replace`.
Source: kube-controller-manager, pkg/controller/history.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

import orjson

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.client.written_versions import WrittenVersions
from cluster.controller_manager.ownership import BY_CONTROLLER, Claimer, owner_reference
from cluster.controller_manager.workloads.template_hash import canonical, fnv32a, is_equivalent, safe_encode
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object, copy_object, key_of
from cluster.machinery.status_errors import AlreadyExists, NotFound

REVISIONS = resources.named("controllerrevisions.apps")
HASH_LABEL = "controller-revision-hash"
_STATEFUL_HASH_LABEL = "controller.kubernetes.io/hash"
_MAX_PREFIX = 223
"""Maximum length of the owner's name in a revision name, which is limited to 253 characters."""


def revision_data(owner: Object) -> Object:
    """Return a revision's data. Keys are sorted, because clients compare it byte for byte with their own."""
    data = {"spec": {"template": {**owner["spec"]["template"], "$patch": "replace"}}}
    normalized: Object = orjson.loads(orjson.dumps(data, option=orjson.OPT_SORT_KEYS))
    return normalized


def data_hash(data: Object, collisions: int) -> str:
    return safe_encode(str(fnv32a(canonical(data) + (str(collisions).encode() if collisions else b""))))


def revision_name(owner: str, digest: str) -> str:
    return f"{owner[:_MAX_PREFIX]}-{digest}"


def hash_of(revision: Object) -> str:
    return str((revision["metadata"].get("labels") or {}).get(HASH_LABEL) or "")


def surplus(revisions: Sequence[Object], live: Collection[str], limit: int, *, count_live: bool) -> list[Object]:
    """
    Return the oldest unused revisions over the limit. A negative limit keeps all.

    Args:
        live: The names and hashes in use.
        count_live: Whether revisions in use count towards the limit, as they do for a DaemonSet.
    """
    unused = [r for r in revisions if r["metadata"]["name"] not in live and hash_of(r) not in live]
    unused.sort(key=lambda r: int(r.get("revision") or 0))
    return unused[: max(len(revisions if count_live else unused) - limit, 0)] if limit >= 0 else []


@dataclass(slots=True)
class History:
    """All revisions of an owner. `update` is the revision of the current template."""

    update: Object
    every: list[Object]
    collisions: int

    @property
    def old(self) -> list[Object]:
        return [r for r in self.every if r["metadata"]["name"] != self.update["metadata"]["name"]]


class RevisionKeeper:
    def __init__(self, client: ApiClient, owners: Resource, informer: Informer, written: WrittenVersions) -> None:
        """Writes are recorded in `written` under the owner's UID."""
        self._client, self._owners, self._informer, self._written = client, owners, informer, written
        self._claimer = Claimer(client, owners, REVISIONS)
        self._of_daemon_sets = owners.kind == resources.DAEMON_SETS.kind

    async def sync(self, owner: Object) -> History:
        """Find or create the revision of the current template, and give it the highest revision number."""
        candidates = self._informer.by_index(BY_CONTROLLER, owner["metadata"]["uid"]) + self._informer.by_index(
            BY_CONTROLLER, f"orphan/{key_of(owner).namespace}"
        )
        revisions = await self._claimer.claim(owner, selector_of(owner["spec"].get("selector")), candidates)
        data = revision_data(owner)
        equal = [r for r in revisions if is_equivalent(r.get("data") or {}, data)]
        highest = max((int(r.get("revision") or 0) for r in revisions), default=0)
        collisions = int((owner.get("status") or {}).get("collisionCount") or 0)
        if equal:
            current = max(equal, key=lambda r: int(r.get("revision") or 0))
            if int(current.get("revision") or 0) < highest:
                changed = {**copy_object(current), "revision": highest + 1}
                written = await self._client.update(REVISIONS, changed)
                self._written.wrote(owner["metadata"]["uid"], self._informer, written)
                revisions = [written if r is current else r for r in revisions]
                current = written
            return History(current, revisions, collisions)
        current, collisions = await self._create(owner, data, highest + 1, collisions)
        return History(current, [*revisions, current], collisions)

    async def _create(self, owner: Object, data: Object, number: int, collisions: int) -> tuple[Object, int]:
        namespace, name = key_of(owner)
        while True:
            digest = data_hash(data, collisions)
            revision: Object = {
                "apiVersion": REVISIONS.api_version,
                "kind": REVISIONS.kind,
                "metadata": {
                    "namespace": namespace,
                    "name": revision_name(name, digest),
                    "labels": {
                        **(owner["spec"]["template"].get("metadata") or {}).get("labels", {}),
                        HASH_LABEL if self._of_daemon_sets else _STATEFUL_HASH_LABEL: digest,
                    },
                    "annotations": dict(owner["metadata"].get("annotations") or {}),
                    "ownerReferences": [owner_reference(owner, self._owners)],
                },
                "data": data,
                "revision": number,
            }
            try:
                created = await self._client.create(REVISIONS, revision)
                self._written.wrote(owner["metadata"]["uid"], self._informer, created)
                return created, collisions
            except AlreadyExists:
                taken = await self._client.get(REVISIONS, revision_name(name, digest), namespace=namespace)
                if is_equivalent(taken.get("data") or {}, data):
                    return taken, collisions
                collisions += 1

    async def clean_up(self, owner: Object, history: History, live: Collection[str]) -> None:
        limit = owner["spec"].get("revisionHistoryLimit")
        for revision in surplus(history.old, live, 10 if limit is None else limit, count_live=self._of_daemon_sets):
            namespace, name = key_of(revision)
            try:
                await self._client.delete(REVISIONS, name, namespace=namespace)
            except NotFound:
                continue
