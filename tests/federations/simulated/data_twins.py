"""
Histories in which an application runs twice under the same harmless events: protected, and as an unprotected twin.

`python -m tests.federations.simulated.data_twins SEED...` prints histories. The twin runs in a site of its own that has
not joined the federation, and to which everything happens that happens to `east`. data_comparison.py compares the two.
"""

import asyncio
import contextlib
import copy
import logging
import random
import sys
from collections.abc import AsyncIterator, Sequence
from dataclasses import asdict
from pathlib import Path

from cluster.api.resources import NAMESPACES, SECRETS
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.backups.kinds import CLAIMS, DEFINITIONS, SCHEDULES
from cluster.machinery.objects import copy_object, labels_of, name_of
from cluster.process.environment import collect_garbage_rarely
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import PROPAGATION_POLICIES
from federation.failover.definition.objects import secret_name
from tests.fakes import virtual_time
from tests.federations.simulated.data_applications import Manifest, in_namespace
from tests.federations.simulated.data_comparison import FAILOVER_SECONDS, Comparison
from tests.federations.simulated.data_copies import CLASS, DEFAULT_CLASS
from tests.federations.simulated.data_disasters import Disasters
from tests.federations.simulated.data_faults import LASTING, memory_folder
from tests.federations.simulated.data_history import NAMES, DataHistory, starting_application
from tests.federations.simulated.data_nodes import GRACE_SECONDS
from tests.federations.simulated.data_protection import ProtectedShape, install, protect
from tests.federations.simulated.data_restic import Storage
from tests.federations.simulated.data_shapes import draw_shape
from tests.federations.simulated.data_sites import NAME, NAMESPACE, QUORUM, Site, returning_member
from tests.federations.simulated.data_workloads import DATABASE_DEFINITION
from tests.federations.simulated.platform_history import START
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import background

EVENTS = {
    "stop_kubelet": 4, "stop_runtime": 2, "reboot": 4, "upgrade_member": 2, "upgrade_federation": 1, "slow_member": 2,
    "stop_federation": 3, "sleeping_federation": 2, "slow_bucket": 2, "absent_bucket": 2, "missing_credential": 3,
    "lose_link": 1, "lose_uplink": 2, "reinstall": 2, "slow_member_without_bucket": 2, "replace_key": 3,
}  # fmt: skip
QUORUM_EVENTS = {"lose_member": 12}
"""The methods of HarmlessEvents, with their weights."""
CALM_SECONDS = 20
"""A history ends when the application has served for this long without a fault or an operation."""
KEEP_SECONDS = 40
"""How long the deletion of a reinstall is kept."""


