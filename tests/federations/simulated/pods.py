"""A Deployment controller and a Pod quota for a fake member. Pods start after a delay, and never with a bad image."""

import asyncio
import math
import random
from collections.abc import Callable
from dataclasses import dataclass

from cluster.api import resources
from cluster.api.resources import DEPLOYMENTS
from cluster.machinery.objects import Key, Object, key_of
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.store import Change, place_of

QUOTAS = resources.named("resourcequotas")
BAD = "bad"
"""Images with this word in their tag never become ready."""


@dataclass
class Pod:
    image: str
    ready: bool = False


def budget_of(deployment: Object) -> tuple[int, int]:
    """Return maxSurge and maxUnavailable in Pods, rounded as upstream does."""
    spec = deployment["spec"]
    given = (spec.get("strategy") or {}).get("rollingUpdate") or {}

    def pods(field: str, rounding: Callable[[float], int]) -> int:
        value = given.get(field, "25%")
        return value if isinstance(value, int) else rounding(int(value[:-1]) * spec["replicas"] / 100)

    surge, unavailable = pods("maxSurge", math.ceil), pods("maxUnavailable", math.floor)
    return surge, unavailable if surge or unavailable else 1


def image_of(deployment: Object) -> str:
    return deployment["spec"]["template"]["spec"]["containers"][0]["image"]


class SimulatedPods:
    """Calls `created` and `removed` with the Deployment's key after each Pod that it creates or removes."""

    def __init__(
        self,
        member: FakeMember,
        chance: random.Random,
        created: Callable[[Key], None],
        removed: Callable[[Key, Pod], None],
    ) -> None:
        self._member, self._chance, self._created, self._removed = member, chance, created, removed
        self.pods: dict[Key, list[Pod]] = {}
        self._scheduled = False
        member.api.store.listeners.append(self._changed)

    def ready(self, key: Key) -> int:
        return sum(one.ready for one in self.pods.get(key, ()))

    def count(self, namespace: str) -> int:
        return sum(len(pods) for key, pods in self.pods.items() if key.namespace == namespace)

    def _changed(self, change: Change) -> None:
        if change.place in (place_of(DEPLOYMENTS), place_of(QUOTAS)):
            self._schedule()

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            asyncio.get_running_loop().call_later(0.05, self._reconcile)

    def _reconcile(self) -> None:
        self._scheduled = False
        deployments = {key_of(one): one for one in self._member.objects(DEPLOYMENTS)}
        for key in self.pods.keys() - deployments.keys():
            self._remove(key, list(self.pods[key]))
            del self.pods[key]
        for key, deployment in deployments.items():
            self._roll(key, deployment)
            self._put_status(DEPLOYMENTS, deployment, self._status(key, deployment))
        for quota in self._member.objects(QUOTAS):
            used = {"pods": str(self.count(quota["metadata"]["namespace"]))}
            self._put_status(QUOTAS, quota, {"hard": quota["spec"]["hard"], "used": used})

    def _roll(self, key: Key, deployment: Object) -> None:
        pods, wanted, image = self.pods.setdefault(key, []), deployment["spec"]["replicas"], image_of(deployment)
        surge, unavailable = budget_of(deployment)
        if deployment["spec"].get("paused"):
            image, surge, unavailable = pods[-1].image if pods else image, 0, 0
        new = sorted((one for one in pods if one.image == image), key=lambda one: one.ready)
        old = sorted((one for one in pods if one.image != image), key=lambda one: one.ready)
        self._remove(key, new[: max(0, len(new) - wanted)])
        unready = sum(one.image == image and not one.ready for one in pods)
        if not wanted:
            self._remove(key, old)
        else:
            self._remove(key, old[: max(0, len(pods) - (wanted - unavailable) - unready)])
        while sum(one.image == image for one in pods) < wanted and len(pods) < wanted + surge and self._fits(key):
            pods.append(pod := Pod(image))
            self._created(key)
            if BAD not in image:
                asyncio.get_running_loop().call_later(self._chance.uniform(1, 6), self._start, pod)

    def _fits(self, key: Key) -> bool:
        limits = ((one.get("status") or {}).get("hard") or {} for one in self._member.objects(QUOTAS, key.namespace))
        return all(self.count(key.namespace) < int(hard["pods"]) for hard in limits if "pods" in hard)

    def _start(self, pod: Pod) -> None:
        pod.ready = True
        self._schedule()

    def _remove(self, key: Key, pods: list[Pod]) -> None:
        for pod in pods:
            self.pods[key][:] = [one for one in self.pods[key] if one is not pod]
            self._removed(key, pod)

    def _status(self, key: Key, deployment: Object) -> Object:
        pods, ready = self.pods[key], self.ready(key)
        counts = {
            "replicas": len(pods),
            "updatedReplicas": sum(one.image == image_of(deployment) for one in pods),
            "readyReplicas": ready,
            "availableReplicas": ready,
            "unavailableReplicas": max(0, deployment["spec"]["replicas"] - ready),
        }
        return {"observedGeneration": deployment["metadata"]["generation"], **{k: n for k, n in counts.items() if n}}

    def _put_status(self, resource: resources.Resource, obj: Object, status: Object) -> None:
        if obj.get("status") != status:
            self._member.put_status(resource, {**obj, "status": status})
