"""
Random histories of generated applications: changes and faults, a look at the status, and then one disaster.

`python -m tests.federations.simulated.data_disasters SEED...` prints histories. No user gives a command after the
disaster. Faults that end by themselves may overlap with it. The status has time to notice those that do not.
"""

import asyncio
import copy
import datetime as dt
import logging
import random
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from cluster.api.resources import PODS
from cluster.backups.kinds import CLAIMS
from cluster.backups.standby.series import LOCAL_TIME
from cluster.clock import utc_now
from cluster.machinery.objects import Key
from cluster.machinery.timestamps import format_time
from cluster.process.environment import collect_garbage_rarely
from federation.api.resources import PROTECTED_APPLICATIONS
from federation.host.data import operate
from tests.fakes import virtual_time
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_applications import in_namespace, stateful_set
from tests.federations.simulated.data_buckets import BucketEvents
from tests.federations.simulated.data_deletions import Deletions
from tests.federations.simulated.data_faults import LASTING, memory_folder
from tests.federations.simulated.data_history import NAMES, DataHistory, starting_application
from tests.federations.simulated.data_nodes import EVICTION_SECONDS, GRACE_SECONDS
from tests.federations.simulated.data_predictions import NOTICE_SECONDS, Predictions
from tests.federations.simulated.data_shapes import MAX_REPLICAS, Shape, draw_shape
from tests.federations.simulated.data_sites import CLAIM, FEDERATION, NAME, NAMESPACE, Site
from tests.federations.simulated.platform_history import START
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import background

CHANGES = {
    "scale": 4, "add_workload": 3, "remove_workload": 1, "expand": 2, "switch_over": 2, "go_back": 3,
    "undo_deletion": 5, "limit_history": 1, "replace_key": 2, "delete_application": 1,
}  # fmt: skip
FAULTS = {
    "replace_claim": 4, "dead_node": 3, "cordon": 3, "drain": 2, "cut_route": 5, "partition": 1, "power_loss": 1,
    "api_outage": 1, "standby_outage": 2, "full_disk": 1, "crash": 1, "federation_outage": 1, "take_name": 0,
}  # fmt: skip
DISASTERS = {"lose_site": 4, "isolate_site": 3, "lose_node": 4, "lose_bucket_and_site": 2}
"""The methods of Disasters, with their weights. Only scripts use `take_name`, which a person has to repair."""
START_SECONDS = 180
"""An application without faults is Protected after this long."""
NODE_SECONDS = 600
"""How long a failover waits for a dead node, or for a better place to continue from."""
RECOVERY_SECONDS = GRACE_SECONDS + NODE_SECONDS + EVICTION_SECONDS
WATCHED_SECONDS = 70
"""How long a history continues after the disaster if nothing was promised, or the application still runs."""


