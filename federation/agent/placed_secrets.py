"""
Watches each Secret that a Placement assigns to this member. Agents cannot read any other Secret.

Presents them to `Templates` as one informer. Modelled on the kubelet's per-Secret watches.
"""

import asyncio

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, key_of
from federation.placement.assignments import cluster_assignment


class PlacedSecrets(Informer):
    """An informer for the Secrets placed on this member. The caller runs the `placements` informer."""

    def __init__(self, client: ApiClient, placements: Informer, cluster: str) -> None:
        super().__init__(client, resources.SECRETS)
        self._placements, self._cluster = placements, cluster
        self._wanted: set[Key] = set()
        self._names: dict[Key, set[Key]] = {}
        """The Secrets that each Placement needs."""
        self._watches: dict[Key, asyncio.Task[None]] = {}
        self._changed = asyncio.Event()
        placements.add_handler(
            self._on_placement_change, lambda _, new: self._on_placement_change(new), self._on_placement_delete
        )

    async def run(self) -> None:
        """Run until cancelled."""
        await self._placements.wait_synced()
        async with asyncio.TaskGroup() as tasks:
            first = [self._watch_one(tasks, key) for key in list(self._wanted)]
            for informer in first:
                await informer.wait_synced()
            self._synced.set()
            while True:
                for key in [key for key in self._watches if key not in self._wanted]:
                    self._watches.pop(key).cancel()
                    self._remove(key, None)
                for key in [key for key in self._wanted if key not in self._watches]:
                    self._watch_one(tasks, key)
                await self._changed.wait()
                self._changed.clear()

    def _watch_one(self, tasks: asyncio.TaskGroup, key: Key) -> Informer:
        only = f"metadata.name={key.name}"
        informer = Informer(self._client, resources.SECRETS, namespace=key.namespace, field_selector=only)
        informer.add_handler(self._take_one, lambda _, new: self._take_one(new), self._on_secret_deleted)
        self._watches[key] = tasks.create_task(informer.run(), name=f"secret {key.namespace}/{key.name}")
        return informer

    def _take_one(self, secret: Object) -> None:
        self._put(key_of(secret), secret)

    def _on_secret_deleted(self, secret: Object) -> None:
        self._remove(key_of(secret), secret)

    def _on_placement_change(self, placement: Object) -> None:
        template = placement["spec"]["template"]
        if (template["apiVersion"], template["kind"]) != ("v1", "Secret"):
            return
        part = cluster_assignment(placement, self._cluster)
        if part.assignment is None and not part.evicting:
            self._on_placement_delete(placement)
            return
        self._set_needed_secrets(key_of(placement), {template["name"], *part.release.snapshots})

    def _on_placement_delete(self, placement: Object) -> None:
        self._set_needed_secrets(key_of(placement), set())

    def _set_needed_secrets(self, home: Key, names: set[str]) -> None:
        """Record the Secrets that one Placement needs: its template, and the snapshots of the released version."""
        before, after = self._names.pop(home, set()), {Key(home.namespace, name) for name in names}
        if after:
            self._names[home] = after
        if before != after:
            self._wanted -= before
            self._wanted |= after
            self._changed.set()
