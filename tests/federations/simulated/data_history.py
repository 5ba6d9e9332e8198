"""
Random histories of a tenant's application that fails over and moves with its data, in a whole federation (stack.py).

`west` and `north` begin without nodes. The pool of `west` is declared; `north` publishes its own and is in pull mode.
"""

import asyncio
import base64
import contextlib
import dataclasses
import math
import random
import tempfile
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from cluster.api.resources import DEPLOYMENTS, NAMESPACES, SECRETS
from cluster.backups.kinds import CLAIMS, RESTORES, SCHEDULES
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, copy_object
from federation.api.refs import Ref, placement_key
from federation.api.resources import CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES
from federation.controllers.placement.effective_policy import REBALANCE
from federation.errors import FederateError
from federation.membership.join import join
from federation.membership.retention.marks import is_retained
from federation.migration.cutover.record import Stage
from federation.migration.cutover.transfer import Transfer
from federation.migration.recovery.run import adopt, overwrite
from federation.migration.recovery.survey import survey
from federation.placement.data.requests import DATA_IN, RESTORE_IN
from tests.fakes import virtual_time
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_network import simulated_network
from tests.federations.simulated.data_nodes import POOL
from tests.federations.simulated.data_restic import Storage, simulated_restic
from tests.federations.simulated.data_sites import (
    CLAIM,
    FILE,
    NAME,
    NAMESPACE,
    Site,
    Volume,
    Write,
    numbers_in,
    separate_clocks,
)
from tests.federations.simulated.moved_database import Commands, Killed
from tests.federations.simulated.platform_history import START
from tests.federations.simulated.properties import BINDINGS
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import TENANT, Stack, background, running_apiserver
from tests.federations.simulated.staged_application import put
from tests.federations.templates import stateful_set
from tests.integration.federation.members import deployment
from tests.waiting import until