class Disasters(BucketEvents, Deletions):
    _properties: Predictions

    def __init__(self, history: DataHistory, properties: Predictions, chance: random.Random, shape: Shape) -> None:
        super().__init__(history, properties, chance)
        self._shape, self._noticed = shape, 0.0
        self._node_faults: list[tuple[str, str]] = []

    async def observe(self) -> None:
        await asyncio.sleep(0.5)
        while True:
            self._properties.has_federation = self._has_federation
            self._properties.observe(self._history.status())
            self._properties.expect(not (why := self._shape.violation(self._history)), why)
            self._properties.expect(not any(self._bucket.revoked_keys.values()), "a revoked key was used")
            await asyncio.sleep(1)

    async def _until(self, condition: Callable[[], object], seconds: int) -> bool:
        for _ in range(seconds):
            if condition():
                return True
            await asyncio.sleep(1)
            self._properties.check()
        return False

    @property
    def _owner(self) -> Site:
        return self._sites[self._properties.owner]

    def _standby(self) -> str:
        return next(name for name in self._sites if name != self._properties.owner)

    def _node(self, name: str) -> tuple[Site, str]:
        """The default is any node of the site with the data, or of its standby."""
        if not name:
            site = self._sites[self._chance.choice((self._properties.owner, self._standby()))]
            name = self._chance.choice(list(site.machines))
        elif name == "copy":
            name = (site := self._sites[self._standby()]).node_of(next(iter(site.claims())))
        elif name.startswith("data-"):
            name = self._owner.node_of(name)
        return self._sites[name.partition("-")[0]], name

    def _needs_notice(self, seconds: float) -> None:
        self._noticed = max(self._noticed, asyncio.get_running_loop().time() + seconds)

    def _duration(self, seconds: str, notice: int = NOTICE_SECONDS) -> str:
        if (seconds := seconds or self._chance.choice((LASTING, "", ""))) == LASTING:
            self._properties.lasting_fault()
            self._needs_notice(notice)
        return seconds

    # Changes.

    async def _apply(self, title: str) -> None:
        self._properties.changes()
        self._history.manifests = self._shape.manifests()
        await self._run(f"helm upgrade: {title}", self._history.apply_manifests())
        self._needs_notice(10)

    async def scale(self, by_hand: str = "") -> None:
        """The owner may delete the claims that a scale-down has left."""
        shape = self._shape
        shape.replicas = shape.replicas % MAX_REPLICAS + 1
        await self._apply(f"{shape.replicas} replicas")
        claims = [f"{volume}-{NAME}-1" for volume in ("data", "log")]
        if shape.replicas > 1:
            self._properties.given_up.difference_update(claims)
        elif shape.when_scaled == "Delete":
            self._properties.gives_up(claims)
        elif (by_hand or self._chance.choice(("delete", "no"))) == "delete":
            await asyncio.sleep(5)
            if self._owner.name in self._reachable() and not self._owner.member.get(PODS, f"{NAME}-1", NAMESPACE):
                self._tell(f"$ kubectl delete pvc {' '.join(claims)}")
                self._properties.gives_up(claims)
                for claim in filter(None, map(self._owner.claim, claims)):
                    self._owner.nodes.delete(CLAIMS, claim)

    async def add_workload(self) -> None:
        self._shape.added.append(name := f"queue{len(self._properties.story)}")
        await self._apply(f"add {name}")

    async def remove_workload(self) -> None:
        if not self._shape.added:
            await self.add_workload()
            await asyncio.sleep(self._chance.choice((5, 30, 70)))
        self._properties.changes()
        name = self._shape.added.pop()
        deletion = self._stack.tenant.delete(STATEFUL_SETS, name, namespace=NAMESPACE)
        await self._run(f"kubectl delete statefulset {name}", deletion)
        self._properties.gives_up([f"data-{name}-0"])

    async def expand(self) -> None:
        """A StatefulSet is orphaned and applied again. It is unprotected in between, so not during a fault."""
        is_calm = not self._properties.has_faults and all(command.done() for command in self._commands)
        if self._shape.files:
            self._shape.files = f"{int(self._shape.files[:-2]) + 1}Gi"
            await self._apply(f"expand files to {self._shape.files}")
        elif is_calm and not self._shape.has_operator:
            self._properties.changes()
            self._shape.size = f"{int(self._shape.size[:-2]) + 1}Gi"
            options = {"propagationPolicy": "Orphan"}
            deletion = self._stack.tenant.delete(STATEFUL_SETS, NAME, namespace=NAMESPACE, options=options)
            await self._run(f"kubectl delete statefulset {NAME} --cascade=orphan", deletion)
            await asyncio.sleep(1)
            await self._apply(f"expand the volumes of {NAME} to {self._shape.size}")
            await asyncio.sleep(10)
        elif claim := self._owner.claim():
            self._tell("$ kubectl patch pvc: expand data-db-0")
            self._owner.nodes.change(CLAIMS, claim, "spec", resources={"requests": {"storage": "5Gi"}})

    async def switch_over(self) -> None:
        await self._operate(f"restore --cluster {self._standby()}", type="Restore", to=self._standby())

    async def go_back(self, seconds: str = "", claim: str = "") -> None:
        """A user's mistake is undone. The application may be too young for that."""
        age = dt.timedelta(seconds=int(seconds or self._chance.choice((3, 10, 30, 70))))
        at, claims = format_time(utc_now() - age), [claim] if claim else self._chance.choice(([], [], [CLAIM]))
        if self._history.kubelets is not None and len(self._history.writes) % 2:
            self._tell("* the kubelets delete their local recovery points")
            self._history.kubelets.expire_local_points(utc_now() + LOCAL_TIME)
        await self._operate(f"restore --at {at} {claims}", type="Restore", at=at, claims=claims)

    async def _operate(self, title: str, **spec: object) -> None:
        command = operate(self._stack.tenant, Key(NAMESPACE, self._history.schedule), spec, lambda _: None)
        await asyncio.wait([self._run(f"federate data {title}", command)], timeout=self._chance.choice((10, 90, 90)))

    # Faults.

    async def replace_claim(self, place: str = "", name: str = "", then: str = "") -> None:
        """Lose a claim of the application, of a replica or of the warm standby. The owner may follow the advice."""
        site = self._sites[place or self._chance.choice((self._properties.owner, self._standby()))]
        is_owner, present = site is self._owner, site.claims()
        used = [claim for claim in present if "-before-" not in claim and (len(present[claim]) > 15 or not is_owner)]
        if not used or site.name not in self._reachable():
            return
        self._tell(f"* {site.name} loses claim {(name := name or self._chance.choice(used))}")
        self._properties.changes()
        site.destroy_volume(name)
        self._needs_notice(35)
        if is_owner and (then := then or self._chance.choice(("restore", "use", "nothing"))) != "nothing":
            await asyncio.sleep(self._chance.choice((8, 25)))
            if then == "restore":
                await self._operate("restore", type="Restore")
            elif site is self._owner and not self._properties.status["operation"]:
                self._properties.accepts_claims()
                await self._operate(f"use --cluster {site.name}", type="Declare", to=site.name)

    async def dead_node(self, name: str = "", seconds: str = "") -> None:
        await self._node_fault(name, "power", self._duration(seconds, GRACE_SECONDS + NOTICE_SECONDS))

    async def cordon(self, name: str = "", seconds: str = "") -> None:
        await self._node_fault(name, "new Pods", self._duration(seconds))

    async def drain(self, name: str = "", seconds: str = "") -> None:
        site, name = self._node(name)
        await self.cordon(name, seconds)
        self._properties.changes()
        for process in list(site.machines[name].processes.values()) if site.has_api else ():
            site.nodes.delete(PODS, process.pod)

    async def _node_fault(self, name: str, part: str, seconds: str) -> None:
        site, name = self._node(name)

        async def apply() -> None:
            failed = {part for node, part in self._node_faults if node == name}
            (self._bucket.cut_off_nodes.add if "bucket" in failed else self._bucket.cut_off_nodes.discard)(name)
            site.nodes.cordon(name, on="new Pods" in failed)
            works = {part: part not in failed for part in ("power", "kubelet", "runtime")}
            await site.change_node(name, link="API server" not in failed, **works)

        async def end() -> None:
            self._node_faults.remove((name, part))
            await apply()

        self._node_faults.append((name, part))
        self._for_a_while(f"node {name} without {part}", seconds, end)
        await apply()

    async def cut_route(self, route: str = "", name: str = "", seconds: str = "") -> None:
        """Fail the route between only two parties."""
        routes = ("federation-site", "site-bucket", "federation-bucket", "node-api", "node-bucket", "site-site")
        match route or self._chance.choice(routes):
            case "federation-site":
                await self._outage(self._site(name), seconds, "link")
            case "site-bucket":
                await self._outage(self._site(name), seconds, "bucket")
            case "node-api" | "node-bucket" as route:
                await self._node_fault(name, "API server" if route == "node-api" else "bucket", seconds)
            case "federation-bucket":
                cut_off = self._bucket.cut_off_nodes
                cut_off.add(FEDERATION)
                self._for_a_while("the federation without bucket", seconds, lambda: cut_off.discard(FEDERATION))
            case _:
                (site := self._site(name)).has_peers = False
                self._for_a_while(f"{site.name} without replication", seconds, lambda: setattr(site, "has_peers", True))

    async def delete_application(self) -> None:
        """A GitOps tool prunes the ProtectedApplication, which must change nothing."""
        deleting = self._history.stack.api.delete(PROTECTED_APPLICATIONS, self._history.schedule, namespace=NAMESPACE)
        await self._run("kubectl delete protectedapplication", deleting)

    async def take_name(self) -> None:
        """Someone creates another StatefulSet with the database's name in the standby."""
        kind, other = stateful_set(NAME, replicas=0)
        self._site(self._standby()).member.put(kind, in_namespace(kind, other))
        self._for_a_while("another StatefulSet in the standby", self._duration(LASTING), lambda: None)

    async def standby_outage(self, seconds: str = "") -> None:
        await super().standby_outage(self._duration(seconds))

    # Disasters.

    async def lose_site(self) -> None:
        await self._outage(self._owner, LASTING, "power")

    async def isolate_site(self, bucket: str = "") -> None:
        """It keeps running, and may still reach the bucket."""
        self._owner.has_peers = False
        await self.partition(self._owner.name, LASTING, bucket)

    async def lose_node(self, name: str = "") -> None:
        """A node with Pods is the more interesting."""
        busy = [process.pod["spec"]["nodeName"] for process in self._owner.processes()]
        await self._node_fault(name or self._chance.choice([*busy, *busy, *self._owner.machines]), "power", LASTING)

    # The history.

    async def _expect_protected(self) -> None:
        properties = self._properties

        def is_protected() -> bool:
            holds = [hold["reason"] for hold in properties.status.get("holds", ())]
            is_too_old = self._shape.max_age and holds == ["BackupTooOld"]
            return properties.is_ready and (properties.status.get("state") == "Protected" or is_too_old)

        properties.expect(await self._until(is_protected, START_SECONDS), "without a fault, it is not Protected")
        properties.check()

    async def live(self, script: Sequence[str]) -> None:
        """The last line of a script is the disaster."""
        properties, chance = self._properties, self._chance
        await self._expect_protected()
        await asyncio.sleep(12)
        events = CHANGES if chance.random() < 0.2 else CHANGES | FAULTS
        drawn = chance.choices(list(events), list(events.values()), k=chance.choice((0, 1, 2, 2, 3, 3)))
        *lines, disaster = script or [*drawn, *chance.choices(list(DISASTERS), list(DISASTERS.values()))]
        for event, *arguments in map(str.split, lines):
            properties.has_faults |= event in FAULTS
            await getattr(self, event)(*arguments)
            await asyncio.sleep(0 if script else chance.choice((2, 8, 20, 45)) * chance.uniform(0.7, 1.3))
            properties.check()
        await asyncio.sleep(max(0, self._noticed - asyncio.get_running_loop().time()))
        if not properties.has_faults:
            await self._expect_protected()
        await asyncio.sleep(0 if script else chance.uniform(0, 20))
        await self._strike(*disaster.split())

    async def _strike(self, disaster: str, *arguments: str) -> None:
        properties = self._properties
        is_protected, properties.has_faults = properties.read_status(), True
        properties.lasting_fault()
        await getattr(self, disaster)(*arguments)
        await self._until(lambda: False, 0 if is_protected and not properties.is_ready else WATCHED_SECONDS)
        await self._settle()
        properties.check_end()
        properties.check()

    async def _settle(self) -> None:
        """Wait until the application has run for a few seconds, or the status neither changes nor names a wait."""
        properties, calm, stalled = self._properties, 0, 0
        for _ in range(RECOVERY_SECONDS):
            before = properties.status["message"]
            await asyncio.sleep(1)
            properties.check()
            has_fault = not all(fault.done() for fault in self._faults)
            is_waiting = before != properties.status["message"] or any(
                hold["until"] for hold in properties.status["holds"]
            )
            calm = 0 if has_fault or properties.is_owed_a_start else calm + 1
            stalled = 0 if has_fault or is_waiting else stalled + 1
            if calm > 5 or stalled > GRACE_SECONDS + NOTICE_SECONDS:
                return


