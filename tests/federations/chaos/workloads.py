"""
Chaos workloads: a Deployment whose autoscaler is added and removed, Jobs, and cluster drains.

Their steps are generated from the same seed, in addition to those of `schedule`. The expected end state is read from
the federation API.
"""

import asyncio
import contextlib
import random
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from cluster.api.resources import DEPLOYMENTS, Resource, named
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.resources import CLUSTERS
from federation.placement.rendering.render import TEMPLATE_UID
from federation.placement.workloads import is_finished
from tests.fakes.fake_member import FakeMember
from tests.federations.chaos.schedule import GROUPS, MEMBERS, NAMESPACE, Step
from tests.federations.chaos.user import GROUP_LABEL, WRITE_SECONDS
from tests.federations.world import World

JOBS, AUTOSCALERS = named("jobs.batch"), named("horizontalpodautoscalers.autoscaling")
SCALED, ONCE = "w0", ("j0", "j1")
SURPLUS = "too many replicas"
MAX_REPLICAS = 12
"""The autoscaler's maxReplicas."""
STEPS = {"scale": 4, "autoscaler": 3, "load": 3, "job": 4, "drain": 2}


def workload_steps(seed: int, round_: int, *, seconds: float = 3.0, changes: int = 6) -> list[Step]:
    chosen = random.Random(f"federation workloads {seed} {round_}")
    return [_step(chosen, seconds) for _ in range(changes)]


def _step(chosen: random.Random, seconds: float) -> Step:
    what, at = chosen.choices(list(STEPS), list(STEPS.values()))[0], round(chosen.uniform(0, seconds), 2)
    completions = chosen.randint(1, 8)
    details = {
        "replicas": chosen.randint(1, 9),
        "group": chosen.choice(GROUPS),
        "there": chosen.random() < 0.6,
        "completions": completions,
        "parallelism": chosen.randint(1, completions),
    }
    target = chosen.choice(MEMBERS if what in ("load", "drain") else ONCE if what == "job" else (SCALED,))
    return Step(at, what, target, details=details)


