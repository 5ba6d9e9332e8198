"""
Run the VolumeSnapshot controllers while the snapshot addon's CRDs are installed.

If the CRDs were installed by other means, the cluster has its own snapshot controller and this one stays idle.
"""

import asyncio

from cluster.api import resources
from cluster.api.storage import snapshots as kinds
from cluster.client.informer import Informer
from cluster.controller_manager.context import Context
from cluster.controller_manager.snapshots.local_contents import LocalContents
from cluster.controller_manager.snapshots.snapshots import Snapshots
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.machinery.objects import Key, Object

DEFINITIONS = resources.named("customresourcedefinitions.apiextensions.k8s.io")


class SnapshotController:
    def __init__(self, context: Context) -> None:
        self._client, self._events = context.client, context.events("snapshot-controller")
        self._claims, self._volumes = context.informers.of(CLAIMS), context.informers.of(VOLUMES)
        self._nodes = context.informers.of(resources.NODES)
        selector = f"metadata.name={kinds.SNAPSHOTS.qualified}"
        self._definition = context.informers.of(DEFINITIONS, field_selector=selector)
        self._changed = asyncio.Event()
        self._snapshots: Snapshots | None = None
        self._local: LocalContents | None = None
        self._nodes.add_handler(self._node_changed, None, self._node_changed)
        self._definition.add_handler(
            self._definition_changed, lambda _, new: self._definition_changed(new), self._definition_changed
        )
        self._claims.add_handler(self._claim_changed, lambda _, new: self._claim_changed(new), self._claim_changed)

    async def run(self) -> None:
        while True:
            await self._until(wanted=True)
            work, end = asyncio.create_task(self._work()), asyncio.create_task(self._until(wanted=False))
            try:
                await asyncio.wait({work, end}, return_when=asyncio.FIRST_COMPLETED)
                if work.done():
                    work.result()
            finally:
                work.cancel()
                end.cancel()
                await asyncio.gather(work, end, return_exceptions=True)

    def _definition_changed(self, _: Object) -> None:
        self._changed.set()

    async def _until(self, *, wanted: bool) -> None:
        while self._is_wanted() != wanted:
            self._changed.clear()
            await self._changed.wait()

    def _is_wanted(self) -> bool:
        definition = self._definition.get(Key("", kinds.SNAPSHOTS.qualified))
        return definition is not None and (definition["metadata"].get("labels") or {}).get(kinds.LABEL) == "true"

    def _claim_changed(self, claim: Object) -> None:
        if self._snapshots is not None:
            self._snapshots.claim_changed(claim)

    def _node_changed(self, node: Object) -> None:
        if self._local is not None:
            self._local.node_changed(node)

    async def _work(self) -> None:
        snapshots = Snapshots(self._client, self._events, self._claims, self._volumes)
        local = LocalContents(
            self._client, self._events, snapshots.contents, snapshots.classes, self._volumes, self._nodes
        )
        informers: tuple[Informer, ...] = (snapshots.snapshots, snapshots.contents, snapshots.classes)
        self._snapshots, self._local = snapshots, local
        try:
            async with asyncio.TaskGroup() as tasks:
                for informer in informers:
                    tasks.create_task(informer.run())
                for informer in informers:
                    await informer.wait_synced()
                tasks.create_task(snapshots.controller.run())
                tasks.create_task(local.controller.run())
        finally:
            self._snapshots = self._local = None
