"""
Runs the real placement and status controllers against members that replace Pods as the workload controllers do.

Time is virtual. A member acts once per second on the copy that a member sync would render for it. Pods of the image
`bad` never become available.
"""

import asyncio
import datetime as dt
import logging.handlers
import random
import sys
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from cluster.api import resources
from cluster.machinery.objects import Key, Object
from cluster.machinery.patches import merge_patch
from federation.api.refs import Ref, placement_key, ref_of_template
from federation.api.resources import CLUSTERS, OVERRIDE_POLICIES, PLACEMENTS, PROPAGATION_POLICIES
from federation.controllers.member_sync.rendering import render_for_member
from federation.controllers.member_sync.reports import MemberStatus
from federation.controllers.member_sync.status_reporter import status_with
from federation.controllers.placement.controller import PlacementController
from federation.controllers.status.controller import StatusController
from federation.placement.assignments import APPLIED, GONE, cluster_assignment
from federation.placement.members import member_of
from federation.placement.policies import override_policy_of, overrides_for
from federation.placement.rollout.budgets import scaled
from tests.fakes.virtual_time import VirtualTimeLoop
from tests.federations.simulated.api import SimulatedApi, SimulatedTemplates, sources_of

NAMES = ("east", "north", "west")
START, STARTUP = dt.datetime(2026, 1, 2, tzinfo=dt.UTC), 3
SET, NODES = "StatefulSet", 2
ONE_AT_A_TIME = {"rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}
CANARY = {"name": "canary", "clusters": {"clusterNames": ["west"]}}
APPROVED = {"name": "production", "approval": "Manual"}
KINDS = {
    one.kind: one
    for one in (
        resources.DEPLOYMENTS,
        resources.named("statefulsets.apps"),
        resources.DAEMON_SETS,
        resources.CONFIG_MAPS,
        PROPAGATION_POLICIES,
        OVERRIDE_POLICIES,
    )
}


class AllTemplates(SimulatedTemplates):
    def __init__(self, api: SimulatedApi) -> None:
        super().__init__(api)
        self._kinds |= {(one.group, one.kind): api.of(one) for one in KINDS.values() if "Policy" not in one.kind}

    def stored(self, ref: Ref) -> Object | None:
        return self.get(ref)

    def list_stored(self, group: str, kind: str, namespace: str) -> Iterator[Object]:
        return self.list_kind(group, kind, namespace)

    def resource_of(self, ref: Ref) -> Any:
        return KINDS.get(ref.kind)

    def listen(self, listener: Any) -> None:
        super().listen(lambda ref, change: "revision" in ref.name or listener(ref, change))


@dataclass
class Pod:
    image: str
    config: str
    """The value of the member's ConfigMap when the Pod started."""
    age: int = 0
    ordinal: int = 0
    kind: str = "Deployment"

    @property
    def available(self) -> bool:
        return self.age >= STARTUP and "bad" not in self.image + self.config


@dataclass
class Member:
    objects: dict[str, Object] = field(default_factory=dict)
    """The copies by kind, followed by the name unless that is `web`."""
    pods: list[Pod] = field(default_factory=list)
    current: str = ""
    """The image that a StatefulSet's Pods below the partition get."""
    reachable: bool = True

    @property
    def config(self) -> str:
        return self.objects.get("ConfigMap", {}).get("data", {}).get("value", "")

    def run(self, workload: Object) -> Object:
        """Take one step of the workload's controller, and return its status."""
        spec, image = workload["spec"], workload["spec"]["template"]["spec"]["containers"][0]["image"]
        others = [pod for pod in self.pods if pod.kind != workload["kind"]]
        self.pods = [pod for pod in self.pods if pod.kind == workload["kind"]]
        for pod in self.pods:
            pod.age += 1
        controllers = {"Deployment": self._deployment, SET: self._stateful_set, "DaemonSet": self._daemon_set}
        controllers[workload["kind"]](spec, image)
        available = sum(pod.available for pod in self.pods)
        updated = sum(pod.image == image for pod in self.pods)
        counts = {"replicas": len(self.pods), "updatedReplicas": updated}
        for pod in self.pods:
            pod.kind = workload["kind"]
        self.pods += others
        if workload["kind"] == "DaemonSet":
            counts = {"desiredNumberScheduled": NODES, "currentNumberScheduled": counts["replicas"]}
            counts |= {"updatedNumberScheduled": updated, "numberReady": available, "numberAvailable": available}
            return {**counts, "observedGeneration": 1}
        return {**counts, "readyReplicas": available, "availableReplicas": available, "observedGeneration": 1}

    def _deployment(self, spec: Object, image: str) -> None:
        wanted, rolling = spec["replicas"], spec.get("strategy", {}).get("rollingUpdate", {})
        surge = scaled(rolling.get("maxSurge", "25%"), wanted, round_up=True)
        down = scaled(rolling.get("maxUnavailable", "25%"), wanted, round_up=False) or int(not surge)
        old = sorted((pod for pod in self.pods if pod.image != image), key=lambda pod: pod.available)
        new = sorted((pod for pod in self.pods if pod.image == image), key=lambda pod: not pod.available)[:wanted]
        if spec.get("paused"):  # it only scales
            like = self.pods[0].image if self.pods else image
            self.pods = [*self.pods, *(Pod(like, self.config) for _ in range(wanted))][:wanted]
            return
        removable = len(old) + sum(pod.available for pod in new) - (wanted - down)
        old = old[max(0, removable) :]
        new += [Pod(image, self.config) for _ in range(min(wanted, wanted + surge - len(old)) - len(new))]
        self.pods = old + new

    def _daemon_set(self, spec: Object, image: str) -> None:
        strategy = spec.get("updateStrategy", ONE_AT_A_TIME)
        self._deployment({"replicas": NODES, "strategy": strategy, "paused": strategy.get("type") == "OnDelete"}, image)

    def _stateful_set(self, spec: Object, image: str) -> None:
        start = spec.get("ordinals", {}).get("start", 0)
        wanted = range(start, start + spec["replicas"])
        first = start + spec.get("updateStrategy", {}).get("rollingUpdate", {}).get("partition", 0)
        if all(pod.image == image for pod in self.pods):
            self.current = image
        missing = [one for one in wanted if one not in {pod.ordinal for pod in self.pods}]
        going = [pod for pod in self.pods if pod.ordinal not in wanted or (pod.ordinal >= first and pod.image != image)]
        if not all(pod.available for pod in self.pods):
            return
        if missing:
            self.pods.append(Pod(image if missing[0] >= first else self.current, self.config, ordinal=missing[0]))
        elif going:
            self.pods.remove(max(going, key=lambda pod: pod.ordinal))


class Simulation:
    """A federation whose objects are named `web` by default."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.api = SimulatedApi(self.chance)
        self.members = {name: Member() for name in NAMES}
        self.epoch_seconds = 0.0
        """Added to the clock, to continue from a stored moment."""
        self.history: list[list[tuple[str, Pod]]] = []
        """The Pods of all reachable members after each step of a member."""
        for name in NAMES:
            self.set_phase(name, "Ready")

    def now(self) -> dt.datetime:
        return START + dt.timedelta(seconds=self.epoch_seconds + asyncio.get_running_loop().time())

    # Acting.

    def put(self, kind: str, **fields: Any) -> None:
        """Create the object of this kind, or merge the fields into it."""
        resource, metadata = KINDS[kind], {"name": "web", "namespace": "default"}
        old = self.stored(kind) or {"apiVersion": resource.api_version, "kind": kind, "metadata": metadata}
        self.api.put(resource, merge_patch.apply(old, fields))

    def delete(self, kind: str) -> None:
        self.api.of(KINDS[kind]).remove(Key("default", "web"))

    def annotate(self, key: str, value: str | None, kind: str = "Deployment") -> None:
        self.put(kind, metadata={"annotations": {key: value}})

    def set_image(self, image: str, kind: str = "Deployment") -> None:
        self.put(kind, spec={"template": {"spec": {"containers": [{"name": "web", "image": image}]}}})

    def set_phase(self, name: str, phase: str, *, nodes: int = 1, **spec: Any) -> None:
        self.members[name].reachable = phase == "Ready"
        status = {"phase": phase, "nodes": {"total": 1, "ready": nodes}}
        metadata = {"name": name, "uid": name}
        head = {"apiVersion": CLUSTERS.api_version, "kind": "Cluster", "metadata": metadata}
        self.api.put(CLUSTERS, {**head, "spec": spec, "status": status})

    async def settle(self, seconds: int = 60) -> None:
        """Let time pass. `history` then covers exactly this period."""
        self.history = []
        for _ in range(seconds):
            for name in self.chance.sample(NAMES, len(NAMES)):
                await asyncio.sleep(1 / len(NAMES))
                if self.members[name].reachable:
                    for placement in self.api.of(PLACEMENTS).list():
                        self._sync(name, placement)
                self.history.append([(cluster, replace(pod)) for cluster, pod in self.pods()])

    # Observing.

    def stored(self, kind: str, name: str = "web") -> Object:
        return self.api.of(KINDS[kind]).stored.get(Key("default", name), {})

    def placement(self, kind: str = "Deployment") -> Object:
        return self.api.of(PLACEMENTS).stored.get(placement_key(Ref(KINDS[kind].group, kind, "default", "web")), {})

    def rollout(self, kind: str = "Deployment") -> Object:
        return self.placement(kind)["spec"]["rollout"]

    def pods(self) -> list[tuple[str, Pod]]:
        return [(name, pod) for name, one in self.members.items() if one.reachable for pod in one.pods]

    def images(self, kind: str = "") -> list[str]:
        """Return the images in each reachable member, joined with `+`."""
        reachable = (one for one in self.members.values() if one.reachable)
        return ["+".join(sorted({pod.image for pod in one.pods if kind in ("", pod.kind)})) for one in reachable]

    def fewest_available(self) -> int:
        return min(sum(pod.available for _, pod in pods) for pods in self.history)

    def _sync(self, name: str, placement: Object) -> None:
        member, ref, part = self.members[name], ref_of_template(placement), cluster_assignment(placement, name)
        template, found = self.stored(ref.kind, ref.name), None
        slot = ref.kind if ref.name == "web" else f"{ref.kind} {ref.name}"
        for one in part.tombstones:
            member.objects.pop(slot, None)
            member.pods, found = [pod for pod in member.pods if pod.kind != ref.kind], MemberStatus(GONE, one.uid)
        if part.assignment is not None and template and not part.suspended:
            snapshots = self.api.of(resources.CONFIG_MAPS)
            overrides = overrides_for(template, map(override_policy_of, self.api.of(OVERRIDE_POLICIES).list()))
            cluster = member_of(self.api.of(CLUSTERS).stored[Key("", name)])
            rendered = render_for_member(
                template, part, cluster, overrides, lambda title: snapshots.get(Key("default", title))
            )
            if rendered is not None:
                member.objects[slot] = rendered.obj
                status = member.run(rendered.obj) if ref.kind != "ConfigMap" else None
                generation = part.generation if ref.kind != "ConfigMap" else None
                found = MemberStatus(APPLIED, part.uid, "", 1, generation, status=status, step=part.release.step)
        stored = self.api.of(PLACEMENTS).stored.get(placement_key(ref))
        if found is not None and stored is not None:
            status = status_with(stored, {name: found}, "2026-01-02T00:00:00Z")
            if status != stored.get("status"):
                self.api.put(PLACEMENTS, {**stored, "status": status})


async def deploy(
    world: Simulation, replicas: int = 3, kind: str = "Deployment", image: str = "v1", **spec: Any
) -> None:
    pod = {"containers": [{"name": "web", "image": image}], "volumes": [{"name": "c", "configMap": {"name": "web"}}]}
    world.put(kind, spec={"replicas": replicas, "template": {"spec": pod}, **spec})
    await world.settle(15 if kind != SET else 8 * replicas)


def set_stages(world: Simulation, *stages: dict[str, Any], **rollout: Any) -> None:
    selectors = [{"apiVersion": "apps/v1", "kind": "Deployment"}]
    world.put("PropagationPolicy", spec={"resourceSelectors": selectors, "rollout": {"stages": stages, **rollout}})


def approve(world: Simulation, kind: str = "Deployment") -> None:
    """Set the annotation that the rollout's message asks for."""
    key, _, value = world.rollout(kind)["message"].split()[-1].partition("=")
    world.annotate(key, value, kind)


def simulate(
    story: Callable[[Simulation], Awaitable[None]], seed: int = 1, load: Callable[[Simulation], None] = lambda _: None
) -> None:
    """Run a story, after `load` has filled the store. It fails if a controller logs an error."""

    async def run() -> None:
        world = Simulation(seed)
        load(world)
        await asyncio.sleep(1)
        sources = replace(sources_of(world.api), templates=AllTemplates(world.api))
        placing = PlacementController(world.api, sources, now=world.now, clock=asyncio.get_running_loop().time)
        statuses = StatusController(
            world.api,
            sources.templates,
            sources.placements,
            sources.cluster_placements,
            sources.clusters,
            sources.rules,
        )
        tasks = [asyncio.create_task(placing.run()), asyncio.create_task(statuses.run())]
        try:
            await asyncio.sleep(1)
            await story(world)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    errors = logging.handlers.BufferingHandler(capacity=sys.maxsize)
    errors.setLevel(logging.ERROR)
    logging.getLogger().addHandler(errors)
    try:
        with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
            runner.run(run())
    finally:
        logging.getLogger().removeHandler(errors)
    assert [logging.Formatter().format(record) for record in errors.buffer[:1]] == []