class Workloads:
    def __init__(self, world: World) -> None:
        self._world, self._api = world, world.api
        self.drained: set[str] = set()
        """Clusters that had a taint in this round."""
        self.seen = False
        """Whether any workload step has run."""

    async def do(self, step: Step) -> None:
        """Run a step. A write that the API rejects is skipped."""
        self.seen = True
        with contextlib.suppress(ApiError, TimeoutError):
            async with asyncio.timeout(WRITE_SECONDS):
                await self._do(step)

    async def _do(self, step: Step) -> None:
        match step.what:
            case "scale":
                await self._scale(step.details)
            case "autoscaler":
                await self._autoscale(step.details)
            case "job":
                await self._run(step.target, step.details)
            case "drain":
                self.drained.add(step.target)
                await self._taint(step.target, [{"key": "chaos", "effect": "NoExecute"}])
            case _:
                _decide(self._world.members[step.target], step.details["replicas"])

    async def _scale(self, details: Mapping[str, Any]) -> None:
        metadata = _metadata(SCALED, details["group"])
        pod = {"metadata": {"labels": {"app": SCALED}}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}}
        spec = {"replicas": details["replicas"], "selector": {"matchLabels": {"app": SCALED}}, "template": pod}
        await self._put(
            DEPLOYMENTS, {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}
        )

    async def _autoscale(self, details: Mapping[str, Any]) -> None:
        if not details["there"]:
            await self._api.delete(AUTOSCALERS, SCALED, namespace=NAMESPACE)
            return
        target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": SCALED}
        spec = {"minReplicas": 1, "maxReplicas": MAX_REPLICAS, "scaleTargetRef": target}
        kind = {"apiVersion": AUTOSCALERS.api_version, "kind": AUTOSCALERS.kind}
        await self._put(AUTOSCALERS, {**kind, "metadata": _metadata(SCALED, ""), "spec": spec})

    async def _run(self, name: str, details: Mapping[str, Any]) -> None:
        """Create a Job, replacing the previous one."""
        with contextlib.suppress(NotFound):
            await self._api.delete(JOBS, name, namespace=NAMESPACE, options={"propagationPolicy": "Background"})
        pod = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i:1"}]}}
        spec = {"completions": details["completions"], "parallelism": details["parallelism"], "template": pod}
        metadata = _metadata(name, details["group"])
        await self._api.create(JOBS, {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec})

    async def _put(self, resource: Resource, obj: Object) -> None:
        name = obj["metadata"]["name"]
        await self._api.patch(
            resource, name, obj, namespace=NAMESPACE, patch_type="apply", field_manager="user", force=True
        )

    async def _taint(self, cluster: str, taints: Sequence[Object]) -> None:
        await self._api.patch(CLUSTERS, cluster, {"spec": {"taints": list(taints)}}, patch_type="merge")

    async def heal(self) -> None:
        """Remove all drain taints. Raises ApiError."""
        for cluster in self.drained:
            await self._taint(cluster, [])

    async def violations(self) -> list[str]:
        """Return the invariant violations. Raises ApiError."""
        if not self.seen:
            return []
        scaled, scaler = await self._find(DEPLOYMENTS, SCALED), await self._find(AUTOSCALERS, SCALED)
        wrong = [*self._strays(DEPLOYMENTS, SCALED, scaled), *self._strays(AUTOSCALERS, SCALED, scaler)]
        if scaled is not None:
            existing = {of: copy["spec"]["replicas"] for of, copy in self._copies(DEPLOYMENTS, SCALED)}
            if scaler is None:
                wrong += replica_violations(SCALED, existing, scaled["spec"]["replicas"])
            elif not any(existing.values()):
                wrong.append(f"replicas: {SCALED} and its autoscaler have none")
        if scaler is not None:
            parts = {of: copy["spec"]["maxReplicas"] for of, copy in self._copies(AUTOSCALERS, SCALED)}
            if sum(parts.values()) != MAX_REPLICAS:
                wrong.append(f"limits: the autoscaler has {parts}, together not {MAX_REPLICAS}")
        for name in ONCE:
            job = await self._find(JOBS, name)
            wrong += self._strays(JOBS, name, job)
            if job is not None:
                wrong += self._unfinished(name, job)
        return wrong

    def _unfinished(self, name: str, job: Object) -> Iterator[str]:
        """Check a Job's completions. A finished part may have been deleted with a drained member."""
        wanted, status = job["spec"]["completions"], job.get("status") or {}
        copies = list(self._copies(JOBS, name))
        done = {of: (copy.get("status") or {}).get("succeeded", 0) for of, copy in copies}
        if not is_finished(job) or status.get("succeeded", 0) < wanted:
            yield f"unfinished: Job {name} says {status}, clusters did {done} of {wanted}"
        elif any(done[of] < copy["spec"]["completions"] for of, copy in copies):
            yield f"too early: Job {name} is complete, clusters did {done} of {wanted}"

    def _copies(self, resource: Resource, name: str) -> Iterator[tuple[str, Object]]:
        for of, member in self._world.members.items():
            copy = member.get(resource, name, NAMESPACE)
            if copy is not None:
                yield of, copy

    def _strays(self, resource: Resource, name: str, template: Object | None) -> Iterator[str]:
        uid = template["metadata"]["uid"] if template is not None else None
        for of, copy in self._copies(resource, name):
            if (copy["metadata"].get("annotations") or {}).get(TEMPLATE_UID) != uid:
                yield f"resurrected: {resource.kind} {name} in {of} is not of template {uid}"

    async def _find(self, resource: Resource, name: str) -> Object | None:
        try:
            return await self._api.get(resource, name, namespace=NAMESPACE)
        except NotFound:
            return None


def _metadata(name: str, group: str) -> Object:
    return {"name": name, "namespace": NAMESPACE, "labels": {GROUP_LABEL: group} if group else {}}


def _decide(member: FakeMember, replicas: int) -> None:
    """Simulate an autoscaler decision in a member that has both the autoscaler and the Deployment."""
    scaler, scaled = member.get(AUTOSCALERS, SCALED, NAMESPACE), member.get(DEPLOYMENTS, SCALED, NAMESPACE)
    if scaler is None or scaled is None:
        return
    count = max(scaler["spec"].get("minReplicas") or 1, min(replicas, scaler["spec"]["maxReplicas"]))
    member.put(DEPLOYMENTS, {**scaled, "spec": {**scaled["spec"], "replicas": count}})
    reported = {"desiredReplicas": count, "currentReplicas": count, "lastScaleTime": member.api.writes.now()}
    member.put_status(AUTOSCALERS, {**scaler, "status": {**(scaler.get("status") or {}), **reported}})


def replica_violations(name: str, by_member: dict[str, int], wanted: int) -> Iterator[str]:
    if (total := sum(by_member.values())) != wanted:
        yield f"{SURPLUS if total > wanted else 'too few replicas'}: {name} has {by_member} instead of {wanted}"
