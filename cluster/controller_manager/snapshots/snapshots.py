"""
Create a VolumeSnapshotContent for each VolumeSnapshot and copy its status back.

Equivalent to upstream's snapshot-controller, so drivers work with an unmodified csi-snapshotter.
Source: kubernetes-csi/external-snapshotter, pkg/common-controller/snapshot_controller.go.
"""

from cluster.api.storage import snapshots as kinds
from cluster.api.storage.claims import is_bound_to, is_fully_bound
from cluster.client.controller import Controller
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.controller_manager.snapshots.rules import (
    SnapshotError,
    class_for,
    content_name,
    driver_of,
    is_bound,
    new_content,
    snapshot_status,
    source_claim,
)
from cluster.controller_manager.volumes.protection import CLAIMS
from cluster.machinery.objects import Key, Object, copy_object, is_being_deleted, key_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from cluster.machinery.timestamps import format_time

_BY_CLAIM = "by-claim"


class Snapshots:
    def __init__(self, client: ApiClient, events: EventRecorder, claims: Informer, volumes: Informer) -> None:
        self._client, self._events, self._claims, self._volumes = client, events, claims, volumes
        self.snapshots = Informer(client, kinds.SNAPSHOTS)
        self.contents = Informer(client, kinds.CONTENTS)
        self.classes = Informer(client, kinds.CLASSES)
        self.snapshots.add_index(
            _BY_CLAIM, lambda snapshot: [str(Key(key_of(snapshot).namespace, source_claim(snapshot)))]
        )
        self.controller = Controller("volume-snapshots", self.reconcile, workers=5)
        enqueue, on_content_change = self.controller.enqueue, self._content_changed
        self.snapshots.add_handler(enqueue, lambda _, new: enqueue(new), self._enqueue_siblings)
        self.contents.add_handler(on_content_change, lambda _, new: on_content_change(new), on_content_change)
        self.classes.add_handler(self._class_changed, lambda _, new: self._class_changed(new))

    # --- event handlers ---

    def claim_changed(self, claim: Object) -> None:
        """Requeue the snapshots of a claim, and the snapshot that it is restored from."""
        for snapshot in self.snapshots.by_index(_BY_CLAIM, str(key_of(claim))):
            self.controller.enqueue(snapshot)
        if name := _restored(claim):
            self.controller.queue.add(Key(key_of(claim).namespace, name))

    def _enqueue_siblings(self, snapshot: Object) -> None:
        """Requeue the claim's other snapshots, which then manage the claim's finalizer."""
        for other in self.snapshots.by_index(_BY_CLAIM, str(Key(key_of(snapshot).namespace, source_claim(snapshot)))):
            self.controller.enqueue(other)

    def _content_changed(self, content: Object) -> None:
        snapshot_ref = content["spec"]["volumeSnapshotRef"]
        self.controller.queue.add(Key(snapshot_ref.get("namespace") or "", snapshot_ref.get("name") or ""))

    def _class_changed(self, _: Object) -> None:
        for snapshot in self.snapshots.list():
            if not (snapshot.get("status") or {}).get("boundVolumeSnapshotContentName"):
                self.controller.enqueue(snapshot)

    # --- reconciliation ---

    async def reconcile(self, key: Key) -> None:
        snapshot = self.snapshots.get(key)
        if snapshot is None:
            return
        if is_being_deleted(snapshot):
            await self._finalize(snapshot)
            return
        snapshot = await self._add_finalizers(snapshot)
        try:
            content = await self._content(snapshot)
        except SnapshotError as rejection:
            await self._report_error(snapshot, str(rejection))
            return
        status = snapshot_status(content)
        if status != snapshot.get("status"):
            written = await self._client.update(kinds.SNAPSHOTS, {**snapshot, "status": status}, subresource="status")
            if status["readyToUse"] and not (snapshot.get("status") or {}).get("readyToUse"):
                self._events.record(written, "Normal", "SnapshotReady", f"Snapshot {key} is ready to use.")
        if source_claim(snapshot):
            await self._sync_claim_finalizer(snapshot)

    async def _add_finalizers(self, snapshot: Object) -> Object:
        present = snapshot["metadata"].get("finalizers") or []
        missing = [finalizer for finalizer in (kinds.SOURCE_SNAPSHOT, kinds.BOUND_SNAPSHOT) if finalizer not in present]
        if not missing:
            return snapshot
        changed = copy_object(snapshot)
        changed["metadata"]["finalizers"] = [*present, *missing]
        return await self._client.update(kinds.SNAPSHOTS, changed)

    async def _content(self, snapshot: Object) -> Object:
        """Return the snapshot's content, creating it if necessary. Raises SnapshotError or ApiError."""
        name = content_name(snapshot)
        content = self.contents.get(Key("", name))
        if content is None and not source_claim(snapshot):
            raise SnapshotError(f"VolumeSnapshotContent {name} is missing")
        if content is None:
            if (snapshot.get("status") or {}).get("readyToUse"):
                raise SnapshotError(f"VolumeSnapshotContent {name} is missing: the snapshot's data may be lost")
            return await self._create_content(snapshot)
        if not is_bound(content, snapshot):
            raise SnapshotError(f"VolumeSnapshotContent {name} is bound to another VolumeSnapshot")
        if content["spec"]["volumeSnapshotRef"].get("uid"):
            return content
        bound = copy_object(content)
        bound["spec"]["volumeSnapshotRef"]["uid"] = snapshot["metadata"]["uid"]
        bound["metadata"]["finalizers"] = sorted({*(content["metadata"].get("finalizers") or ()), kinds.BOUND_CONTENT})
        return await self._client.update(kinds.CONTENTS, bound)

    async def _create_content(self, snapshot: Object) -> Object:
        namespace, name = key_of(snapshot).namespace, source_claim(snapshot)
        claim = self._claims.get(Key(namespace, name))
        if claim is None:
            raise SnapshotError(f'persistentvolumeclaim "{name}" not found')
        volume = self._volumes.get(Key("", claim["spec"].get("volumeName") or ""))
        if not is_fully_bound(claim) or volume is None:
            raise SnapshotError(f"the PVC {name} is not yet bound to a PV, will not attempt to take a snapshot")
        if not is_bound_to(volume, claim):
            raise SnapshotError(f"claim in dataSource not bound or invalid: the volume of {name} does not refer to it")
        chosen = class_for(snapshot, driver_of(volume), self.classes.list())
        wanted = new_content(snapshot, volume, chosen)
        await self._protect_claim(claim)
        if not snapshot["spec"].get("volumeSnapshotClassName"):
            snapshot = copy_object(snapshot)
            snapshot["spec"]["volumeSnapshotClassName"] = chosen["metadata"]["name"]
            snapshot = await self._client.update(kinds.SNAPSHOTS, snapshot)
        try:
            created = await self._client.create(kinds.CONTENTS, wanted)
        except AlreadyExists:  # created before a restart
            return await self._client.get(kinds.CONTENTS, wanted["metadata"]["name"])
        text = f"Waiting for a snapshot {key_of(snapshot)} to be created by the CSI driver."
        self._events.record(snapshot, "Normal", "CreatingSnapshot", text)
        return created

    async def _report_error(self, snapshot: Object, message: str) -> None:
        """Record an error in the status and as an Event, unless it is unchanged."""
        status = snapshot.get("status") or {}
        if (status.get("error") or {}).get("message") == message:
            return
        updated = {**status, "readyToUse": False, "error": {"message": message, "time": format_time(utc_now())}}
        await self._client.update(kinds.SNAPSHOTS, {**snapshot, "status": updated}, subresource="status")
        self._events.record(snapshot, "Warning", "SnapshotContentCreationFailed", message)

    # --- source claim protection ---

    async def _protect_claim(self, claim: Object) -> None:
        finalizers = claim["metadata"].get("finalizers") or []
        if kinds.SOURCE_CLAIM not in finalizers:
            changed = copy_object(claim)
            changed["metadata"]["finalizers"] = [*finalizers, kinds.SOURCE_CLAIM]
            await self._client.update(CLAIMS, changed)

    async def _sync_claim_finalizer(self, snapshot: Object) -> None:
        """Keep the finalizer on the source claim only while a snapshot of it is in progress."""
        key = Key(key_of(snapshot).namespace, source_claim(snapshot))
        claim = self._claims.get(key)
        if claim is None:
            return
        if any(self._is_being_taken(candidate) for candidate in self.snapshots.by_index(_BY_CLAIM, str(key))):
            if not is_being_deleted(claim):  # another snapshot may have removed the finalizer
                await self._protect_claim(claim)
            return
        if kinds.SOURCE_CLAIM not in (claim["metadata"].get("finalizers") or ()):
            return
        changed = copy_object(claim)
        changed["metadata"]["finalizers"].remove(kinds.SOURCE_CLAIM)
        await self._client.update(CLAIMS, changed)

    def _is_being_taken(self, snapshot: Object) -> bool:
        content = self.contents.get(Key("", content_name(snapshot)))
        if content is None or kinds.local_host(content):
            return False
        return not (content.get("status") or {}).get("readyToUse")

    # --- deletion ---

    async def _finalize(self, snapshot: Object) -> None:
        """Delete the content according to its deletion policy, then remove the snapshot's finalizers."""
        if self._is_source(snapshot):
            return  # the claim's next change requeues the snapshot
        content = await self._known_content(snapshot)
        if content is not None and is_bound(content, snapshot):
            noted = content["metadata"].get("annotations") or {}
            if kinds.BEING_DELETED not in noted:
                patch = {"metadata": {"annotations": {kinds.BEING_DELETED: "yes"}}}
                await self._client.patch(kinds.CONTENTS, content["metadata"]["name"], patch)
            if content["spec"]["deletionPolicy"] == "Delete":
                if not is_being_deleted(content):
                    await self._client.delete(kinds.CONTENTS, content["metadata"]["name"])
                return  # the content's deletion requeues the snapshot
        if source_claim(snapshot):
            await self._sync_claim_finalizer(snapshot)
        finalizers = snapshot["metadata"].get("finalizers") or []
        left = [finalizer for finalizer in finalizers if finalizer not in (kinds.SOURCE_SNAPSHOT, kinds.BOUND_SNAPSHOT)]
        if left != finalizers:
            changed = copy_object(snapshot)
            changed["metadata"]["finalizers"] = left
            try:
                await self._client.update(kinds.SNAPSHOTS, changed)
            except NotFound:
                return

    async def _known_content(self, snapshot: Object) -> Object | None:
        """Return the snapshot's content, checking live so that a newly created one is not leaked."""
        name = content_name(snapshot)
        if (content := self.contents.get(Key("", name))) is not None:
            return content
        return await get_or_none(self._client, kinds.CONTENTS, name)

    def _is_source(self, snapshot: Object) -> bool:
        namespace, name = key_of(snapshot)
        return any(_restored(claim) == name and not is_fully_bound(claim) for claim in self._claims.list(namespace))


def _restored(claim: Object) -> str:
    """Return the name of the VolumeSnapshot that the claim is restored from, or ""."""
    source = claim["spec"].get("dataSource") or {}
    return str(source["name"]) if (source.get("apiGroup"), source.get("kind")) == _KIND else ""


_KIND = (kinds.GROUP, kinds.SNAPSHOTS.kind)
