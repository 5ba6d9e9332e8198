"""
Finalizes terminating Namespaces in the federation: deletes templates first, then federation objects except Placements.

The placement controller deletes Placements as members report, or moves pending tombstones out of the namespace. See
cluster.client.namespace_deletion for how a namespace is emptied.
"""

from cluster.api.resources import Resource
from cluster.client.controller import Controller, Requeue
from cluster.client.informer import Informer
from cluster.client.namespace_deletion import EmptyNamespaces
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from federation.api.kinds import GROUP
from federation.api.resources import PLACEMENTS

RETRY = 1.0  # seconds before remaining objects are checked again


class NamespaceDeletionController:
    """Empties terminating Namespaces. The caller runs the Namespace informer."""

    def __init__(self, client: ApiClient, namespaces: Informer) -> None:
        self._emptying = EmptyNamespaces(client, stage_of)
        self._namespaces = namespaces
        self._controller = Controller("end-namespaces", self.reconcile, workers=4)
        namespaces.add_handler(self._enqueue, lambda _, new: self._enqueue(new))

    async def run(self) -> None:
        await self._controller.run()

    def _enqueue(self, namespace: Object) -> None:
        if namespace["metadata"].get("deletionTimestamp"):
            self._controller.enqueue(namespace)

    async def reconcile(self, key: Key) -> Requeue | None:
        remains = await self._emptying.end(self._namespaces.get(key))
        return None if remains.empty else Requeue(RETRY)


def stage_of(resource: Resource) -> int | None:
    """Return the deletion stage of a resource. Policies go last, or remaining templates would be rescheduled."""
    if resource.group != GROUP:
        return 0
    return None if resource.plural == PLACEMENTS.plural else 1
