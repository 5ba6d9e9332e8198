"""
Simulates an hour of random events and checks that capacity is never removed before it is replaced.

Runs the real placement controller with simulated members in virtual time. `run_history(seed)` raises AssertionError
with the event log.
"""

import asyncio
import datetime as dt
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from unittest import mock

from cluster.api.resources import DEPLOYMENTS
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from cluster.machinery.timestamps import format_time
from federation.api.refs import Ref, placement_key
from federation.api.resources import (
    PLACEMENTS,
    PROPAGATION_POLICIES,
)
from federation.controllers.placement import controller
from federation.controllers.status.controller import StatusController
from federation.placement.workloads import is_finished
from tests.fakes.virtual_time import VirtualTimeLoop
from tests.federations.simulated.api import AUTOSCALERS, JOBS, SimulatedApi, sources_of
from tests.federations.simulated.member import SimulatedMember

START = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)
NAMES = ("east", "north", "west")
WEB, ONCE = Ref("apps", "Deployment", "default", "web"), Ref("batch", "Job", "default", "once")
SCALER = Key("default", "web")
LATELY = 3.0
"""Seconds until every cluster has received a user's change."""
UNKNOWN = 75.0
"""Seconds for which Pods that died with their machines cannot be detected."""
CALM = 1500.0
"""Seconds after the last fault by which the desired state must be reached."""
POD = {"spec": {"containers": [{"name": "c", "image": "web:1"}]}}


@dataclass
class World:
    seed: int
    chance: random.Random
    api: SimulatedApi
    wider: bool = False
    """Also use overflow groups and replaced Jobs."""
    to_zero: bool = False
    """Start with an autoscaler that may scale to zero, and let it act often."""
    members: dict[str, SimulatedMember] = field(default_factory=dict)
    story: list[str] = field(default_factory=list)
    wrong: list[str] = field(default_factory=list)
    asked: list[tuple[float, int]] = field(default_factory=list)
    """The desired replica counts, with the time of each change."""
    _before: dict[Ref, int] = field(default_factory=dict)

    def tell(self, text: str) -> None:
        self.story.append(f"{asyncio.get_running_loop().time():7.1f} {text}")

    def fail(self, text: str) -> None:
        """Record a failure to raise at the end, because callbacks have no caller to raise to."""
        self.tell(f"WRONG: {text}")
        self.wrong.append(text)

    def ready(self, ref: Ref) -> int:
        return sum(one.ready(ref) + one.lately_lost(ref, UNKNOWN) for one in self.members.values())

    def known_ready(self, ref: Ref) -> int:
        """Return the ready replicas that the federation can know about."""
        return sum(one.known_ready(ref) + one.lately_lost(ref, UNKNOWN) for one in self.members.values())

    def wanted(self, ref: Ref) -> int:
        """Return the desired replicas, as far as the placement controller can have observed them."""
        now = asyncio.get_running_loop().time()
        lately = [count for since, count in self.asked if since > now - LATELY]
        return min([*lately, *(count for _, count in self.asked[-1 - len(lately) :][:1])])

    def check_removal(self, ref: Ref, what: str) -> None:
        if ref != WEB:
            return
        if what == "before":
            self._before[ref] = self.known_ready(ref)
            return
        before, after, wanted = self._before[ref], self.ready(ref), self.wanted(ref)
        self.tell(f"{what}: {before} ready, then {after}, wanted are {wanted}")
        if after < min(before, wanted):
            self.fail("desired Pods were removed")


def run_history(seed: int, *, wider: bool = False, to_zero: bool = False) -> list[str]:
    """Run one simulation and return its event log. Raises AssertionError."""
    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return runner.run(_history(seed, wider=wider, to_zero=to_zero))