class HarmlessEvents(Disasters):
    """An unprotected application does not notice most of these, and returns from the others by itself."""

    _properties: Comparison
    _shape: ProtectedShape
    _is_secret_missing = False

    def _seconds(self, seconds: str) -> str:
        return seconds or str(self._chance.choice((8, 20, 40, 70, 100)))

    def _busy_node(self, name: str) -> str:
        """Return the node of a script, or else one of `east`. That of the database is the most interesting."""
        east = self._sites["east"]
        pods = [process.pod for process in east.processes()]
        databases = [pod["spec"]["nodeName"] for pod in pods if labels_of(pod)["app"] == NAME]
        return self._node(name or self._chance.choice([*databases * 3, *east.machines]))[1]

    def _set_for_a_while(self, title: str, seconds: str, obj: object, field: str, value: object) -> None:
        """Do nothing if the same fault is still there."""
        if not (before := getattr(obj, field)):
            setattr(obj, field, value)
            self._for_a_while(title, self._seconds(seconds), lambda: setattr(obj, field, before))

    # Nodes and members.

    async def stop_kubelet(self, name: str = "", seconds: str = "") -> None:
        """To all others, a kubelet that hangs looks the same."""
        await self._node_fault(self._busy_node(name), "kubelet", self._seconds(seconds))

    async def stop_runtime(self, name: str = "", seconds: str = "") -> None:
        await self._node_fault(self._busy_node(name), "runtime", self._seconds(seconds))

    async def reboot(self, name: str = "", seconds: str = "") -> None:
        """The only node of a site also runs its API server."""
        site, name = self._node(name or self._chance.choice([*[self._busy_node("")] * 5, "west-1"]))
        if len(site.machines) == 1:
            await self._outage(site, self._seconds(seconds), "power")
        else:
            await self._node_fault(name, "power", self._seconds(seconds))

    async def lose_member(self, name: str = "", seconds: str = "") -> None:
        """Lose a node of the quorum, by default the one with the fewest other Pods."""
        east = self._sites["east"]
        nodes = [process.pod["spec"]["nodeName"] for process in east.processes()]
        name = name or min(east.machines, key=lambda node: (not east.machines[node].has_power, nodes.count(node)))
        await self._node_fault(name, "power", seconds or self._chance.choice((LASTING, "100")))
        self._needs_notice(GRACE_SECONDS + CALM_SECONDS)

    async def upgrade_member(self, name: str = "") -> None:
        """Restart the control plane, and then the kubelet and the runtime of each node."""
        site = self._sites[name or self._chance.choice(("east", "east", "west"))]

        async def upgrade() -> None:
            await self._outage(site, str(seconds := self._chance.choice((3, 8, 15))), "api")
            await site.restart("controller")
            await asyncio.sleep(seconds)
            for node in site.machines:
                await self._node_fault(node, "runtime", "2")
                await self._node_fault(node, "kubelet", str(seconds := self._chance.choice((3, 8))))
                await asyncio.sleep(seconds)

        self._tell(f"$ provision upgrade {site.name}")
        self._faults.append(asyncio.create_task(upgrade()))

    async def slow_member(self, name: str = "", seconds: str = "", latency: str = "") -> None:
        site = self._sites[name or self._chance.choice(("east", "east", "west"))]
        delay = float(latency or self._chance.choice((1, 2.5, 4)))
        self._set_for_a_while(
            f"{delay} s for each request to {site.name}", seconds, site.member.behaves, "latency", delay
        )

    async def lose_link(self, seconds: str = "") -> None:
        await self.partition("east", self._seconds(seconds), "no")

    async def lose_uplink(self, seconds: str = "") -> None:
        await self.partition("east", self._seconds(seconds), "bucket")

    # The federation and the bucket.

    async def stop_federation(self, seconds: str = "") -> None:
        await self.federation_outage(self._seconds(seconds))

    async def upgrade_federation(self) -> None:
        async def end() -> None:
            await self._stack.start_apiserver()
            await self._stack.start_manager()
            self._has_federation = True

        if self._has_federation and not self._is_secret_missing:
            self._has_federation = False
            await self._stack.stop()
            self._for_a_while("an upgrade of the federation", str(self._chance.choice((5, 20, 40))), end)

    async def sleeping_federation(self, seconds: str = "") -> None:
        """Its controllers then continue where they were, with what they knew."""

        def end() -> None:
            self._stack.wake_manager()
            self._has_federation = True

        if self._has_federation:
            self._has_federation = False
            self._stack.suspend_manager()
            self._for_a_while("a sleep of the federation", self._seconds(seconds), end)

    async def slow_bucket(self, seconds: str = "", latency: str = "") -> None:
        delay = float(latency or self._chance.choice((1, 3, 4)))
        self._set_for_a_while(f"{delay} s for each request to the bucket", seconds, self._bucket, "latency", delay)

    async def absent_bucket(self, seconds: str = "") -> None:
        self._set_for_a_while("an outage of the bucket", seconds, self._bucket, "is_down", value=True)

    async def slow_member_without_bucket(self, seconds: str = "", latency: str = "") -> None:
        """Either fault alone leaves the nodes a quick way to renew their lease."""
        await self.slow_member("east", seconds := self._seconds(seconds), latency)
        await self.absent_bucket(seconds)

    async def missing_credential(self, which: str = "", seconds: str = "") -> None:
        """The Secret of the `member` or the `repository` is deleted and created again, or the `keys` may not write."""
        which, api = which or self._chance.choice(("member", "member", "repository", "keys")), self._stack.api
        if which == "keys":
            self._set_for_a_while("a bucket that rejects writes", seconds, self._bucket, "is_read_only", value=True)
            return
        if not self._has_federation or self._is_secret_missing:
            return
        namespace, name = (
            (SYSTEM_NAMESPACE, "cluster-east") if which == "member" else (NAMESPACE, secret_name(NAMESPACE))
        )
        secret = await api.get(SECRETS, name, namespace=namespace)
        kept = ("name", "namespace", "labels", "annotations")
        secret["metadata"] = {field: value for field, value in secret["metadata"].items() if field in kept}

        async def end() -> None:
            await api.apply(SECRETS, secret, field_manager="history")
            self._is_secret_missing, self._properties.has_credential = False, True

        await api.delete(SECRETS, name, namespace=namespace)
        self._is_secret_missing, self._properties.has_credential = True, which != "member"
        self._for_a_while(f"the federation without Secret {name}", self._seconds(seconds), end)

    # The owner.

    async def reinstall(self, claims: str = "", seconds: str = "") -> None:
        """
        Delete all objects and install them again. The owner may `delete` or `keep` the claims that stay behind.

        The owner waits until the commands can reach the Pods. The history outlasts the deletion and the next backup.
        """
        properties, api, east, objects = self._properties, self._stack.api, self._sites["east"], self._shape.objects()

        def is_reachable() -> bool:
            return self._has_federation and properties.has_credential and not (self._outages or self._node_faults)

        is_possible = await self._until(is_reachable, 100) and await self._until(lambda: properties.is_serving, 30)
        if not is_possible or self._owner is not east or properties.status["operation"]:
            return
        keep = {"spec": {"failover": {"data": {"keepDeletedSeconds": KEEP_SECONDS}}}}
        await api.patch(PROPAGATION_POLICIES, NAMESPACE, keep, namespace=NAMESPACE)
        await api.patch(SCHEDULES, NAMESPACE, {"spec": {"schedule": "@every 30s"}}, namespace=NAMESPACE)
        await asyncio.sleep(5)
        self._tell("$ helm uninstall")
        properties.changes()
        properties.is_deleted, before = True, east.twin.claims().keys()
        for kind, manifest in objects:
            east.twin.nodes.delete(kind, in_namespace(kind, manifest))
            await api.delete(kind, name_of(manifest), namespace=NAMESPACE)
        await asyncio.sleep(int(seconds or self._chance.choice((10, 25))))
        if (claims or self._chance.choice(("delete", "keep"))) == "delete":
            self._tell(f"$ kubectl delete pvc {' '.join(left := list(east.twin.claims()))}")
            for site in (east, east.twin):
                for claim in filter(None, map(site.claim, left)):
                    site.nodes.delete(CLAIMS, claim)
            await asyncio.sleep(3)
        gone = before - east.twin.claims().keys()
        properties.gives_up([*gone, *[QUORUM] * (f"{QUORUM}-0" in gone)])
        properties.given_up.clear()
        self._tell("$ helm install")
        install_twin(east.twin, objects)
        for kind, manifest in objects:
            await api.apply(kind, in_namespace(kind, manifest), field_manager="helm")
        properties.is_deleted = False
        properties.changes()
        self._needs_notice(KEEP_SECONDS + 30)
        # The twin has its objects immediately. A federation that stops in this instant could deliver none.
        await self._until(lambda: all(east.member.get(kind, name_of(each), NAMESPACE) for kind, each in objects), 5)

    # The history.

    async def live(self, script: Sequence[str]) -> None:
        """The events of a script begin together, unless a `wait` is between them."""
        properties, chance = self._properties, self._chance
        await self._expect_protected()
        await self._until(lambda: False, 15 if script else chance.choice((3, 15, 30)))
        properties.has_faults = True
        events = EVENTS | (QUORUM_EVENTS if self._shape.is_quorum else {})
        drawn = chance.choices(list(events), list(events.values()), k=chance.choice((1, 2, 2, 2)))
        for event, *arguments in map(str.split, script or drawn):
            properties.is_calm = False
            await getattr(self, event)(*arguments)
            await self._until(lambda: False, 0 if script else chance.choice((0, 3, 10, 25)))
        now = asyncio.get_running_loop().time
        await self._until(lambda: all(fault.done() for fault in self._faults) and now() > self._noticed, 3600)
        properties.is_calm, calm, served = True, 0, 0
        for _ in range(2 * FAILOVER_SECONDS):
            served = served + 1 if properties.is_serving or not properties.is_twin_serving else 0
            calm = calm + 1 if served and not properties.status["operation"] else 0
            if calm > CALM_SECONDS or served > 3 * CALM_SECONDS:
                break
            await self._until(lambda: False, 1)
        properties.check_end()
        properties.check()

    async def wait(self, seconds: str) -> None:
        await self._until(lambda: False, int(seconds))


