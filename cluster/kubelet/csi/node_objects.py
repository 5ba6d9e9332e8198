"""
Publish this node's CSI drivers: the CSINode object, and the Node's ID annotation and topology labels.

Source: upstream pkg/volume/csi/nodeinfomanager.
"""

import asyncio
from collections.abc import Callable

import orjson

from cluster.api import resources
from cluster.api.storage.cloud_volumes import DRIVERS
from cluster.client.rest import ApiClient
from cluster.kubelet.generated import csi_pb2 as api
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, Conflict, NotFound

CSI_NODES = resources.named("csinodes.storage.k8s.io")
NODE_ID = "csi.volume.kubernetes.io/nodeid"
MIGRATED_PLUGINS = "storage.alpha.kubernetes.io/migrated-plugins"
"""On the CSINode: the in-tree plugins whose volumes count toward the limits of their CSI drivers."""
_MAX_LIMIT = 2**31 - 1


class TopologyCollision(Exception):
    """A driver's topology conflicts with an existing Node label. One of them must be corrected."""


class CsiNodeObjects:
    def __init__(self, client: ApiClient, node_name: str) -> None:
        self._client, self._name = client, node_name
        self._lock = asyncio.Lock()

    async def prepare(self) -> None:
        """Create the CSINode, which shows schedulers that no driver is installed yet. Raises ApiError."""
        metadata = await self._metadata()
        try:
            # The garbage collector would delete a CSINode that an earlier Node with this name owns.
            await self._client.patch(CSI_NODES, self._name, {"metadata": metadata})
        except NotFound:
            await self._create()

    async def add(self, driver: str, info: api.InfoResponse) -> None:
        """Add a driver to the CSINode and the Node. Raises ApiError or TopologyCollision."""
        topology = dict(info.accessible_topology.segments)
        known: Object = {"name": driver, "nodeID": info.node_id, "topologyKeys": sorted(topology)}
        entry = _with_volume_limit(known, info.max_volumes_per_node)
        await self._update_node(driver, info.node_id, topology)
        # Only an entry's limit is mutable, so an entry that differs otherwise is removed first.
        await self._change(lambda drivers: [d for d in drivers if d["name"] != driver or _is_same(d, entry)])
        await self._change(lambda drivers: [*(d for d in drivers if d["name"] != driver), entry])

    async def limit(self, driver: str, max_volumes: int) -> None:
        """Set the driver's volume limit; 0 means unlimited. Raises ApiError."""
        await self._change(
            lambda drivers: [_with_volume_limit(d, max_volumes) if d["name"] == driver else d for d in drivers]
        )

    async def remove(self, driver: str) -> None:
        """Remove a driver from the CSINode and the Node. Raises ApiError."""
        await self._change(lambda drivers: [d for d in drivers if d["name"] != driver])
        await self._update_node(driver, "", {})

    async def _change(self, change: Callable[[list[Object]], list[Object]]) -> None:
        async with self._lock:
            while True:
                try:
                    csi_node = await self._client.get(CSI_NODES, self._name)
                except NotFound:
                    csi_node = await self._create()
                before = (csi_node.get("spec") or {}).get("drivers") or []
                if (after := change(list(before))) == before:
                    return
                try:
                    await self._client.update(CSI_NODES, {**csi_node, "spec": {"drivers": after}})
                except Conflict:
                    continue
                return

    async def _metadata(self) -> Object:
        node = await self._client.get(resources.NODES, self._name)
        owner = {"apiVersion": "v1", "kind": "Node", "name": self._name, "uid": node["metadata"]["uid"]}
        annotations = {MIGRATED_PLUGINS: ",".join(sorted(DRIVERS))}
        return {"name": self._name, "ownerReferences": [owner], "annotations": annotations}

    async def _create(self) -> Object:
        body = {"metadata": await self._metadata(), "spec": {"drivers": []}}
        try:
            return await self._client.create(CSI_NODES, body)
        except AlreadyExists:
            return await self._client.get(CSI_NODES, self._name)

    async def _update_node(self, driver: str, node_id: str, topology: dict[str, str]) -> None:
        """
        Update the Node's annotation and labels.

        An empty `node_id` removes the driver from the annotation. Labels stay, because volumes may refer to them.
        """
        async with self._lock:
            metadata = (await self._client.get(resources.NODES, self._name))["metadata"]
            labels, text = metadata.get("labels") or {}, (metadata.get("annotations") or {}).get(NODE_ID)
            for key, value in topology.items():
                if labels.get(key, value) != value:
                    reported = f'driver reported "{key}":"{value}" but existing label is "{key}":"{labels[key]}"'
                    raise TopologyCollision(f"detected topology value collision: {reported}")
            ids = orjson.loads(text) if text else {}
            after = {**{name: known for name, known in ids.items() if name != driver}}
            if node_id:
                after[driver] = node_id
            if after == ids and all(labels.get(key) == value for key, value in topology.items()):
                return
            note = orjson.dumps(after, option=orjson.OPT_SORT_KEYS).decode() if after else None
            patch = {"metadata": {"annotations": {NODE_ID: note}, "labels": topology}}
            await self._client.patch(resources.NODES, self._name, patch)


def _with_volume_limit(entry: Object, max_volumes: int) -> Object:
    kept = {field: value for field, value in entry.items() if field != "allocatable"}
    return {**kept, "allocatable": {"count": min(max_volumes, _MAX_LIMIT)}} if max_volumes > 0 else kept


def _is_same(first: Object, other: Object) -> bool:
    return {**first, "allocatable": None} == {**other, "allocatable": None}
