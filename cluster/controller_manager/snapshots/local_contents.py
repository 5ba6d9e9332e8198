"""Take snapshots of `local` volumes by copying them on their node. The equivalent of a CSI driver's csi-snapshotter."""

import time

from cluster.api.storage import snapshots as kinds
from cluster.api.storage.claims import annotation
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.local_volumes import Backing, is_local
from cluster.client.controller import Controller, Requeue
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.controller_manager.volumes.local_sources import LocalSource, NoSource, of_content, of_volume
from cluster.controller_manager.volumes.local_volumes import NodeDisks, has_kubelet, hostname_of
from cluster.machinery.objects import Key, Object, copy_object, is_being_deleted
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time

COPY_POLL_INTERVAL, RETRY_DELAY = 1.0, 10.0
"""Seconds between polls of a running copy, and before a failed copy is retried."""
IN_USE = "whileInUse"
"""VolumeSnapshotClass parameter. The value `copy` allows copying files while Pods write to them."""


class LocalContents:
    def __init__(
        self,
        client: ApiClient,
        events: EventRecorder,
        contents: Informer,
        classes: Informer,
        volumes: Informer,
        nodes: Informer,
    ) -> None:
        self._client, self._events, self._disks = client, events, NodeDisks(client)
        self._contents, self._classes, self._volumes, self._nodes = contents, classes, volumes, nodes
        self.controller = Controller("local-snapshots", self.reconcile, workers=5)
        contents.add_handler(self.controller.enqueue, lambda _, new: self.controller.enqueue(new))

    def node_changed(self, node: Object) -> None:
        """Call it when a Node is added or deleted."""
        for content in self._contents.list():
            if kinds.local_host(content) == hostname_of(node):
                self.controller.enqueue(content)

    async def reconcile(self, key: Key) -> Requeue | None:
        content = self._contents.get(key)
        if content is None or content["spec"]["driver"] != LOCAL_PROVISIONER:
            return None
        if is_being_deleted(content):
            await self._finalize(content)
            return None
        if (content.get("status") or {}).get("snapshotHandle"):
            await self._follow_node(content)
            return None
        try:
            return await self._take_snapshot(content)
        except (NoSource, ApiError) as error:
            await self._report_error(content, str(error), "SnapshotCreationFailed", "Failed to create snapshot")
            return Requeue(RETRY_DELAY)

    async def _follow_node(self, content: Object) -> None:
        """A snapshot is ready only while its node is in the cluster. The node may join again."""
        host, status = kinds.local_host(content), content["status"]
        problem = annotation(content, kinds.FILES_LOST)
        if not problem and self._node(host) is None:
            problem = f"the snapshot is on node {host}, which is no longer in the cluster"
        if problem:
            await self._report_error(content, problem, "SnapshotUnavailable", "Cannot use the snapshot")
        elif not status.get("readyToUse"):
            ready = {key: value for key, value in status.items() if key != "error"} | {"readyToUse": True}
            await self._client.update(kinds.CONTENTS, {**content, "status": ready}, subresource="status")

    async def _take_snapshot(self, content: Object) -> Requeue | None:
        """Take the snapshot, or poll its progress. Raises NoSource or ApiError."""
        source = content["spec"]["source"]
        if handle := source.get("snapshotHandle"):
            origin = of_content({**content, "status": {"snapshotHandle": handle}})
            await self._write(content, origin)
            return None
        volume = self._volumes.get(Key("", source["volumeHandle"]))
        if volume is None or not is_local(volume):
            raise NoSource(f"volume {source['volumeHandle']} no longer exists")
        origin, name = of_volume(volume), f"snap-{content['metadata']['name'].removeprefix('snapcontent-')}"
        node = self._node(origin.host)
        if node is None:
            raise NoSource(f"volume {origin.name} is on node {origin.host}, which is no longer in the cluster")
        chosen = self._classes.get(Key("", content["spec"].get("volumeSnapshotClassName") or "")) or {}
        live = (chosen.get("parameters") or {}).get(IN_USE) == "copy"
        # The kubelet makes the snapshot of a Btrfs volume another one.
        backing = Backing.IMAGE if origin.is_image else Backing.DIRECTORY
        if await origin.copied(self._disks, node, name, origin.size, backing, live=live) is None:
            return Requeue(COPY_POLL_INTERVAL)
        await self._write(content, LocalSource(origin.host, name, origin.size, origin.mode, origin.is_image))
        return None

    async def _write(self, content: Object, taken: LocalSource) -> None:
        status = {"snapshotHandle": taken.handle, "creationTime": time.time_ns(), "readyToUse": True}
        size = {"restoreSize": taken.size} if taken.size else {}
        await self._client.update(kinds.CONTENTS, {**content, "status": status | size}, subresource="status")

    async def _report_error(self, content: Object, message: str, reason: str, summary: str) -> None:
        """Record an error in the status and as an Event, unless it is unchanged."""
        status = content.get("status") or {}
        if (status.get("error") or {}).get("message") == message:
            return
        updated = {**status, "readyToUse": False, "error": {"message": message, "time": format_time(utc_now())}}
        written = await self._client.update(kinds.CONTENTS, {**content, "status": updated}, subresource="status")
        self._events.record(written, "Warning", reason, f"{summary}: {message}")

    async def _finalize(self, content: Object) -> None:
        """Finalize a deleted VolumeSnapshotContent, but only once its VolumeSnapshot is also being deleted."""
        metadata = content["metadata"]
        noted = metadata.get("annotations") or {}
        if content["spec"]["volumeSnapshotRef"].get("uid") and kinds.BEING_DELETED not in noted:
            return
        if kinds.BOUND_CONTENT not in (metadata.get("finalizers") or ()):
            return
        if content["spec"]["deletionPolicy"] == "Delete":
            await self._remove(content)
        changed = copy_object(content)
        changed["metadata"]["finalizers"].remove(kinds.BOUND_CONTENT)
        await self._client.update(kinds.CONTENTS, changed)

    async def _remove(self, content: Object) -> None:
        """Delete the snapshot's data, including a partial copy. Does nothing if its node was removed."""
        try:
            taken = of_content(content)
        except NoSource:
            volume = self._volumes.get(Key("", content["spec"]["source"].get("volumeHandle") or ""))
            if volume is None or not is_local(volume):
                return
            name = f"snap-{content['metadata']['name'].removeprefix('snapcontent-')}"
            taken = LocalSource(of_volume(volume).host, name, 0, "", is_image=False)
        node = self._node(taken.host)
        if node is not None and has_kubelet(node) and taken.name.startswith("snap-"):
            await self._disks.remove(node["metadata"]["name"], taken.name)

    def _node(self, host: str) -> Object | None:
        return next((node for node in self._nodes.list() if hostname_of(node) == host), None)