def install_twin(site: Site, objects: Sequence[Manifest]) -> None:
    for kind, manifest in objects:
        site.member.put(kind, in_namespace(kind, manifest))


@contextlib.asynccontextmanager
async def running_twin(history: DataHistory) -> AsyncIterator[Site]:
    """Yield a site like `east`, with its own disks, that the federation does not know."""
    east, storage = history.sites["east"], Storage(history.bucket.folder / "twin")
    async with returning_member(east.name) as member:
        twin = Site(member, storage, [])
        async with twin.running():
            twin.nodes.create(NAMESPACES, {"name": NAMESPACE})
            for kind, obj in (
                (STORAGE_CLASSES, CLASS),
                (STORAGE_CLASSES, DEFAULT_CLASS),
                (DEFINITIONS, DATABASE_DEFINITION),
            ):
                member.put(kind, copy_object(obj))
            for name in east.machines:
                twin.nodes.add_node(name)
            twin.writes_every_claim = twin.nodes.has_twin = east.nodes.has_twin = True
            east.twin = twin
            try:
                yield twin
            finally:
                east.twin = None


def draw_twin_shape(chance: random.Random) -> ProtectedShape:
    """Draw the application. `federate protect` chooses the rest."""
    drawn = draw_shape(chance)
    shape = ProtectedShape(**asdict(drawn) | {"schedule": ProtectedShape.schedule, "max_age": 0, "fencing": True})
    shape.is_replicated = shape.has_north = shape.has_probes = False
    shape.copy_seconds = chance.choice((0, 5, 5))
    if chance.random() < 0.35:
        shape.is_quorum, shape.replicas, shape.nodes = True, 3, 3
        shape.has_operator = shape.has_kind_rule = shape.has_log = shape.is_spread = False
        shape.has_budget, shape.cache, shape.web = (
            chance.random() < 0.5,
            shape.cache and "anywhere",
            shape.web and "anywhere",
        )
    elif shape.nodes == 2 and not shape.is_spread:
        shape.nodes = chance.choice((1, 2))
    shape.published = chance.choice(("", "", "service", *["ingress"] * 2 * bool(shape.web)))
    shape.is_cache_optional = shape.cache == "apart" and not shape.web
    return shape


