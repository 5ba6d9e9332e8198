"""
Create the claims for Pods' generic ephemeral volumes. Each claim is owned by its Pod and deleted with it.

Source: kube-controller-manager, pkg/controller/volume/ephemeral.
"""

from cluster.api import resources
from cluster.client.controller import Controller, is_being_emptied
from cluster.controller_manager.context import Context
from cluster.controller_manager.ownership import owner_reference
from cluster.controller_manager.volumes.protection import CLAIMS, PODS_BY_CLAIM, claim_index
from cluster.machinery.objects import Key, Object, controller_of, copy_object, is_being_deleted, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError


def claim_for(pod: Object, volume: Object) -> Object:
    """The claim to create for one of the Pod's ephemeral volumes."""
    template = volume["ephemeral"]["volumeClaimTemplate"]
    template_metadata = template.get("metadata") or {}
    namespace, name = key_of(pod)
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {
            "namespace": namespace,
            "name": f"{name}-{volume['name']}",
            "ownerReferences": [owner_reference(pod, resources.PODS)],
            **{
                part: dict(template_metadata[part]) for part in ("annotations", "labels") if template_metadata.get(part)
            },
        },
        "spec": copy_object(template["spec"]),
    }


class EphemeralClaimController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._events = context.events("ephemeral_volume")
        self._claims = context.informers.of(CLAIMS)
        self._pods = context.informers.of(resources.PODS)
        self._pods.add_index(PODS_BY_CLAIM, claim_index)
        self.controller = Controller("ephemeral-volume", self.reconcile, workers=5)
        self._pods.add_handler(self._pod_changed, lambda _, new: self._pod_changed(new))
        self._claims.add_handler(on_delete=self._claim_deleted)

    async def run(self) -> None:
        await self.controller.run()

    def _pod_changed(self, pod: Object) -> None:
        if not is_being_deleted(pod) and any(v.get("ephemeral") for v in pod["spec"].get("volumes") or ()):
            self.controller.enqueue(pod)

    def _claim_deleted(self, claim: Object) -> None:
        for pod in self._pods.by_index(PODS_BY_CLAIM, str(key_of(claim))):
            self._pod_changed(pod)

    async def reconcile(self, key: Key) -> None:
        pod = self._pods.get(key)
        if pod is None or is_being_deleted(pod):
            return
        for volume in pod["spec"].get("volumes") or ():
            if volume.get("ephemeral"):
                await self._provide(pod, volume)

    async def _provide(self, pod: Object, volume: Object) -> None:
        claim = claim_for(pod, volume)
        existing = self._claims.get(key_of(claim))
        if existing is None:
            try:
                await self._client.create(CLAIMS, claim)
            except AlreadyExists:
                raise  # stale cache or a name conflict: the next sync determines which
            except ApiError as error:
                if not is_being_emptied(error):
                    self._report_failure(pod, volume, f"create PVC {claim['metadata']['name']}: {error}")
                raise
        elif (controller_of(existing) or {}).get("uid") != pod["metadata"]["uid"]:
            # The claim may belong to a former Pod with the same name. Its deletion requeues this Pod.
            message = f"PVC {key_of(claim)} was not created for pod {key_of(pod)} (pod is not owner)"
            self._report_failure(pod, volume, message)

    def _report_failure(self, pod: Object, volume: Object, message: str) -> None:
        self._events.record(pod, "Warning", "FailedBinding", f"ephemeral volume {volume['name']}: {message}")
