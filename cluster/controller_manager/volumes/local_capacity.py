"""
Tell each kubelet which local volumes it should have, and publish its free capacity as CSIStorageCapacity objects.

The kubelet is authoritative: it rejects a volume that does not fit, regardless of these objects.
"""

import hashlib
import logging

from cluster.api import resources
from cluster.api.storage.annotations import SELECTED_NODE
from cluster.api.storage.claims import annotation, capacity_bytes
from cluster.api.storage.classes import LOCAL_PROVISIONER, STORAGE_CLASSES
from cluster.api.storage.expected_volumes import SETTLE_SECONDS
from cluster.api.storage.local_volumes import HOSTNAME, Backing, host_of_volume, is_local, requested_backing
from cluster.api.storage.snapshots import CONTENTS
from cluster.api.storage.volume_problems import problems_of
from cluster.client.controller import Controller, Requeue
from cluster.controller_manager.context import Context
from cluster.controller_manager.volumes.kept_deletions import kept_informer
from cluster.controller_manager.volumes.local_expectation import (
    directory_of,
    expected_on,
    expected_snapshots,
    with_points,
)
from cluster.controller_manager.volumes.local_volumes import (
    DiskCapacity,
    NodeDisks,
    has_kubelet,
    hollow_capacity,
    hostname_of,
)
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.controller_manager.volumes.replica_records import RECORDS_KEY, readable_records, records_informer
from cluster.data.applications.contents import is_marked_lost, is_retained
from cluster.data.deletions.records import volume_in
from cluster.data.points.series import KEEP_POINTS
from cluster.data.replicas.survival import needs_replica
from cluster.machinery.objects import Key, Object, annotations_of, copy_object, is_being_deleted, is_ready
from cluster.machinery.quantity import BINARY_SI, Quantity
from cluster.machinery.status_errors import AlreadyExists, ApiError, NotFound

log = logging.getLogger(__name__)

CAPACITIES = resources.named("csistoragecapacities.storage.k8s.io")
NAMESPACE = "kube-system"
MIB = 2**20
PREFIX = "hanse-local-"
SETTLE = 2.0
"""Seconds between a volume change and the capacity check, so that changes are batched."""
RESYNC_INTERVAL = 300.0
"""Seconds between checks of an idle Node, because other files also use the disk."""
STEPS = 100
"""Capacity is published in hundredths of the disk, so that small changes cause no writes."""

_BY_HOME, _BY_HOST, _BY_DIRECTORY = "by-home", "by-hostname", "by-directory"


