"""
Scenarios of a few minutes for the controllers to reconcile, and their final state.

Each scenario runs once with reliable connections, and again with controllers that are killed or receive late,
interrupted and repeated events. The final state must be the same, and there must never be an excess Pod.
"""

import asyncio
import json
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any

from cluster.api import resources
from cluster.controller_manager.jobs.job_indexes import index_of
from cluster.controller_manager.pods import is_active
from cluster.machinery.objects import Object, controller_of
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.hollow_cluster import HollowCluster, wanted_node
from tests.fakes.memory_api import Change, Faults, MemoryApi

JOBS = resources.named("jobs.batch")
CRON_JOBS = resources.named("cronjobs.batch")
STATEFUL_SETS = resources.named("statefulsets.apps")
CLAIM_TEMPLATES = resources.named("resourceclaimtemplates.resource.k8s.io")
BUDGETS = resources.named("poddisruptionbudgets.policy")
CONTROLLERS = "*,-node-lifecycle-controller,-taint-eviction-controller,-namespace-controller,-notification-controller"
"""All controllers except those that need node heartbeats or a Namespace object, and the one that only observes."""

Story = Callable[[MemoryApi], Awaitable[None]]


def meta(name: str) -> Object:
    return {"name": name, "namespace": "default", "labels": {"app": name}}


def workload(name: str, **spec: Any) -> Object:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "main", "image": "v1"}]}}
    return {"metadata": meta(name), "spec": {"selector": {"matchLabels": {"app": name}}, "template": template, **spec}}


def job(name: str, **spec: Any) -> Object:
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": name}]}}
    return {"metadata": meta(name), "spec": {"template": template, **spec}}


async def image(api: MemoryApi, resource: resources.Resource, name: str, version: str) -> None:
    containers = [{"name": "main", "image": version}]
    change = {"spec": {"template": {"spec": {"containers": containers}}}}
    await api.patch(resource, "default", name, change, "strategic")


# --- scenarios ---


