"""
Random histories of a staged Deployment, StatefulSet or DaemonSet and its configuration.

They mix good and bad images, approvals, pruning, overrides, moves, outages and the deletion of the policy. The
properties are checked against what the user did, each second.
"""

from collections import Counter
from collections.abc import Callable, Sequence

from cluster.api.resources import CONFIG_MAPS
from cluster.machinery.objects import Key, Object
from federation.caches.fleet import RECOVERY_DISTRUST
from federation.placement.rollout.requests import APPROVE
from tests.unit.federation.rollout_simulation import (
    APPROVED,
    CANARY,
    NAMES,
    ONE_AT_A_TIME,
    SET,
    Simulation,
    approve,
    simulate,
)

DAEMONS, POLICY = "DaemonSet", "PropagationPolicy"
SYNC_SECONDS = 3
"""The time in which a member receives all objects that were written together."""
UNADMITTED, SPREAD = "a revision that its stage has not admitted", "a failed revision has spread"
MISSING, UNAVAILABLE = "a running revision lacks its ConfigMap", "the budget is broken"


class History:
    def __init__(self, world: Simulation) -> None:
        self.world, self.chance = world, world.chance
        self.kind = self.chance.choice(("Deployment", "Deployment", SET, SET, DAEMONS))
        self.calm = self.kind != DAEMONS and self.chance.random() < 0.4
        """Without outages and scaling, only the federation can make Pods unavailable."""
        self.replicas, self.serial, self.clusters = self.chance.randint(3, 5), 0, list(NAMES)
        self.on_failure = self.chance.choice(("Halt", "Rollback"))
        self.image, self.config_map, self.value = "v0", "web", "0"
        self.approved, self.tried = {"v0", "0"}, {"v0"}
        """The images and values that the user has approved, and the images that have been available in the canary."""
        self.lacking: Counter[str] = Counter()
        self.story = [f"{self.kind} of {self.replicas}, calm: {self.calm}, onFailure: {self.on_failure}"]

    async def run(self, script: Sequence[str] = ()) -> None:
        """Run random events, or those that `script` names with ample time and no approvals."""
        self.put_policy()
        self.put_config_map()
        self.put_workload()
        await self.world.settle(6 * self.replicas)
        for name in script:
            self.serial += 1
            await getattr(self, name)()
            await self.operate(35, approves=False)
        if script:
            return
        events: list[Callable] = [self.good_image, self.bad_image, self.configure, self.prune, self.move]
        events += [self.override, self.lose_policy, *(() if self.calm else (self.outage, self.outage, self.scale))]
        for event in self.chance.choices(events, k=8):
            self.serial += 1
            self.story.append(f"{event.__name__} {self.serial}")
            await event()
            await self.operate(self.chance.choice((2, 12, 30)), approves=self.chance.random() < 0.6)
        for name in NAMES:
            self.world.set_phase(name, "Ready")
        await self.operate(int(RECOVERY_DISTRUST.total_seconds()) if not self.calm else 10)
        self.serial += 1
        await self.good_image()
        for _ in range(60):
            await self.operate(5)
            if self.is_finished():
                return
        self.require("the last revision reaches all Pods", holds=False)

    def is_finished(self) -> bool:
        wanted = 2 * len(self.clusters) if self.kind == DAEMONS else self.replicas
        running = [pod.image for _, pod in self.world.pods() if pod.available]
        return running == [self.image] * wanted and self.world.rollout(self.kind)["phase"] == "Complete"

    async def operate(self, seconds: int, *, approves: bool = True) -> None:
        """Let time pass. The user approves what waits, and deletes the bad Pods that block a StatefulSet."""
        for second in range(seconds):
            await self.world.settle(1)
            self.check()
            for kind in (self.kind, "ConfigMap") if approves and second else ():
                rollout = self.world.placement(kind).get("spec", {}).get("rollout", {})
                if APPROVE in rollout.get("message", "") and self.world.stored(kind):
                    approve(self.world, kind)
                    self.approved |= {self.value, *([self.image] if kind == self.kind else [])}
            for member in self.world.members.values() if self.kind == SET else ():
                if SET in member.objects and "bad" not in _image(member.objects[SET]):
                    member.pods = [pod for pod in member.pods if "bad" not in pod.image]

    # Properties.

    def require(self, what: str, *, holds: bool) -> None:
        assert holds, "\n".join([what, *self.story, str(self.world.pods()), str(self.world.placement(self.kind))])

    def check(self) -> None:
        self.tried |= {pod.image for pod in self.world.members["west"].pods if pod.available}
        for name, member in self.world.members.items():
            if (copy := member.objects.get(self.kind)) is None or not member.reachable:
                continue
            if name != "west":
                self.require(SPREAD, holds="bad" not in _image(copy))
                self.require(UNADMITTED, holds=_image(copy) in self.approved & self.tried)
                self.require(UNADMITTED, holds=self.config_map != "web" or member.config in {"", *self.approved})
            needed = copy["spec"]["template"]["spec"]["volumes"][0]["configMap"]["name"]
            present = {obj["metadata"]["name"] for obj in member.objects.values() if obj["kind"] == "ConfigMap"}
            self.lacking[name] = 0 if needed in present else self.lacking[name] + 1
            self.require(MISSING, holds=self.lacking[name] <= SYNC_SECONDS)
        self.require(UNAVAILABLE, holds=not self.calm or self.world.fewest_available() >= self.replicas - 1)

    # What the user writes.

    def put_policy(self) -> None:
        stages = [{**CANARY, "soakSeconds": 2}, APPROVED]
        spec = {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": self.kind}],
            "placement": {"clusterAffinity": {"clusterNames": self.clusters}, "replicaScheduling": {"rebalance": True}},
            "rollout": {"stages": stages, "progressDeadlineSeconds": 25, "onFailure": self.on_failure},
        }
        self.world.put(POLICY, spec=spec)

    def put_config_map(self) -> None:
        metadata = {"name": self.config_map, "namespace": "default"}
        old = self.world.stored("ConfigMap", self.config_map) or {"metadata": metadata}
        metadata = old["metadata"] | {"labels": {"value": self.value}}
        obj = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": self.value}}
        self.world.api.put(CONFIG_MAPS, obj)

    def put_workload(self) -> None:
        volume = {"name": "c", "configMap": {"name": self.config_map}}
        spec: Object = {
            "template": {"spec": {"containers": [{"name": "web", "image": self.image}], "volumes": [volume]}}
        }
        spec |= {} if self.kind == DAEMONS else {"replicas": self.replicas}
        self.world.put(self.kind, spec=spec | ({"strategy": ONE_AT_A_TIME} if self.kind == "Deployment" else {}))

    # Events.

    async def good_image(self) -> None:
        self.image = f"v{self.serial}"
        self.put_workload()

    async def bad_image(self) -> None:
        self.image = f"bad{self.serial}"
        self.put_workload()

    async def configure(self) -> None:
        if self.config_map == "web":  # generated ones never change
            self.value = str(self.serial)
            self.put_config_map()

    async def prune(self) -> None:
        """Replace the ConfigMap by one with another name, as kustomize and `kubectl apply --prune` do."""
        pruned, self.config_map = self.config_map, f"web-{self.serial}"
        self.put_config_map()
        await self.good_image()
        self.world.api.of(CONFIG_MAPS).remove(Key("default", pruned))

    async def override(self) -> None:
        change = {"op": "add", "path": "/spec/revisionHistoryLimit", "value": self.serial}
        selectors, rules = [{"apiVersion": "apps/v1", "kind": self.kind}], [{"overriders": {"plaintext": [change]}}]
        self.world.put("OverridePolicy", spec={"resourceSelectors": selectors, "overrideRules": rules})

    async def move(self) -> None:
        self.clusters = ["west", *self.chance.sample(NAMES[:2], self.chance.randint(1, 2))]
        self.story.append(f"to {self.clusters}")
        self.put_policy()

    async def lose_policy(self) -> None:
        self.world.delete(POLICY)
        await self.operate(10, approves=False)
        self.put_policy()
        await self.operate(1, approves=False)

    async def scale(self) -> None:
        self.replicas = self.chance.randint(3, 5)
        self.put_workload()

    async def approval(self) -> None:
        await self.operate(10)

    async def move_to_canary(self) -> None:
        self.clusters = ["west"]
        self.put_policy()

    async def lose_canary(self) -> None:
        self.world.set_phase("west", "Unreachable")

    async def outage(self) -> None:
        """End an outage, or lose a member until its replicas have failed over."""
        if lost := [name for name, member in self.world.members.items() if not member.reachable]:
            self.world.set_phase(lost[0], "Ready")
            return
        self.world.set_phase(name := self.chance.choice((*NAMES, "west")), "Unreachable")
        self.story.append(f"of {name}")
        await self.operate(35)


def _image(workload: Object) -> str:
    return workload["spec"]["template"]["spec"]["containers"][0]["image"]


def run_rollout_history(seed: int) -> None:
    """Raises AssertionError with the property and the events if the history breaks one."""
    simulate(lambda world: History(world).run(), seed)