def published_capacity(disk: DiskCapacity, backing: str = Backing.DIRECTORY) -> int:
    """Return the available bytes, rounded down to a step, or to MiB below one step. An overcommitted disk has none."""
    step = max(disk.capacity // STEPS // MIB, 1) * MIB
    by_backing: dict[str, int] = {Backing.BTRFS: disk.available_for_btrfs, Backing.IMAGE: disk.available_for_images}
    available = max(by_backing.get(backing, disk.available), 0)
    return available - available % (step if available >= step else MIB)


def capacity_of(storage_class: str, node: Object, available: int) -> Object:
    """Build the CSIStorageCapacity for a node and a StorageClass."""
    name = node["metadata"]["name"]
    host = hostname_of(node)  # part of the name, because nodeTopology is immutable
    digest = hashlib.sha256(f"{storage_class}/{name}/{host}".encode()).hexdigest()[:16]
    owner = {"apiVersion": "v1", "kind": "Node", "name": name, "uid": node["metadata"]["uid"]}
    return {
        "apiVersion": CAPACITIES.api_version,
        "kind": CAPACITIES.kind,
        "metadata": {"name": f"{PREFIX}{digest}", "namespace": NAMESPACE, "ownerReferences": [owner]},
        "storageClassName": storage_class,
        "nodeTopology": {"matchLabels": {HOSTNAME: host}},
        "capacity": str(Quantity(available * 10**9, BINARY_SI)),
    }


def _node_of(published: Object) -> str:
    """Return the Node of a CSIStorageCapacity that this controller manages, or "" for any other."""
    if not published["metadata"]["name"].startswith(PREFIX):
        return ""
    return next((str(o["name"]) for o in published["metadata"].get("ownerReferences") or () if o["kind"] == "Node"), "")


def _state_of(node: Object) -> object:
    """A problem such as a missing disk changes the capacity."""
    boot = ((node.get("status") or {}).get("nodeInfo") or {}).get("bootID")
    return is_ready(node), has_kubelet(node), hostname_of(node), boot, {each.identity for each in problems_of(node)}


def _replicas_in(config_map: Object | None) -> dict[str, set[str]]:
    """Return the replicated volumes of which each node may have a directory."""
    by_node: dict[str, set[str]] = {}
    for name, record in readable_records(config_map).items():
        for node in (record.node, *record.others):
            by_node.setdefault(node, set()).add(name)
    return by_node


class LocalCapacity:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._disks = NodeDisks(context.client)
        self._nodes = context.informers.of(resources.NODES)
        self._nodes.add_index(_BY_HOST, lambda node: [hostname_of(node)])
        self._volumes = context.informers.of(VOLUMES)
        self._volumes.add_index(_BY_HOME, lambda volume: [host_of_volume(volume)] if is_local(volume) else [])
        self._volumes.add_index(_BY_DIRECTORY, lambda volume: [name] if (name := directory_of(volume)) else [])
        self._claims = context.informers.of(CLAIMS)
        self._classes = context.informers.of(STORAGE_CLASSES)
        self._capacities = context.informers.of(CAPACITIES, namespace=NAMESPACE)
        self._capacities.add_index(_BY_HOME, lambda published: [_node_of(published)])
        self.controller = Controller("local-volumes-capacity", self.reconcile, workers=5)
        self._nodes.add_handler(self.controller.enqueue, self._node_changed)
        self._volumes.add_handler(self._volume_changed, self._volume_updated, self._volume_changed)
        self._records = records_informer(context)
        self._records.add_handler(None, self._records_changed)
        self._kept = kept_informer(context)
        self._kept.add_index(_BY_HOME, lambda each: [host_of_volume(kept.volume)] if (kept := volume_in(each)) else [])
        self._kept.add_handler(self._kept_changed, None, self._kept_changed)
        self._claims.add_handler(None, self._claim_changed)
        self._namespaces = context.informers.of(resources.NAMESPACES)
        self._namespaces.add_handler(None, self._namespace_changed)
        self._classes.add_handler(self._class_changed, None, self._class_changed)
        self._capacities.add_handler(on_delete=lambda obj: self.controller.queue.add(Key("", _node_of(obj))))

    async def run(self) -> None:
        await self.controller.run()

    def _node_changed(self, old: Object, new: Object) -> None:
        if _state_of(new) != _state_of(old):
            self.controller.enqueue(new)

    def _claim_changed(self, old: Object, new: Object) -> None:
        if (rejecting := annotation(old, SELECTED_NODE)) and not annotation(new, SELECTED_NODE):
            self.controller.queue.add(Key("", rejecting))
        states = [
            (is_marked_lost(claim), is_retained(claim), is_being_deleted(claim), needs_replica(claim))
            for claim in (old, new)
        ]
        if states[0] != states[1] and (volume := self._volumes.get(Key("", new["spec"].get("volumeName") or ""))):
            self._volume_changed(volume)

    def _namespace_changed(self, old: Object, new: Object) -> None:
        if annotations_of(old).get(KEEP_POINTS) != annotations_of(new).get(KEEP_POINTS):
            for node in self._nodes.list():
                self.controller.enqueue(node)

    def _records_changed(self, old: Object, new: Object) -> None:
        before, after = _replicas_in(old), _replicas_in(new)
        for node in before.keys() | after.keys():
            if before.get(node) != after.get(node):
                self.controller.queue.add_after(Key("", node), SETTLE)

    def _kept_changed(self, secret: Object) -> None:
        if kept := volume_in(secret):
            self._volume_changed(kept.volume)

    def _volume_updated(self, old: Object, new: Object) -> None:
        if (old["spec"], old.get("status")) != (new["spec"], new.get("status")):
            self._volume_changed(new)
        if host_of_volume(old) != host_of_volume(new):
            self._volume_changed(old)

    def _volume_changed(self, volume: Object) -> None:
        for node in (
            self._nodes.by_index(_BY_HOST, host_of_volume(volume)) if directory_of(volume) or is_local(volume) else ()
        ):
            self.controller.queue.add_after(Key("", node["metadata"]["name"]), SETTLE)

    def _class_changed(self, storage_class: Object) -> None:
        if storage_class["provisioner"] == LOCAL_PROVISIONER:
            for node in self._nodes.list():
                self.controller.enqueue(node)

    async def reconcile(self, key: Key) -> Requeue | None:
        node = self._nodes.get(key)
        if node is None:
            return None  # the garbage collector deletes its objects
        try:
            disk, has_unknown = await self._disk_capacity(node)
        except ApiError as error:
            log.info("cannot get the volume capacity of node %s: %s", key.name, error)
            return Requeue(2 * SETTLE_SECONDS if is_ready(node) else RESYNC_INTERVAL)
        classes = [each for each in self._classes.list() if each["provisioner"] == LOCAL_PROVISIONER]
        sizes = {each["metadata"]["name"]: published_capacity(disk, requested_backing(each)) for each in classes}
        wanted = {c["metadata"]["name"]: c for c in (capacity_of(name, node, sizes[name]) for name in sorted(sizes))}
        for capacity in wanted.values():
            await self._write(capacity)
        for published in self._capacities.by_index(_BY_HOME, key.name):
            if published["metadata"]["name"] not in wanted:
                await self._remove(published)
        return Requeue(2 * SETTLE_SECONDS if has_unknown else RESYNC_INTERVAL)

    async def _disk_capacity(self, node: Object) -> tuple[DiskCapacity, bool]:
        """Tell the kubelet what to expect. Return its capacity, and whether it has volumes that the API lacks."""
        name, host = node["metadata"]["name"], hostname_of(node)
        if not has_kubelet(node):
            sizes = {v["metadata"]["name"]: capacity_bytes(v) for v in self._volumes.by_index(_BY_HOME, host)}
            return hollow_capacity(node, sizes), False
        on_disk = (await self._disks.disk_capacity(name)).volumes
        contents = await self._contents() if any(each.startswith("snap-") for each in on_disk) else []
        others = [volume for each in on_disk for volume in self._volumes.by_index(_BY_DIRECTORY, each)]
        replicas = _replicas_in(self._records.get(RECORDS_KEY)).get(name, ())
        kept = filter(None, map(volume_in, self._kept.by_index(_BY_HOME, host)))
        own = self._volumes.by_index(_BY_HOME, host)
        expected = expected_on(host, own, others, self._claims.get, replicas, kept)
        expected = with_points(expected, [*own, *others], self._claims.get, self._namespaces.get)
        expected |= expected_snapshots(contents, on_disk)
        disk = await self._disks.expect(name, expected)
        return disk, not disk.volumes.keys() <= expected.keys()

    async def _contents(self) -> list[Object]:
        try:
            return list((await self._client.list(CONTENTS))["items"])
        except NotFound:  # the addon for snapshots is absent
            return []

    async def _write(self, wanted: Object) -> None:
        existing = self._capacities.get(Key(NAMESPACE, wanted["metadata"]["name"]))
        if existing is None:
            try:
                await self._client.create(CAPACITIES, wanted)
            except AlreadyExists:
                log.debug("the cache does not show %s yet", wanted["metadata"]["name"])
            return
        owners = wanted["metadata"]["ownerReferences"]
        if existing["metadata"].get("ownerReferences") != owners or existing.get("capacity") != wanted["capacity"]:
            changed = {**copy_object(existing), "capacity": wanted["capacity"]}
            changed["metadata"]["ownerReferences"] = owners
            await self._client.update(CAPACITIES, changed)

    async def _remove(self, published: Object) -> None:
        try:
            await self._client.delete(CAPACITIES, published["metadata"]["name"], namespace=NAMESPACE)
        except NotFound:
            return
