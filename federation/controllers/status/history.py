"""
Records the revisions of workloads where `kubectl rollout history` and `kubectl rollout undo` look for them.

A Deployment gets a shadow ReplicaSet for each revision, and a StatefulSet or DaemonSet a ControllerRevision. They are
numbered, limited by revisionHistoryLimit and deleted with their owner, as in a cluster.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence

import orjson

from cluster.api import resources
from cluster.api.resources import DEPLOYMENTS, REPLICA_SETS, Resource
from cluster.client.controller import Requeue, run_workers
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, delete_if_present
from cluster.client.workqueue import WorkQueue
from cluster.client.written_versions import WrittenVersions
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from cluster.machinery.patches import merge_patch
from federation.api.owners import COLLECTED
from federation.api.refs import Ref
from federation.controllers.status.controller import changes
from federation.controllers.status.shadow_replica_sets import owner_reference, shadow_of, status_for
from federation.placement.not_propagated import SHADOW
from federation.placement.rollout.revisions import REVISION, ROLLING_KINDS, content_of, history_name, revision_name

log = logging.getLogger(__name__)

CONTROLLER_REVISIONS = resources.named("controllerrevisions.apps")
WORKERS = 2
FIRST_BACKOFF = 0.1  # seconds
DEFAULT_LIMIT = 10
_NOT_RECORDED = ("kubectl.kubernetes.io/last-applied-configuration", REVISION)
_INSTRUCTIONS = ("federation.hanse.io/", "federation.kubernetes.io/", "federation.alpha.kubernetes.io/")


class RevisionHistory:
    """
    Reconciles the history of workloads.

    Args:
        workload: returns a template with its latest status.
        synced: waits until a missing template means that it does not exist.
    """

    def __init__(
        self, client: ApiClient, workload: Callable[[Ref], Object | None], synced: Callable[[], Awaitable[None]]
    ) -> None:
        self._client, self._workload, self._synced = client, workload, synced
        self._queue: WorkQueue[Ref] = WorkQueue(base_backoff=FIRST_BACKOFF, max_backoff=30.0)
        self._written = WrittenVersions()
        self._informers = {
            resource: Informer(client, resource, label_selector=f"{SHADOW}=true")
            for resource in (REPLICA_SETS, CONTROLLER_REVISIONS)
        }
        for informer in self._informers.values():
            informer.add_index("owner", lambda record: map(str, _owners(record)))
            informer.add_handler(self._note, lambda _, new: self._note(new), self._note)

    def _note(self, record: Object) -> None:
        for ref in _owners(record):
            self.changed(ref)

    def changed(self, ref: Ref) -> None:
        """Enqueue a workload whose spec or status changed. Other kinds are ignored."""
        if (ref.group, ref.kind) in ROLLING_KINDS:
            self._queue.add(ref)

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for resource, informer in self._informers.items():
                tasks.create_task(informer.run(), name=f"{resource.plural} of the history")
                await informer.wait_synced()
            await self._synced()
            tasks.create_task(run_workers("history", self._queue, self._reconcile, workers=WORKERS), name="history")

    async def _reconcile(self, ref: Ref) -> Requeue | None:
        if not self._written.seen(str(ref)):
            return Requeue(FIRST_BACKOFF)
        resource = REPLICA_SETS if ref.kind == DEPLOYMENTS.kind else CONTROLLER_REVISIONS
        owner, records = self._workload(ref), []
        uid = owner["metadata"]["uid"] if owner and not owner["metadata"].get("deletionTimestamp") else None
        for record in self._informers[resource].by_index("owner", str(ref)):
            if record["metadata"]["ownerReferences"][0]["uid"] == uid:
                records.append(record)
            else:
                await delete_if_present(self._client, resource, record)
        if owner is None or uid is None:
            self._written.forget(str(ref))
            return None
        wanted = shadow_of(owner) if resource is REPLICA_SETS else controller_revision_of(owner)
        old = sorted((candidate for candidate in records if _name(candidate) != _name(wanted)), key=_number)
        current = next((candidate for candidate in records if _name(candidate) == _name(wanted)), None)
        if old and owner["spec"].get("paused") and (current is None or _number(current) < _number(old[-1])):
            return None  # changes to a paused Deployment become one revision when it is resumed
        await self._record(ref, resource, owner, wanted, current, old)
        surplus = max(0, len(old) - owner["spec"].get("revisionHistoryLimit", DEFAULT_LIMIT))
        for record in old[:surplus]:
            await delete_if_present(self._client, resource, record)
        if resource is REPLICA_SETS:
            for record in old[surplus:]:
                await self._retire(ref, owner, record)
        return None

    async def _record(
        self, ref: Ref, resource: Resource, owner: Object, wanted: Object, current: Object | None, old: Sequence[Object]
    ) -> None:
        """Create or update the record of the current Pod template, with the highest number."""
        number = max(_number(current) if current else 0, _number(old[-1]) + 1 if old else 1)
        owner_annotations = owner["metadata"].get("annotations") or {}
        annotations = {key: value for key, value in owner_annotations.items() if key not in _NOT_RECORDED}
        fields: Object = {"revision": number}
        if resource is REPLICA_SETS:
            annotations[REVISION], fields = str(number), {"spec": {"replicas": wanted["spec"]["replicas"]}}
        if current is None:
            new = {**wanted, "revision": number} if resource is CONTROLLER_REVISIONS else wanted
            current = await self._client.create(
                resource, {**new, "metadata": {**new["metadata"], "annotations": annotations}}
            )
            self._written.wrote(str(ref), self._informers[resource], current)
        current = await self._update(ref, resource, current, annotations, fields)
        if resource is REPLICA_SETS:
            await self._set_status(ref, current, status_for(owner, current))
            if owner_annotations.get(REVISION) != str(number):
                # An update of the status subresource leaves the generation unchanged.
                await self._patch(DEPLOYMENTS, owner, {"metadata": {"annotations": {REVISION: str(number)}}}, "status")

    async def _retire(self, ref: Ref, owner: Object, shadow: Object) -> None:
        """Empty an old shadow. An undo restores its annotations, so those for the federation are kept current."""
        own, now = (obj["metadata"].get("annotations") or {} for obj in (shadow, owner))
        annotations = {key: value for key, value in own.items() if not key.startswith(_INSTRUCTIONS)}
        annotations |= {key: value for key, value in now.items() if key.startswith(_INSTRUCTIONS)}
        shadow = await self._update(ref, REPLICA_SETS, shadow, annotations, {"spec": {"replicas": 0}})
        await self._set_status(ref, shadow, {"replicas": 0, "observedGeneration": shadow["metadata"]["generation"]})

    async def _update(
        self, ref: Ref, resource: Resource, record: Object, annotations: Object, fields: Object
    ) -> Object:
        patch = {} if json_equal(merge_patch.apply(record, fields), record) else dict(fields)
        changed = changes(record["metadata"].get("annotations") or {}, annotations)
        changed.pop(COLLECTED, None)  # admission maintains it
        if changed:
            patch["metadata"] = {"annotations": changed}
        if patch:
            record = await self._patch(resource, record, patch)
            self._written.wrote(str(ref), self._informers[resource], record)
        return record

    async def _set_status(self, ref: Ref, shadow: Object, status: Object) -> None:
        if patch := changes(shadow.get("status") or {}, status):
            written = await self._patch(REPLICA_SETS, shadow, {"status": patch}, "status")
            self._written.wrote(str(ref), self._informers[REPLICA_SETS], written)

    async def _patch(self, resource: Resource, obj: Object, patch: Object, subresource: str = "") -> Object:
        metadata = obj["metadata"]
        named = {**patch, "metadata": {**patch.get("metadata", {}), "uid": metadata["uid"]}}
        return await self._client.patch(
            resource, metadata["name"], named, namespace=metadata["namespace"], subresource=subresource
        )


def controller_revision_of(owner: Object) -> Object:
    """Return the ControllerRevision of a workload's Pod template, which kubectl applies to it as a patch."""
    metadata, template = owner["metadata"], content_of(owner)
    data = {"spec": {"template": {**template, "$patch": "replace"}}}
    return {
        "apiVersion": CONTROLLER_REVISIONS.api_version,
        "kind": CONTROLLER_REVISIONS.kind,
        "metadata": {
            "name": history_name(metadata["name"], revision_name(metadata["uid"], template)),
            "namespace": metadata["namespace"],
            "labels": {**((template.get("metadata") or {}).get("labels") or {}), SHADOW: "true"},
            "ownerReferences": [owner_reference(owner, owner["kind"])],
        },
        "data": orjson.loads(orjson.dumps(data, option=orjson.OPT_SORT_KEYS)),  # kubectl compares the bytes
    }


def _name(record: Object) -> str:
    return str(record["metadata"]["name"])


def _number(record: Object) -> int:
    text = str(record.get("revision") or (record["metadata"].get("annotations") or {}).get(REVISION) or "")
    return int(text) if text.isdecimal() else 0


def _owners(record: Object) -> list[Ref]:
    metadata = record["metadata"]
    owners = metadata.get("ownerReferences") or ()
    return [Ref("apps", owner["kind"], metadata["namespace"], owner["name"]) for owner in owners[:1]]
