"""The Deployments and Services of the scale test."""

import asyncio
import itertools
import logging
import math
import time

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, is_ready
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

REPLICAS = 30
_DEPLOYMENTS_PER_NAMESPACE = 100
_DEPLOYMENTS_PER_SERVICE = 5
_ROLLOUT_SECONDS = 6.0
"""The interval between rolling updates, which replace 5 Pods a second on average."""


def deployment(key: Key, replicas: int) -> Object:
    container = {
        "name": "web",
        "image": f"registry.invalid/{key.name}:1",
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": f"SETTING_{at}", "value": f"{key.name}-{at}"} for at in range(4)],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": "http"}},
    }
    labels = {"app": key.name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return _object(resources.DEPLOYMENTS, key, spec)


def _service(key: Key) -> Object:
    spec = {"selector": {"app": key.name}, "ports": [{"port": 80, "targetPort": "http"}]}
    return _object(resources.SERVICES, key, spec)


def _object(resource: resources.Resource, key: Key, spec: Object) -> Object:
    metadata = {"namespace": key.namespace, "name": key.name}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, "spec": spec}


def _is_complete(obj: Object | None, generation: int) -> bool:
    if obj is None or (status := obj.get("status") or {}).get("observedGeneration", 0) < generation:
        return False
    counts = ("replicas", "updatedReplicas", "availableReplicas")
    return all(status.get(count) == obj["spec"]["replicas"] for count in counts)


class Workload:
    """Start `deployments.run` in a task before any other call."""

    def __init__(self, client: ApiClient, pods: int) -> None:
        self._client, self.pods = client, pods
        self.deployments = Informer(client, resources.DEPLOYMENTS, last_backoff=1.0)
        self._keys = [
            Key(f"team-{at // _DEPLOYMENTS_PER_NAMESPACE}", f"app-{at}") for at in range(math.ceil(pods / REPLICAS))
        ]
        self._unfinished: dict[Key, int] = {}
        """The generation that each Deployment has yet to roll out."""
        self._rollouts = itertools.count()

    def unfinished(self) -> set[Key]:
        self._unfinished = {
            key: generation
            for key, generation in self._unfinished.items()
            if not _is_complete(self.deployments.get(key), generation)
        }
        return set(self._unfinished)

    def available(self) -> int:
        return sum((obj.get("status") or {}).get("availableReplicas", 0) for obj in self.deployments.list())

    async def fill(self, pending: int, seconds: float) -> None:
        """
        Create the Deployments as fast as the cluster completes them, with about `pending` Pods in progress.

        After `seconds`, create no more and reduce `pods` to the number created.
        """
        deadline = time.monotonic() + seconds
        for name in sorted({key.namespace for key in self._keys}):
            await self._client.create(resources.NAMESPACES, _object(resources.NAMESPACES, Key("", name), {}))
        for at, key in enumerate(self._keys):
            await self._wait_for_at_most(max(0, pending // REPLICAS - 1))
            if at % _DEPLOYMENTS_PER_SERVICE == 0:
                await self._client.create(resources.SERVICES, _service(key))
            await self._client.create(resources.DEPLOYMENTS, deployment(key, min(REPLICAS, self.pods - at * REPLICAS)))
            self._unfinished[key] = 1
            if time.monotonic() > deadline:
                self._keys, self.pods = self._keys[: at + 1], min(self.pods, (at + 1) * REPLICAS)
                break
        await self.settle()

    async def settle(self) -> None:
        await self._wait_for_at_most(0)

    async def _wait_for_at_most(self, deployments: int) -> None:
        while len(self.unfinished()) > deployments:  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    async def roll_out(self) -> Key:
        """Start a rolling update of the next Deployment. Raises ApiError."""
        number = next(self._rollouts)
        key = self._keys[number % len(self._keys)]
        patch = {"spec": {"template": {"metadata": {"annotations": {"rollout": str(number)}}}}}
        changed = await self._client.patch(resources.DEPLOYMENTS, key.name, patch, namespace=key.namespace)
        self._unfinished[key] = changed["metadata"]["generation"]
        return key

    async def keep_rolling(self, stop: asyncio.Event) -> None:
        while not stop.is_set():
            try:
                await self.roll_out()
            except ApiError as error:
                log.warning("cannot start a rolling update: %s", error)
            await asyncio.sleep(_ROLLOUT_SECONDS)

    async def count_pods(self) -> tuple[int, int]:
        """List the Pods, and return how many exist and how many are Ready."""
        total, ready, token = 0, 0, ""
        while True:
            page = await self._client.list(resources.PODS, limit=500, continue_=token)
            total += len(page["items"])
            ready += sum(map(is_ready, page["items"]))
            if not (token := page["metadata"].get("continue")):
                return total, ready