async def _history(seed: int, *, wider: bool, to_zero: bool) -> list[str]:
    chance = random.Random(seed)
    loop = asyncio.get_running_loop()

    def now() -> dt.datetime:
        return START + dt.timedelta(seconds=loop.time())

    world = World(seed, chance, SimulatedApi(chance), wider, to_zero)
    sources = sources_of(world.api)
    client: ApiClient = world.api  # type: ignore[assignment]
    with mock.patch.object(controller, "ISOLATION_POLL_SECONDS", 600.0):
        placing = controller.PlacementController(client, sources, now=now, clock=loop.time)
        for name in NAMES[: chance.choice((2, 3, 3))]:
            world.members[name] = SimulatedMember(
                name, world.api, chance, lambda: format_time(now()), world.check_removal, chance.choice((8, 20, 20))
            )
        sources.placements.add_handler(*_links(world))
        statuses = StatusController(
            client, sources.templates, sources.placements, sources.cluster_placements, sources.clusters, sources.rules
        )
        tasks = [asyncio.create_task(placing.run()), asyncio.create_task(statuses.run())]
        loop.set_exception_handler(lambda _, context: world.fail(repr(context.get("exception") or context["message"])))
        try:
            await _live(world)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
    if world.wrong:
        raise AssertionError(f"history {seed}\n" + "\n".join(world.story))
    return world.story


def _links(world: World) -> tuple[Callable[[Object], None], Callable[[Object, Object], None]]:
    def added(placement: Object) -> None:
        for member in world.members.values():
            member.on_placement(placement)

    def changed(old: Object, new: Object) -> None:
        if old["spec"] != new["spec"]:
            added(new)

    return added, changed


async def _live(world: World) -> None:
    chance = world.chance
    await asyncio.sleep(1)  # let all informers see every cluster
    _deploy(world, chance.randint(1, 8))
    await asyncio.sleep(60)
    if world.to_zero:
        world.tell(f"* an autoscaler {_autoscaler(world)}")
        await asyncio.sleep(10)
    for _ in range(chance.randint(3, 8)):
        if world.to_zero and (decision := _load(world)):
            world.tell(f"* the autoscaler {decision}")
            await asyncio.sleep(5)
        name, act = chance.choice(_TROUBLES)
        if (reported := act(world)) is not None:
            world.tell(f"* {name} {reported}".rstrip())
        await asyncio.sleep(chance.choice((0.5, 5, 20, 60, 120)) * chance.random())
        await _check_status(world)
    for member in world.members.values():
        if not member.power:
            world.tell(f"* power returns to {member.name}")
            member.get_power()
        member.get_nodes()
        member.taints, member.cordoned = [], False
        member.tell()
    world.tell("* nothing happens any more")
    await asyncio.sleep(CALM)
    await _check_status(world)
    _check_end_state(world)
    _check_job(world)


async def _check_status(world: World) -> None:
    """Check that the Deployment reports its ready Pods as soon as the federation can know them."""
    for _ in range(4):
        if not (wrong := _status_error(world)):
            return
        await asyncio.sleep(0.5)
    world.fail(wrong)


def _status_error(world: World) -> str:
    spec = world.api.of(PLACEMENTS).stored[placement_key(WEB)]["spec"]
    going = {one["cluster"] for one in spec.get("tombstones") or ()}
    members = world.members.values()
    if any(one.reports_stale_status or one.name in going for one in members):
        return ""
    reported = (world.api.of(DEPLOYMENTS).stored[Key("default", "web")].get("status") or {}).get("readyReplicas", 0)
    least, most = (
        sum(one.known_ready(WEB) for one in members),
        sum(one.ready(WEB) for one in members),
    )
    return "" if least <= reported <= most else f"the status says that {reported} are ready, and {least} to {most} are"


def _check_end_state(world: World) -> None:
    placement = world.api.of(PLACEMENTS).stored[placement_key(WEB)]
    requested = world.api.of(DEPLOYMENTS).stored[Key("default", "web")]["spec"]["replicas"]
    spec, wanted = placement["spec"], min(world.wanted(WEB), requested)  # a deleted autoscaler may have left fewer
    autoscaled = SCALER in world.api.of(AUTOSCALERS).stored
    planned = {one["name"]: one.get("replicas") for one in spec.get("clusters") or ()}
    if any(one.lacks_capacity(WEB) for name, one in world.members.items() if name in planned):
        return  # replicas without a replacement stay
    for part in ("evicting", "tombstones"):
        if spec.get(part):
            world.fail(f"still {part}: {spec[part]}")
    if any(one.get("surge") for one in spec.get("clusters") or ()):
        world.fail(f"still a surge: {spec['clusters']}")
    copies = {one.name: one.copies[WEB].wanted for one in world.members.values() if WEB in one.copies}
    if copies != planned and not (autoscaled and copies.keys() == planned.keys()):
        world.fail(f"clusters have {copies} and were given {planned}")
    if world.ready(WEB) < wanted and not autoscaled:
        world.fail(f"{world.ready(WEB)} of {wanted} are ready in the end: {spec}")


