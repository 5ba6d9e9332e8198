"""The Namespace controller: empties and finalizes terminating Namespaces (see cluster.client.namespace_deletion)."""

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.controller import Controller, Requeue
from cluster.client.namespace_deletion import EmptyNamespaces
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Key, Object, key_of

RETRY = 5.0  # seconds between checks for remaining objects
SHORT_RETRY = 1.0  # seconds, when only SELF_TERMINATING resources remain
SELF_TERMINATING = {"pods", "persistentvolumeclaims"}
"""Resources that finish deleting by themselves: Pods stop and release their claims."""


class NamespaceController:
    def __init__(self, context: Context) -> None:
        self._emptying = EmptyNamespaces(context.client, pods_first)
        self._namespaces = context.informers.of(resources.NAMESPACES)
        self.controller = Controller("namespace", self.reconcile, workers=10)
        self._delay = context.settings.namespace_deletion_delay
        self._namespaces.add_handler(self._on_change, lambda _, new: self._on_change(new))

    def _on_change(self, namespace: Object) -> None:
        # As upstream, wait first: `kubectl delete -f` deletes the Namespace and then each of the objects in it, and
        # fails if they are already gone. The other API servers also need time to start rejecting new objects.
        if namespace["metadata"].get("deletionTimestamp"):
            self.controller.queue.add_after(key_of(namespace), self._delay)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> Requeue | None:
        remains = await self._emptying.end(self._namespaces.get(key))
        if remains.empty:
            return None
        return Requeue(SHORT_RETRY if set(remains.counts) <= SELF_TERMINATING else RETRY)


def pods_first(resource: Resource) -> int:
    """Order Pods first for deletion, so that the resources they use outlive them."""
    return 0 if resource.qualified == "pods" else 1