def run_twins(seed: int, script: Sequence[str] = (), shape: ProtectedShape | None = None) -> list[str]:
    """
    Run a random history, or a script such as `["stop_federation 90", "reboot east-1 20"]`, and return the story.

    Raises AssertionError with the story if a property breaks.
    """
    chance = random.Random(f"twins {seed}")
    shape = copy.deepcopy(shape) or draw_twin_shape(chance)
    shape.fencing = True
    settings = {"names": NAMES[:2], "nodes": dict.fromkeys(NAMES[:2], shape.nodes), "pulls": False, "is_checked": False}
    settings |= {"warm": bool(shape.copy_seconds), "has_names": bool(shape.published), "manifests": shape.manifests()}

    async def live_through(home: Path) -> list[str]:
        async with (
            starting_application(home, seed, every_claim=True, **settings) as history,
            running_twin(history) as twin,
        ):
            if shape.has_operator:
                await history.install_operator()
            install_twin(twin, shape.objects())
            await install(history, shape.objects())
            await protect(history)
            properties = Comparison(history.sites, history.bucket, history.writes, shape)
            properties.tell(f"seed {seed}, {shape}")
            generator = HarmlessEvents(history, properties, chance, shape)
            try:
                async with background(generator.observe()):
                    await generator.live(script)
            finally:
                await generator.stop()
            return properties.story

    with memory_folder() as home, repeatable(seed):
        return virtual_time.run(live_through(home), START)


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    collect_garbage_rarely()
    for argument in sys.argv[1:]:
        sys.stdout.write("\n".join(run_twins(int(argument))) + "\n")
