"""
Set the TTL for which kubelets may cache Secrets and ConfigMaps. It grows with the number of Nodes.

`ttl_for` is pure. Source: kube-controller-manager, pkg/controller/ttl.
"""

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.controller_manager.context import Context, enqueue_all
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import NotFound

ANNOTATION = "node.alpha.kubernetes.io/ttl"
_STEPS = ((0, 100, 0), (90, 500, 15), (450, 1000, 30), (900, 2000, 60), (1800, 2**31, 300))
"""Minimum Nodes, maximum Nodes and TTL in seconds. The ranges overlap to prevent flapping."""


def ttl_for(nodes: int, before: int) -> int:
    """Return the TTL in seconds, keeping `before` while it is valid for the Node count."""
    fitting = [seconds for fewest, most, seconds in _STEPS if fewest <= nodes <= most]
    return before if before in fitting else fitting[0]


class NodeTtlController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._seconds = 0
        self._nodes = context.informers.of(resources.NODES)
        self.controller = Controller("ttl", self.reconcile, workers=5)
        enqueue_all(self.controller, self._nodes)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> None:
        node = self._nodes.get(key)
        self._seconds = ttl_for(len(self._nodes), self._seconds)
        wanted = str(self._seconds)
        if node is None or (node["metadata"].get("annotations") or {}).get(ANNOTATION) == wanted:
            return
        try:
            await self._client.patch(resources.NODES, key.name, {"metadata": {"annotations": {ANNOTATION: wanted}}})
        except NotFound:
            return
