"""Watches the Ingresses and Gateways that may request certificates."""

import asyncio
from collections.abc import Callable

from cluster.acme.requests import Request, requests_of
from cluster.api import resources
from cluster.api.gateway_api.kinds import GATEWAYS
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.client.served_kinds import ServedKinds
from cluster.machinery.objects import Key, Object

INGRESSES = resources.named("ingresses.networking.k8s.io")


def on_any_change(informer: Informer, call: Callable[[Object], None]) -> None:
    informer.add_handler(call, lambda _, new: call(new), call)


class Sources:
    """`gateway_kinds` are the other kinds of Gateway API that the solver reads."""

    def __init__(self, client: ApiClient, *gateway_kinds: Resource) -> None:
        self.changed = asyncio.Event()
        self.revision = 0
        """Increases with every change."""
        self.ingresses = Informer(client, INGRESSES)
        # A change of an annotation does not increase the generation, so all updates count.
        self.gateway_api = ServedKinds(client, (GATEWAYS, *gateway_kinds), self._notify, statuses=True)
        self.follow(self.ingresses)

    def follow(self, informer: Informer) -> None:
        """Check all requests again whenever one of the informer's objects changes, apart from its status."""
        informer.add_handler(self._notify, self._updated, self._notify)

    def _updated(self, old: Object, new: Object) -> None:
        fields = ("uid", "labels", "annotations", "deletionTimestamp")
        if old.get("spec") != new.get("spec") or any(old["metadata"].get(f) != new["metadata"].get(f) for f in fields):
            self._notify(new)

    def _notify(self, _: Object | None) -> None:
        self.revision += 1
        self.changed.set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.ingresses.run(), name="Ingresses for certificates")
            tasks.create_task(self.gateway_api.run(), name="Gateways for certificates")

    async def requests(self) -> dict[Key, Request]:
        """Wait until all objects are known, clear `changed` and return the requests by Secret."""
        await self.ingresses.wait_synced()
        await self.gateway_api.wait_known()
        self.changed.clear()
        while not self.gateway_api.has_synced:
            await self.changed.wait()
            self.changed.clear()
        return requests_of([*self.ingresses.list(), *self.gateway_api.list(GATEWAYS)])