def _check_job(world: World) -> None:
    job = world.api.of(JOBS).stored.get(Key("default", "once"))
    if job is not None and not (is_finished(job) and job["status"]["succeeded"] >= job["spec"]["completions"]):
        done = {one.name: one.copies[ONCE].done for one in world.members.values() if ONCE in one.copies}
        parts = world.api.of(PLACEMENTS).stored[placement_key(ONCE)]["spec"]
        if not parts.get("unplaced"):
            world.fail(f"the Job is not complete: {job.get('status')}, clusters did {done} of {parts}")
    elif job is not None:
        did = sum(one.succeeded[job["metadata"]["uid"]] for one in world.members.values())
        if did < job["spec"]["completions"]:
            world.fail(f"the Job is complete, and only {did} of {job['spec']['completions']} Pods succeeded")


# Random events.


def _deploy(world: World, replicas: int) -> None:
    metadata = {"name": WEB.name, "namespace": "default"}
    spec = {"replicas": replicas, "template": POD}
    world.api.put(DEPLOYMENTS, {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
    world.asked.append((0.0, replicas))
    world.tell(f"* a Deployment of {replicas}")


def _scale(world: World) -> str:
    old = world.api.of(DEPLOYMENTS).stored[Key("default", "web")]
    replicas = world.chance.randint(1, 8)
    world.api.put(DEPLOYMENTS, {**old, "spec": {**old["spec"], "replicas": replicas}})
    if SCALER not in world.api.of(AUTOSCALERS).stored:
        world.asked.append((asyncio.get_running_loop().time(), replicas))
    return f"to {replicas}"


def _job(world: World) -> str | None:
    """Create a Job, possibly replacing one with the same name."""
    if world.api.of(JOBS).stored and not (world.wider and world.chance.random() < 0.5):
        return None
    completions = world.chance.randint(1, 8)
    spec = {"completions": completions, "parallelism": world.chance.randint(1, completions), "template": POD}
    metadata = {"name": ONCE.name, "namespace": "default"}
    world.api.put(JOBS, {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec})
    return f"of {completions}, {spec['parallelism']} at a time"


def _autoscaler(world: World) -> str:
    """Create the autoscaler, or delete the existing one."""
    scalers, now = world.api.of(AUTOSCALERS), asyncio.get_running_loop().time()
    if SCALER in scalers.stored:
        scalers.remove(SCALER)
        template = world.api.of(DEPLOYMENTS).stored[Key("default", "web")]
        world.asked.append((now, min(world.asked[-1][1], template["spec"]["replicas"])))
        return "goes"
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    metadata = {"name": SCALER.name, "namespace": SCALER.namespace}
    spec = {"minReplicas": 0 if world.to_zero else 1, "maxReplicas": 12, "scaleTargetRef": target}
    kind = {"apiVersion": AUTOSCALERS.api_version, "kind": AUTOSCALERS.kind}
    world.api.put(AUTOSCALERS, {**kind, "metadata": metadata, "spec": spec})
    return "comes"


def _load(world: World) -> str | None:
    """Make one cluster's autoscaler choose a replica count."""
    scaled = [one for one in world.members.values() if one.power and WEB in one.copies and one.copies[WEB].autoscaled]
    if not scaled:
        return None
    member, count = world.chance.choice(scaled), world.chance.randint(1, 5)
    if world.to_zero and world.chance.random() < 0.6:
        count = 0
    change = count - member.copies[WEB].wanted
    member.autoscale(WEB, count)
    minimum = 0 if world.to_zero else 1
    world.asked.append((asyncio.get_running_loop().time(), max(minimum, world.asked[-1][1] + min(0, change))))
    return f"in {member.name} wants {count}"


def _lose_power(world: World) -> str | None:
    lit = [one for one in world.members.values() if one.power]
    if len(lit) < 2:
        return None
    member = world.chance.choice(lit)
    member.lose_power()
    return f"in {member.name}"


def _lose_nodes(world: World) -> str | None:
    """Remove a cluster's nodes, unless it is the last cluster that has any."""
    fit = [one for one in world.members.values() if one.power and one.nodes]
    if len(fit) < 2:
        return None
    member = world.chance.choice(fit)
    member.lose_nodes()
    return f"in {member.name}"


def _get_nodes(world: World) -> str | None:
    without = [one for one in world.members.values() if not one.nodes]
    if not without:
        return None
    member = world.chance.choice(without)
    member.get_nodes()
    return f"in {member.name}"


def _get_power(world: World) -> str | None:
    dark = [one for one in world.members.values() if not one.power]
    if not dark:
        return None
    member = world.chance.choice(dark)
    member.get_power()
    return f"to {member.name}"


def _taint(world: World) -> str:
    member = world.chance.choice(list(world.members.values()))
    effect = world.chance.choice(("NoExecute", "NoSchedule"))
    member.taints = [] if member.taints else [{"key": "drain", "effect": effect}]
    member.tell()
    return f"{member.name}: {member.taints}"


def _cordon(world: World) -> str:
    member = world.chance.choice(list(world.members.values()))
    member.cordoned = not member.cordoned
    member.tell()
    return f"{member.name}: {member.cordoned}"


def _policy(world: World) -> str:
    chance, names = world.chance, list(world.members)
    if world.api.of(PROPAGATION_POLICIES).stored and chance.random() < 0.3:
        world.api.of(PROPAGATION_POLICIES).remove(Key("default", "web"))
        return "is deleted"
    scheduling: Object = {"preference": chance.choice(("Weighted", "Weighted", "AvailableCapacity", "Aggregated"))}
    if chance.random() < 0.2:
        scheduling = {"mode": "Duplicated"}
    elif chance.random() < 0.5:
        scheduling["weights"] = [
            {"clusters": {"clusterNames": [name]}, "weight": chance.randint(0, 3)} for name in names
        ]
    if chance.random() < 0.3:
        scheduling["rebalance"] = True
    affinity = {"clusterNames": chance.sample(names, chance.randint(1, len(names)))}
    where: Object = {"clusterAffinity": affinity}
    if world.wider and chance.random() < 0.25:
        first = chance.randint(1, len(names) - 1)
        groups = (names[:first], names[first:])
        where = {
            "clusterAffinities": [
                {"affinityName": f"g{number}", "clusterNames": group} for number, group in enumerate(groups)
            ],
            "overflow": chance.random() < 0.7,
        }
    spec = {
        "resourceSelectors": [
            {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            {"apiVersion": "batch/v1", "kind": "Job", "name": "once"},
        ],
        "placement": {**where, "replicaScheduling": scheduling},
    }
    metadata = {"name": "web", "namespace": "default"}
    kind = PROPAGATION_POLICIES
    world.api.put(kind, {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, "spec": spec})
    return f"{where} {scheduling}"


def _rebalance(world: World) -> str:
    old = world.api.of(DEPLOYMENTS).stored[Key("default", "web")]
    desired = {"federation.hanse.io/rebalance": str(world.chance.random())}
    world.api.put(DEPLOYMENTS, {**old, "metadata": {**old["metadata"], "annotations": desired}})
    return ""


_TROUBLES: tuple[tuple[str, Callable[[World], str | None]], ...] = (
    ("its user scales it", _scale),
    ("power is lost", _lose_power),
    ("power is lost", _lose_power),
    ("power returns", _get_power),
    ("all nodes die", _lose_nodes),
    ("nodes come back", _get_nodes),
    ("power returns", _get_power),
    ("a taint", _taint),
    ("a cordon", _cordon),
    ("a Job", _job),
    ("an autoscaler", _autoscaler),
    ("the autoscaler", _load),
    ("its policy", _policy),
    ("its policy", _policy),
    ("a wish to rebalance", _rebalance),
)