async def rollout(api: MemoryApi) -> None:
    """Roll out a Deployment behind a Service, scale it midway, and delete another Deployment."""
    await api.create(
        resources.SERVICES, {"metadata": meta("web"), "spec": {"clusterIP": "None", "selector": {"app": "web"}}}
    )
    await api.create(
        BUDGETS, {"metadata": meta("web"), "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}}}
    )
    await api.create(resources.DEPLOYMENTS, workload("web", replicas=3))
    await api.create(resources.DEPLOYMENTS, workload("old", replicas=2))
    await asyncio.sleep(60)
    await image(api, resources.DEPLOYMENTS, "web", "v2")
    await asyncio.sleep(0.5)
    await api.patch(resources.DEPLOYMENTS, "default", "web", {"spec": {"replicas": 5}})
    await api.delete(resources.DEPLOYMENTS, "default", "old", {"propagationPolicy": "Foreground"})


async def stateful(api: MemoryApi) -> None:
    """Scale up, update and scale down a StatefulSet whose claims are deleted with their Pods."""
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    stateful_set = workload(
        "db", replicas=2, serviceName="db", volumeClaimTemplates=[{"metadata": {"name": "data"}, "spec": claim}]
    )
    stateful_set["spec"]["persistentVolumeClaimRetentionPolicy"] = {"whenDeleted": "Delete", "whenScaled": "Delete"}
    await api.create(STATEFUL_SETS, stateful_set)
    await asyncio.sleep(60)
    await api.patch(STATEFUL_SETS, "default", "db", {"spec": {"replicas": 3}})
    await image(api, STATEFUL_SETS, "db", "v2")
    await asyncio.sleep(120)
    await api.patch(STATEFUL_SETS, "default", "db", {"spec": {"replicas": 1}})


async def daemons(api: MemoryApi) -> None:
    """Update a DaemonSet on all nodes, deleting one Pod midway."""
    await api.create(resources.DAEMON_SETS, workload("agent"))
    await asyncio.sleep(60)
    await image(api, resources.DAEMON_SETS, "agent", "v2")
    await asyncio.sleep(1)
    pods = [pod for pod in api.list(resources.PODS) if is_active(pod)]
    if pods:
        await api.delete(resources.PODS, "default", pods[0]["metadata"]["name"])


async def batch(api: MemoryApi) -> None:
    """Run successful, failing, indexed, scheduled and TTL Jobs."""
    await api.create(JOBS, job("done", completions=3, parallelism=2))
    await api.create(JOBS, job("fails", backoffLimit=1))
    indexed = {"completionMode": "Indexed", "completions": 4, "parallelism": 4, "backoffLimitPerIndex": 1}
    await api.create(JOBS, job("fails-at-1", **indexed))
    await api.create(JOBS, job("gone", ttlSecondsAfterFinished=5))
    await api.create(JOBS, job("runs", parallelism=3))
    await api.create(
        CRON_JOBS,
        {"metadata": meta("tick"), "spec": {"schedule": "* * * * *", "jobTemplate": {"spec": job("done")["spec"]}}},
    )
    await asyncio.sleep(150)
    await api.patch(JOBS, "default", "runs", {"spec": {"parallelism": 1}})
    await api.patch(CRON_JOBS, "default", "tick", {"spec": {"suspend": True}})


async def devices(api: MemoryApi) -> None:
    """Replace and scale down Pods that each claim a GPU from a template."""
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu"}}
    await api.create(CLAIM_TEMPLATES, {"metadata": meta("gpu"), "spec": {"spec": {"devices": {"requests": [request]}}}})
    deployment = workload("train", replicas=3)
    deployment["spec"]["template"]["spec"]["resourceClaims"] = [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]
    await api.create(resources.DEPLOYMENTS, deployment)
    await asyncio.sleep(60)
    await image(api, resources.DEPLOYMENTS, "train", "v2")
    await asyncio.sleep(300)  # long enough to finish with unreliable connections
    await api.patch(resources.DEPLOYMENTS, "default", "train", {"spec": {"replicas": 2}})


STORIES: Sequence[Story] = (rollout, stateful, daemons, batch, devices)


def exit_code(pod: Object) -> int | None:
    """Return a scenario Pod's exit code, based on its image."""
    name = pod["spec"]["containers"][0]["image"]
    if name in ("done", "gone"):
        return 0
    if name == "fails-at-1":
        return int(index_of(pod) == 1)
    return 1 if name == "fails" else None


# --- invariants ---


class Surplus:
    """Checks that no new Pod exceeds its owner's replica count or duplicates a node or index."""

    LATE = 10.0
    """Seconds for which a ReplicaSet's previous replica count is tolerated, because events can be late."""

    def __init__(self, api: MemoryApi) -> None:
        self._api = api
        self._wanted: dict[str, list[tuple[float, int]]] = {}
        self.findings: list[str] = []
        api.store.listeners.append(self._on_change)

    def _on_change(self, change: Change) -> None:
        now = asyncio.get_running_loop().time()
        if change.place == "replicasets.apps":
            replicas = change.entry.decode()["spec"]["replicas"]
            self._wanted.setdefault(change.entry.uid, []).append((now, replicas))
        if change.place != "pods" or change.type != "ADDED":
            return
        pod = change.entry.decode()
        owner = controller_of(pod) or {}
        siblings = [
            other
            for other in self._api.list(resources.PODS)
            if is_active(other) and (controller_of(other) or {}).get("uid") == owner.get("uid")
        ]
        places = Counter(filter(None, map(_place, siblings)))
        if places[_place(pod)] > 1:
            self.findings.append(f"two pods of {owner['name']} at {_place(pod)}")
        if owner.get("kind") == "ReplicaSet" and len(siblings) > self._most(owner["uid"], now):
            self.findings.append(f"{len(siblings)} pods of {owner['name']}")

    def _most(self, uid: str, now: float) -> int:
        """Return the highest recent desired replica count."""
        steps = self._wanted[uid]
        return max(replicas for when, replicas in [*(s for s in steps if now - s[0] < self.LATE), steps[-1]])


def _place(pod: Object) -> str:
    index = index_of(pod)
    return wanted_node(pod) or ("" if index is None else f"index {index}")


def _normalized(value: Any, names: dict[str, str]) -> Any:
    """Normalize a value by removing timestamps, versions and generated name suffixes."""
    if isinstance(value, dict):
        kept = {k: v for k, v in value.items() if not any(part in k.lower() for part in _SKIPPED)}
        return {k: _normalized(v, names) for k, v in sorted(kept.items())}
    if isinstance(value, list):
        return sorted((_normalized(item, names) for item in value), key=json.dumps)
    return names.get(value, value) if isinstance(value, str) else value


_SKIPPED = (
    "uid", "podip", "time", "generatename", "resourceversion", "generation", "nodename", "message", "trigger",
    "addresses", "targetref", "disruptedpods", "affinity", "revision", "scheduled-timestamp", "finishedat",
)  # fmt: skip


def end_state(api: MemoryApi) -> list[str]:
    """Return all objects in a form that is comparable between runs."""
    names = {}
    every = [
        (location, entry.decode()) for (location, _, _), entry in api.store.entries.items() if location != "events"
    ]
    for _, obj in every:
        name, prefix = obj["metadata"]["name"], obj["metadata"].get("generateName")
        names[name] = re.sub(r"^tick-\d+", "tick", prefix or name)  # drop the scheduled minute
    for _, obj in every:
        name, owner = obj["metadata"]["name"], (controller_of(obj) or {}).get("name", "")
        if owner and names[name].startswith(owner):  # a claim is named after its Pod
            names[name] = names.get(owner, owner) + names[name].removeprefix(owner)
    return sorted(f"{location} {json.dumps(_normalized(obj, names))}" for location, obj in every)


def run_story(story: Story, lives: Sequence[Faults]) -> tuple[list[str], list[str], list[str]]:
    """
    Run a scenario. The controllers restart once per entry of `lives`; the last instance runs to the end.

    Return the final state, the first instance's writes, and any invariant violations.
    """

    async def play() -> tuple[list[str], list[str], list[str]]:
        api = MemoryApi()
        await HollowCluster(api, script=exit_code).start()
        surplus = Surplus(api)
        wrote: list[list[str]] = []

        async def live() -> None:
            for faults in lives:
                async with managed(api, CONTROLLERS, faults) as client:
                    wrote.append(client.writes)
                    await client.dead.wait()

        living = asyncio.ensure_future(live())
        await asyncio.sleep(1)
        await story(api)
        await settle(api)
        assert not living.done(), living.exception()
        living.cancel()
        await asyncio.gather(living, return_exceptions=True)
        return end_state(api), wrote[0], surplus.findings

    return virtual_time.run(play())


def differences(expected: Sequence[str], actual: Sequence[str]) -> Iterator[str]:
    for text in sorted({*expected, *actual}):
        count = expected.count(text) - actual.count(text)
        if count:
            yield f"{'missing' if count > 0 else 'surplus'}: {text}"
