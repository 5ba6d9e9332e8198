"""Play one history against a cluster, and observe what changes in each step."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.controller_manager.pods import is_active
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import ApiError
from tests.compare.controllers import views
from tests.compare.controllers.kubelet import APPLIES_TO, Kubelet
from tests.compare.controllers.steps import manifest, patch, resource_of
from tests.compare.suite import Scenario

WORKLOADS = ("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "CronJob")
OBSERVED = (
    *WORKLOADS,
    *("Pod", "ControllerRevision", "PersistentVolumeClaim", "ConfigMap"),
    *("Endpoints", "EndpointSlice", "PodDisruptionBudget", "ResourceQuota"),
)


@dataclass(frozen=True)
class Cluster:
    client: ApiClient
    objects: Callable[[resources.Resource, str], Sequence[Object]]
    """Lists the objects of a namespace, as of the last `settle` at least."""
    settle: Callable[[], Awaitable[None]]
    """Waits until the controllers have nothing left to do."""


class Player:
    """
    A history runs in a namespace with its name. Its input has these keys.

    steps: From steps.py.
    nodes: The Nodes to which new Pods are bound in turn. Without it, a scheduler binds them.
    random_placement: The choice of Nodes is not compared.
    """

    def __init__(self, cluster: Cluster, history: Scenario) -> None:
        self._cluster, self._client = cluster, cluster.client
        self._namespace, self._history = history.name, history.input
        self._names = views.Names()
        self._kubelet = Kubelet(cluster.client, self._names.pod_numbers)
        self._resyncs = 0

    async def play(self) -> Object:
        await self._client.create(resources.NAMESPACES, manifest("Namespace", self._namespace))
        observations, before = {}, {}
        events = views.EventLog(self._names, name_pods=not self._history.get("random_placement"))
        for number, step in enumerate(self._history["steps"]):
            failure = {}
            try:
                for action in step["actions"]:
                    await self._perform(action)
            except ApiError as error:  # the sides have diverged, or the history is invalid
                failure = {"failure": self._names.text(str(error))}
            await self._settle()
            after = self._view()
            news = events.news(self._cluster.objects(resources.EVENTS, self._namespace))
            observations[f"{number:02} {step['title']}"] = {**views.changes(before, after), "Events": news, **failure}
            before = after
        return observations

    async def _settle(self) -> None:
        nodes = self._history.get("nodes")
        await self._cluster.settle()
        while (pods := self._names.learn(self._list(*OBSERVED))) and nodes:
            for pod in filter(is_active, pods):
                await self._kubelet.accept(pod, nodes[self._number(pod) % len(nodes)])
            await self._cluster.settle()

    def _view(self) -> Object:
        view = views.objects_view(self._list(*OBSERVED), self._names, pod_status="nodes" not in self._history)
        return views.without_placement(view) if self._history.get("random_placement") else view

    async def _perform(self, action: Object) -> None:
        if action["do"] == "settle":
            await self._cluster.settle()
        elif action["do"] == "resync":
            self._resyncs += 1
            change = {"metadata": {"labels": {views.RESYNC_LABEL: str(self._resyncs)}}}
            for obj in self._list(*WORKLOADS):
                await self._write(patch("", "", change), obj["kind"], obj["metadata"]["name"])
        elif action["do"] == "pods":
            pods = sorted(filter(APPLIES_TO[action["verb"]], self._list("Pod")), key=self._number)
            for pod in _picked(pods, action["pick"]):
                await getattr(self._kubelet, action["verb"])(pod, **action["arguments"])
        elif action["do"] == "one":
            names = sorted((obj["metadata"]["name"] for obj in self._list(action["kind"])), key=self._names.text)
            for name in _picked(names, action["pick"]):
                await self._write(action["action"], action["kind"], name)
        elif action["do"] == "create":
            obj = copy_object(action["object"])
            if resource_of(obj["kind"]).namespaced:
                obj["metadata"]["namespace"] = self._namespace
            for reference in obj["metadata"].get("ownerReferences") or ():
                uids = {owner["metadata"]["name"]: owner["metadata"]["uid"] for owner in self._list(reference["kind"])}
                reference["uid"] = uids.get(reference["name"], f"uid-of-{reference['name']}")
            await self._client.create(resource_of(obj["kind"]), obj)
        else:
            await self._write(action, action["kind"], action["name"])

    async def _write(self, action: Object, kind: str, name: str) -> None:
        resource = resource_of(kind)
        namespace = self._namespace if resource.namespaced else ""
        if action["do"] == "delete":
            await self._client.delete(
                resource, name, namespace=namespace, options={"propagationPolicy": action["policy"]}
            )
        else:
            await self._client.patch(resource, name, action["change"], namespace=namespace, **action["options"])

    def _list(self, *kinds: str) -> list[Object]:
        return [obj for kind in kinds for obj in self._cluster.objects(resource_of(kind), self._namespace)]

    def _number(self, pod: Object) -> int:
        return self._names.pod_numbers.get(pod["metadata"]["uid"], 0)


def _picked(candidates: Sequence, pick: int | None) -> Sequence:
    return candidates if pick is None or not candidates else [candidates[pick % len(candidates)]]