def run_disaster(seed: int, script: Sequence[str] = (), shape: Shape | None = None) -> list[str]:
    """
    Run a random history, or a script such as `["cordon west-1 30", "lose_site"]`, and return the story.

    Raises AssertionError with the story if a property breaks.
    """
    chance = random.Random(seed)
    shape = copy.deepcopy(shape) or draw_shape(chance)
    settings = {"names": NAMES[: 2 + shape.has_north], "nodes": dict.fromkeys(NAMES[:2], shape.nodes), "pulls": False}
    settings |= {"warm": bool(shape.copy_seconds), "has_probes": shape.has_probes, "manifests": shape.manifests()}

    async def live_through(home: Path) -> list[str]:
        async with starting_application(home, seed, is_checked=False, every_claim=True, **settings) as history:
            await shape.start(history)
            properties = Predictions(history.sites, history.bucket, history.writes, shape)
            properties.tell(f"seed {seed}, {shape}")
            generator = Disasters(history, properties, chance, shape)
            try:
                async with background(generator.observe()):
                    await generator.live(script)
                shape.check_end(history)
            finally:
                await generator.stop()
            return properties.story

    with memory_folder() as home, repeatable(seed):
        return virtual_time.run(live_through(home), START)


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    collect_garbage_rarely()
    for argument in sys.argv[1:]:
        sys.stdout.write("\n".join(run_disaster(int(argument))) + "\n")
