"""Workload controllers and a Pod quota for a fake member. Pods start after a delay, and never with a bad image."""

import asyncio
import math
import random
from collections.abc import Callable
from dataclasses import dataclass

from cluster.api import resources
from cluster.api.resources import DAEMON_SETS, DEPLOYMENTS
from cluster.machinery.objects import Key, Object, key_of
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.controllers import JOBS, STATEFUL_SETS
from tests.fakes.member.store import Change, place_of
from tests.fakes.virtual_time import stamp

QUOTAS = resources.named("resourcequotas")
WORKLOADS = (DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, JOBS)
BAD = "bad"
"""Images with this word in their tag never become ready."""


@dataclass
class Pod:
    image: str
    ready: bool = False
    ordinal: int = 0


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
    """Calls `created` and `removed` with the workload's key after each Pod that it creates or removes."""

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
        if change.place in map(place_of, (*WORKLOADS, QUOTAS)):
            self._schedule()

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            asyncio.get_running_loop().call_later(0.05, self._reconcile)

    def _reconcile(self) -> None:
        self._scheduled = False
        workloads = {key_of(obj): (kind, obj) for kind in WORKLOADS for obj in self._member.objects(kind)}
        for key in self.pods.keys() - workloads.keys():
            self._remove(key, list(self.pods[key]))
            del self.pods[key]
        controllers = dict(zip(WORKLOADS, (self._roll, self._stateful_set, self._daemon_set, self._job), strict=True))
        for key, (kind, obj) in workloads.items():
            self._put_status(kind, obj, controllers[kind](key, obj))
        for quota in self._member.objects(QUOTAS):
            used = {"pods": str(self.count(quota["metadata"]["namespace"]))}
            self._put_status(QUOTAS, quota, {"hard": quota["spec"]["hard"], "used": used})

    def _roll(self, key: Key, deployment: Object) -> Object:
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
            self._add(key, Pod(image))
        return self._status(key, deployment)

    def _stateful_set(self, key: Key, obj: Object) -> Object:
        """Take one step. An outdated Pod that is not ready is deleted, which in a real cluster the user does."""
        pods, spec, image = self.pods.setdefault(key, []), obj["spec"], image_of(obj)
        start = spec.get("ordinals", {}).get("start", 0)
        wanted = range(start, start + spec["replicas"])
        first = start + spec["updateStrategy"].get("rollingUpdate", {}).get("partition", 0)
        self._remove(key, [pod for pod in pods if pod.ordinal not in wanted or (not pod.ready and pod.image != image)])
        if all(pod.ready for pod in pods):
            outdated = [pod for pod in pods if pod.ordinal >= first and pod.image != image]
            if outdated and len(pods) == len(wanted):
                self._remove(key, [max(outdated, key=lambda pod: pod.ordinal)])
            if missing := set(wanted) - {pod.ordinal for pod in pods}:
                self._add(key, Pod(image, ordinal=min(missing)))
        status = self._status(key, obj)
        status.pop("unavailableReplicas", None)
        return {"replicas": 0, "availableReplicas": 0, **status}

    def _daemon_set(self, key: Key, obj: Object) -> Object:
        """The member has one node."""
        strategy = obj["spec"]["updateStrategy"]
        spec = {**obj["spec"], "replicas": 1, "strategy": strategy, "paused": strategy["type"] == "OnDelete"}
        status = self._roll(key, {**obj, "spec": spec})
        optional = {"updatedNumberScheduled": status.get("updatedReplicas"), "numberAvailable": self.ready(key)}
        return {
            "observedGeneration": status["observedGeneration"],
            "desiredNumberScheduled": 1,
            "currentNumberScheduled": len(self.pods[key]),
            "numberMisscheduled": 0,
            "numberReady": self.ready(key),
            **{name: count for name, count in optional.items() if count},
        }

    def _job(self, key: Key, obj: Object) -> Object:
        """A Pod that is ready has succeeded."""
        pods, spec, before = self.pods.setdefault(key, []), obj["spec"], obj.get("status") or {}
        if before.get("completionTime"):
            return before
        while len(pods) < min(spec["completions"], self.ready(key) + spec["parallelism"]):
            self._add(key, Pod(image_of(obj)))
        counts = {"active": len(pods) - self.ready(key), "succeeded": self.ready(key)}
        status: Object = {"startTime": before.get("startTime") or stamp()}
        if counts["succeeded"] == spec["completions"]:
            met = {"status": "True", "lastTransitionTime": stamp()}
            status["conditions"] = [{"type": name, **met} for name in ("SuccessCriteriaMet", "Complete")]
            status["completionTime"] = stamp()
        return status | {name: count for name, count in counts.items() if count}

    def _add(self, key: Key, pod: Pod) -> None:
        self.pods[key].append(pod)
        self._created(key)
        if BAD not in pod.image:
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
