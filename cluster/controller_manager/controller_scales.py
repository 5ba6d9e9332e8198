"""
Find the desired replica count of a Pod's controller, using the scale subresource for custom resources.

Source: kube-controller-manager, pkg/controller/disruption, finders.
"""

from collections.abc import Callable

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.discovery import preferred_resources
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Key, Object, controller_of
from cluster.machinery.status_errors import NotFound

_WITH_REPLICAS = (
    resources.DEPLOYMENTS,
    resources.REPLICA_SETS,
    resources.named("statefulsets.apps"),
    resources.named("replicationcontrollers"),
)


def _replicas(owner: Object) -> int:
    replicas = (owner.get("spec") or {}).get("replicas")
    return 1 if replicas is None else int(replicas)


class ControllerScales:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._informers = {r.kind: context.informers.of(r) for r in _WITH_REPLICAS}
        self._served: dict[tuple[str, str], Resource] = {}
        """Other kinds that control Pods, by group and kind."""

    def on_change(self, notify: Callable[[Object], None]) -> None:
        def updated(old: Object, new: Object) -> None:
            if _replicas(old) != _replicas(new):
                notify(new)

        for informer in self._informers.values():
            informer.add_handler(notify, updated)

    async def of(self, reference: Object, pod: Key) -> dict[str, int]:
        """
        Return the desired replicas by controller UID; empty if the controller was deleted.

        Raises ApiError if the controller has no scale subresource.
        """
        group = str(reference["apiVersion"]).rpartition("/")[0]
        informer = self._informers.get(reference["kind"])
        if informer is None or informer.resource.group != group:
            return await self._from_scale_subresource(reference, group, pod.namespace)
        owner = informer.get(Key(pod.namespace, reference["name"]))
        if owner is None or owner["metadata"]["uid"] != reference["uid"]:
            return {}
        parent = controller_of(owner)
        if parent is not None and parent["kind"] == resources.DEPLOYMENTS.kind:
            parent_scale = await self.of(parent, pod)
            if parent_scale:
                return {**parent_scale, reference["uid"]: 0}  # already in the Deployment's count
        return {reference["uid"]: _replicas(owner)}

    async def _from_scale_subresource(self, reference: Object, group: str, namespace: str) -> dict[str, int]:
        resource = self._served.get((group, reference["kind"]))
        if resource is None:
            self._served = {(r.group, r.kind): r for r in (await preferred_resources(self._client))[0]}
            resource = self._served.get((group, reference["kind"]))
        if resource is None:
            raise NotFound(f"the pods' controller kind {reference['apiVersion']} {reference['kind']} is not served")
        try:
            scale = await self._client.get(resource, reference["name"], namespace=namespace, subresource="scale")
        except NotFound:
            try:
                await self._client.get(resource, reference["name"], namespace=namespace)
            except NotFound:
                return {}
            raise NotFound(f"{resource.qualified} does not implement the scale subresource") from None
        if scale["metadata"].get("uid") != reference["uid"]:
            return {}
        return {reference["uid"]: int((scale.get("spec") or {}).get("replicas") or 0)}