NAMES = ("east", "west", "north")
HOME = placement_key(Ref(SCHEDULES.group, SCHEDULES.kind, NAMESPACE, NAME))
POLICY = {
    "resourceSelectors": [
        {"apiVersion": kind.api_version, "kind": kind.kind} for kind in (SCHEDULES, STATEFUL_SETS, DEPLOYMENTS, SECRETS)
    ],
    "placement": {"clusterAffinities": [{"affinityName": name, "clusterNames": [name]} for name in NAMES]},
    "failover": {"tolerationSeconds": 3, "data": {"backupSchedule": NAME}},
}
BACKUP_SECONDS = 12
CREDENTIALS = ("RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
SCHEDULE = {"schedule": "@every 10s", "repository": {"url": "s3:http://127.0.0.1/backups", "secretName": "repository"}}
EVENTS = (
    "cut_off", "lose_power", "lose_standby", "reconnect", "fail_over", "break_backups", "drill", "taint", "rebalance",
    "lose_policy", "restart", "restore_store",
)  # fmt: skip
MOVES = ("move", "resume_move", "roll_back_move")
DURING_MOVES = ("reconnect", "outage", "outage", "drill", "restart", "taint", "rebalance")
MOVED = (f"{STATEFUL_SETS.qualified}/{NAME}",)


class _Commands(Commands):
    def command(self, *route, **options):
        command = super().command(*route, **options)
        return dataclasses.replace(command, transfer=Transfer(self.folder))


class DataHistory:
    """Each of EVENTS and MOVES is a method. `owner` is the site whose writes count."""

    def __init__(self, stack: Stack, chance: random.Random, clients: dict[str, ApiClient], bucket: Storage) -> None:
        self.stack, self._chance, self.bucket = stack, chance, bucket
        self.writes: list[Write] = []
        self.sites = {name: Site(member, bucket, self.writes) for name, member in stack.members.items()}
        self.owner, self.data = self.sites["east"], Object()
        self.commands = _Commands(stack.api, clients, bucket.folder / "moves", NAMESPACE, None)
        self._acknowledged: Volume = ()
        """The writes that the database must have whenever it runs. Only a failover drops any."""
        self.watching = contextlib.AsyncExitStack()
        self._story: list[str] = []
        self._is_recovering = False

    def tell(self, text: str) -> None:
        self._story.append(f"{asyncio.get_running_loop().time():7.1f} {text}")

    def expect(self, holds: object, violation: str) -> None:
        if not holds:
            self.tell(f"WRONG: {violation}")

    def check(self) -> None:
        assert not any("WRONG" in line for line in self._story), "\n".join(self._story)

    async def run_sites(self) -> None:
        running: set[str] = set()
        while True:
            await asyncio.sleep(1)
            before, running = running, {name for name, site in self.sites.items() if site.has_database}
            for name in running - before:
                self.expect(self.sites[name] is self.owner, f"the database starts in {name} without the current data")
            current = self.owner.volume
            if self.owner.has_database:
                self.expect(current[: len(self._acknowledged)] == self._acknowledged, "a move has lost writes")
            for site in self.sites.values():
                site.tick()
            self.expect(self.owner.volume[: len(current)] == current, "the current data was overwritten")
            if self.owner.has_database:
                self._acknowledged = self.owner.volume

    async def watch_placement(self) -> None:
        """Start a new watch. One that resumes at a version of a lost store would miss changes."""
        await self.watching.aclose()
        placements = Informer(self.stack.api, PLACEMENTS, field_selector=f"metadata.name={HOME.name}", last_backoff=0.5)
        placements.add_handler(self._placement_changed, lambda _, new: self._placement_changed(new))
        await self.watching.enter_async_context(background(placements.run()))

    def _placement_changed(self, placement: Object) -> None:
        before, self.data = self.data, placement["spec"].get("data") or {}
        if before != self.data:
            self.tell(str(self.data))
        site = self.sites.get(self.data.get("cluster"), self.owner)
        if site is not self.owner and not self._is_recovering:
            if "restored" in self.data:
                self.expect(site.volume == self.owner.volume[: len(site.volume)], "abandoned writes have come back")
                self.expect(site.volume, "the application starts empty")
                self._acknowledged = site.volume
            else:
                self.expect(site.volume == self._acknowledged, "a move has made a stale copy current")
            self.owner = site

    async def annotate(self, key: str, cluster: str) -> None:
        patch = {"metadata": {"annotations": {key: f"{cluster}/{len(self._story)}"}}}
        await self.stack.tenant.patch(SCHEDULES, NAME, patch, namespace=NAMESPACE)

    async def calm_down(self) -> None:
        """End all trouble. The application must then run once, be backed up, and have lost no copy of any write."""
        await self.reconnect()
        self.bucket.failing_schedules.clear()
        for _ in range(30):
            await asyncio.sleep(BACKUP_SECONDS)
            if not (unfinished := self._unfinished()):
                break
        self.expect(not unfinished, f"in the end, {unfinished}")
        copies = [volume for site in self.sites.values() for volume in site.claims().values()]
        copies += [numbers_in(data) for snapshot in self.bucket.snapshots() for data in snapshot.files.values()]
        self.expect(set(range(len(self.writes))) <= set().union(*copies), "a copy of the data was not kept")
        self.check()

    def _unfinished(self) -> str:
        for kind in (STATEFUL_SETS, DEPLOYMENTS, SCHEDULES, RESTORES):
            names = [name for name, site in self.sites.items() if site.member.objects(kind, NAMESPACE)]
            if names != ([] if kind == RESTORES else [self.owner.member.name]):
                return f"{names} have a {kind.kind}"
        if not self.owner.has_database:
            return "the database is stopped"
        if is_retained(self.owner.member.get(CLAIMS, CLAIM, NAMESPACE)):
            return "the current data is listed as retained"
        return "" if self.has_backup() else "there is no backup"

    def has_backup(self) -> bool:
        return any(
            {"record", f"origin={self.data.get('origin')}"} <= {*entry.tags} for entry in self.bucket.snapshots()
        )

    # Events.

    async def cut_off(self, name: str = "") -> None:
        """The site keeps writing and taking backups."""
        await self.sites[name or self.owner.name].change(link=False)

    async def lose_power(self) -> None:
        await self.owner.change(power=False)

    async def stop_api(self) -> None:
        await self.owner.change(api=False)

    async def lose_standby(self) -> None:
        await self.cut_off(self.data.get("restore", {}).get("cluster") or self._chance.choice(NAMES))

    async def reconnect(self) -> None:
        for site in self.sites.values():
            await site.change(power=True, api=True, link=True)
        await self.stack.wait_phase(*NAMES)

    async def fail_over(self) -> None:
        """Cut the owner off while the standbys are healthy. If there is a backup, one of them must take over."""
        await self.reconnect()
        await asyncio.sleep(5)
        before = self.owner
        await self.cut_off()
        for _ in range(120):
            await asyncio.sleep(1)
            if self.owner is not before and self.owner.has_database:
                return
        self.expect(not self.has_backup() and "restored" not in self.data, "no standby has taken over")

    async def break_backups(self) -> None:
        self.bucket.failing_schedules = set(NAMES) - {self.owner.name}

    async def drill(self) -> None:
        await self.annotate(RESTORE_IN, self._chance.choice(NAMES))

    async def taint(self) -> None:
        name = self.owner.member.name
        for taints in ([{"key": "maintenance", "effect": "NoExecute"}], None):
            await self.stack.api.patch(CLUSTERS, name, {"spec": {"taints": taints}})
            await asyncio.sleep(5)

    async def rebalance(self) -> None:
        patch = {"metadata": {"annotations": {REBALANCE: str(len(self._story))}}}
        await self.stack.tenant.patch(STATEFUL_SETS, NAME, patch, namespace=NAMESPACE)

    async def lose_policy(self) -> None:
        """For a while, the policy has no `failover.data`, and would fail back."""
        await self.reconnect()
        for spec in ({**POLICY, "failover": {}}, POLICY):
            await put(self.stack.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, spec=spec)
            await asyncio.sleep(5)

    async def restart(self) -> None:
        await self.stack.stop_manager()
        await self.stack.start_manager()

    async def outage(self) -> None:
        """Cut the owner off for long enough to begin a failover, and perhaps to finish it."""
        await self.cut_off()
        await asyncio.sleep(self._chance.uniform(5, 40))
        await self.reconnect()

    async def move(self) -> None:
        source, target = await self._route()
        await self.commands.command(source, target, objects=MOVED).move()
        self.expect(self.owner is self.sites[target], "the move has not taken place")

    async def resume_move(self) -> None:
        await self._interrupt_move(rolls_back=False)

    async def roll_back_move(self) -> None:
        await self._interrupt_move(rolls_back=True)

    async def _route(self) -> tuple[str, str]:
        await self.calm_down()
        source = self.owner.member.name
        return source, self._chance.choice([name for name in NAMES if name != source])

    async def _interrupt_move(self, *, rolls_back: bool) -> None:
        """Kill a move and then the command that continues it, with another event after each. The third one must end."""
        route, record = await self._route(), None
        for writes in (self._chance.randint(1, 36), self._chance.randint(1, 18), math.inf):
            command = self.commands.command(*route, objects=MOVED, writes=writes)
            stage = record and record.stage
            goes_back = stage == Stage.UNDOING or (rolls_back and stage not in (None, Stage.FINISHING))
            self.tell(f"{'roll back' if goes_back else 'move'} {route} from the stage {stage}, for {writes} writes")
            try:
                await (command.roll_back() if goes_back else command.move())
            except Killed:
                self.tell(f"killed, then {(event := self._chance.choice(DURING_MOVES))}")
                await getattr(self, event)()
                await asyncio.sleep(self._chance.uniform(0, 25))
            except FederateError as error:
                self.expect("has failed over" in error.why, f"{error.what}: {error.why}")
            if (record := await self.commands.record()) is None:
                break
        self.expect(record is None, "the move cannot be ended")

    async def restore_store(self) -> None:
        """Return the federation's store to before a failover, and recover."""
        stack = self.stack
        await stack.back_up()
        await self.fail_over()
        if self._chance.random() < 0.5:
            await self.reconnect()
        await asyncio.sleep(20)
        self._is_recovering = True
        await stack.restore()
        await self.watch_placement()
        await self.reconnect()
        await asyncio.sleep(20)
        surveyed = await survey(stack.api, self.commands.members)
        if self._chance.random() < 0.5:
            await adopt(stack.api, surveyed, prefer=NAMES)
        else:
            await overwrite(stack.api, surveyed, prune=False)
        await asyncio.sleep(10)
        if not self.data.get("cluster"):
            await self.annotate(DATA_IN, self.owner.member.name)
            await asyncio.sleep(5)
        self.expect(self.data.get("cluster") == self.owner.member.name, "the restored store has chosen stale data")
        self._is_recovering = False


@contextlib.asynccontextmanager
async def running_application(
    home: Path, seed: int = 0, *, fencing: bool = False, has_probes: bool = False
) -> AsyncIterator[DataHistory]:
    """Yield a history whose application runs in `east` and has a backup."""
    async with running_apiserver(home) as stack, contextlib.AsyncExitStack() as exits:
        bucket = stack.exits.enter_context(simulated_restic(home))
        stack.exits.enter_context(separate_clocks())
        for name in NAMES:
            stack.members[name] = await stack.exits.enter_async_context(FakeMember(name))
        clients = {name: await exits.enter_async_context(ApiClient(stack.members[name].config)) for name in NAMES}
        history = DataHistory(stack, random.Random(seed), clients, bucket)
        stack.exits.enter_context(simulated_network(bucket, history.sites, has_probes=has_probes))
        for site in history.sites.values():
            await exits.enter_async_context(site.running())
        history.sites["east"].nodes.add_node()
        history.sites["north"].nodes.publish_pool()
        history.sites["north"].publishes_pool = True
        await exits.enter_async_context(stack.pulling(stack.members["north"]))
        for name in ("east", "west"):
            await join(stack.api, name, stack.members[name].config)
        await stack.api.patch(CLUSTERS, "west", {"spec": {"nodePools": [POOL]}})
        await stack.start_manager("--multicluster-services=false")
        await exits.enter_async_context(history.watching)
        await history.watch_placement()
        await exits.enter_async_context(background(history.run_sites()))
        await _deploy(stack, fencing=fencing)
        await until(lambda: any(map(_has_numbers, bucket.snapshots())) and history.has_backup(), "the first backup")
        await asyncio.sleep(2)
        yield history


def _has_numbers(snapshot) -> bool:
    return any(path.endswith(FILE) for path in snapshot.files)


async def _deploy(stack: Stack, *, fencing: bool) -> None:
    await put(stack.api, NAMESPACES, "", NAMESPACE)
    role = {"apiGroup": BINDINGS.group, "kind": "ClusterRole", "name": "edit"}
    await put(stack.api, BINDINGS, NAMESPACE, TENANT, roleRef=role, subjects=[{"kind": "User", "name": TENANT}])
    await asyncio.sleep(5)
    policy = copy_object(POLICY)
    policy["failover"]["data"] |= {"fencing": True} if fencing else {}
    await put(stack.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, spec=policy)
    keys = dict.fromkeys(CREDENTIALS, base64.b64encode(b"secret").decode())
    await put(stack.tenant, SECRETS, NAMESPACE, "repository", data=keys)
    await put(stack.tenant, STATEFUL_SETS, NAMESPACE, NAME, spec=stateful_set(NAME, 1)["spec"])
    await stack.tenant.create(DEPLOYMENTS, deployment("web", NAMESPACE, replicas=2))
    await put(stack.tenant, SCHEDULES, NAMESPACE, NAME, spec=SCHEDULE)
    await asyncio.sleep(5)


def run_data_history(seed: int, script: Sequence[str] = ()) -> None:
    """Run random events, or those that `script` names. Raises AssertionError with the log if a property breaks."""

    async def live_through(home: Path) -> None:
        chance = random.Random(seed)
        events = ["fail_over", "fail_over", *chance.choices(EVENTS, k=7), *MOVES]
        async with running_application(home, seed) as history:
            for event in script or chance.sample(events, len(events)):
                history.tell(f"* {event}")
                await getattr(history, event)()
                await asyncio.sleep(BACKUP_SECONDS + 1 if script else chance.uniform(0, 25))
                history.check()
            await history.calm_down()

    with tempfile.TemporaryDirectory() as home, repeatable(seed):
        virtual_time.run(live_through(Path(home)), START)
