"""
Record an Event on claims that are waiting for expansion.

The driver's external-resizer expands the volume, then the kubelet expands the file system. The local provisioner
expands volumes of the class `local`. Source: kube-controller-manager, pkg/controller/volume/expand.
"""

from cluster.api.storage.annotations import PROVISIONED_BY, RESIZER
from cluster.api.storage.claims import annotation, requested_bytes
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.cloud_volumes import DRIVERS, in_tree_plugin
from cluster.client.controller import Controller
from cluster.controller_manager.context import Context
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.quantity import Quantity


def needs_expansion(claim: Object) -> bool:
    """Return whether a bound claim requests more than its current capacity."""
    status = claim.get("status") or {}
    capacity = Quantity.parse((status.get("capacity") or {}).get("storage") or 0).value
    return status.get("phase") == "Bound" and requested_bytes(claim) > capacity


class ExpansionController:
    def __init__(self, context: Context) -> None:
        self._client, self._events = context.client, context.events("volume_expand")
        self._claims, self._volumes = context.informers.of(CLAIMS), context.informers.of(VOLUMES)
        self._controller = Controller("persistentvolume-expander", self.reconcile, workers=1)
        self._claims.add_handler(self._on_add, self._on_update)

    async def run(self) -> None:
        await self._controller.run()

    def _on_add(self, claim: Object) -> None:
        if needs_expansion(claim):
            self._controller.enqueue(claim)

    def _on_update(self, old: Object, new: Object) -> None:
        if needs_expansion(new) and requested_bytes(new) > requested_bytes(old):
            self._controller.enqueue(new)

    async def reconcile(self, key: Key) -> None:
        claim = self._claims.get(key)
        if claim is None or not needs_expansion(claim):
            return
        volume = self._volumes.get(Key("", claim["spec"].get("volumeName") or ""))
        if volume is None or annotation(volume, PROVISIONED_BY) == LOCAL_PROVISIONER:
            return
        text = "waiting for an external controller to expand this PVC"
        if old := in_tree_plugin(volume):
            text = f"CSI migration enabled for {old}; waiting for external resizer to expand the pvc"
            await self._name_resizer(claim, DRIVERS[old])
        self._events.record(claim, "Normal", "ExternalExpanding", text)

    async def _name_resizer(self, claim: Object, driver: str) -> None:
        """Annotate the claim with its driver. Otherwise the external-resizer ignores a migrated volume."""
        if annotation(claim, RESIZER) != driver:
            namespace, name = key_of(claim)
            patch = {"metadata": {"annotations": {RESIZER: driver}}}
            await self._client.patch(CLAIMS, name, patch, namespace=namespace, subresource="status")
