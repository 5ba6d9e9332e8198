"""
Random histories of faults and commands, in which an application with data must keep its properties.

`python -m tests.federations.simulated.data_generator SEED...` prints histories. No event waits for its end, so they
overlap. In the end all trouble stops, and an operator follows the advice of the status.
"""

import asyncio
import contextlib
import itertools
import logging
import random
import sys
from collections.abc import Coroutine, Sequence
from pathlib import Path
from types import SimpleNamespace

from cluster.api.resources import SECRETS
from cluster.backups.backup import BackupRequest, back_up
from cluster.backups.drills.isolation import namespace_name
from cluster.backups.history.lines import Consistency
from cluster.backups.kinds import CLAIMS, DRILLS, RESTORES, SCHEDULES
from cluster.backups.repository import declared_repository
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.fencing import maintenance
from cluster.machinery.objects import Key, name_of
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time
from cluster.process.environment import collect_garbage_rarely
from federation.api.resources import CLUSTERS
from federation.failover.records.operation import Safeguard
from federation.failover.records.requests import DATA_IN, RESTORE_IN
from federation.host.data import operate
from federation.host.fleet import Fleet
from federation.host.retained import choose_all, delete_retained, list_retained
from federation.membership.join import join
from federation.membership.leave import leave
from federation.membership.ownership.claim import Claim
from federation.membership.turns import turn_of
from federation.migration.recovery.run import Contradiction, adopt, overwrite
from federation.migration.recovery.survey import survey
from tests.fakes import virtual_time
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_faults import REFUSALS, Faults, memory_folder
from tests.federations.simulated.data_history import (
    MOVED,
    NAMES,
    SCHEDULE,
    DataHistory,
    application,
    running_application,
)
from tests.federations.simulated.data_nodes import POOL
from tests.federations.simulated.data_properties import Properties, numbers_of
from tests.federations.simulated.data_sites import NAME, NAMESPACE, Site
from tests.federations.simulated.platform_history import START
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import background
from tests.federations.simulated.windows import Window

EVENTS = {
    "partition": 5, "api_outage": 3, "power_loss": 5, "reboot": 1, "lose_volume": 3, "wrong_clock": 3, "crash": 2,
    "bucket_fault": 3, "federation_outage": 1, "apply_again": 3, "leave": 2, "delete_retained": 3, "restore": 3,
    "move": 5, "roll_back": 1, "manual_backup": 2, "restore_store": 1, "lose_federation": 2,
}  # fmt: skip
"""The methods of Generator, with their weights."""
WARM_EVENTS = EVENTS | {"full_disk": 3, "standby_outage": 4, "drill": 7}
QUICK_EVENTS = {"idle": 6, "flap": 6}
"""Further events of a policy whose timers follow its objective."""
EVENTS_PER_HISTORY = 6
END_SECONDS, OPERATOR_SECONDS, ELECTION_SECONDS = 240, 20, 20


class Generator(Faults):
    def __init__(self, history: DataHistory, properties: Properties, chance: random.Random) -> None:
        super().__init__(history, properties, chance)
        self._members, self._has_damage = set(NAMES), False
        self._unrecovered: set[str] = set()
        """A new federation holds its writes to these sites until `federate recover`, so an old copy keeps running."""
        self._has_snapshot = self._has_drills = False
        self._windows: list[Window] = []

    async def observe(self) -> None:
        await asyncio.sleep(0.5)
        for second in itertools.count():
            if second % ELECTION_SECONDS == 0:
                self._history.commands.elect()
            if not self._has_federation:
                self._properties.trouble(*NAMES)
            unmanaged = (set(NAMES) - self._members) | self._unrecovered
            self._properties.trouble(*filter(self._properties.was_troubled, unmanaged))
            self._properties.observe(self._history.status())
            await asyncio.sleep(1)

    # Faults.

    async def reboot(self, seconds: str = "") -> None:
        """Announce maintenance, as `provision os-update` does."""
        name = self._properties.owner
        with contextlib.suppress(ApiError, TimeoutError):
            async with asyncio.timeout(10):
                if announcement := await maintenance.announce(self._clients[name], "test", "a reboot", 120):
                    await maintenance.wait_received(self._clients[name], announcement)
                    if not self._properties.status["operation"]:
                        self._properties.has_maintenance.add(name)
                        asyncio.get_running_loop().call_later(100, self._properties.has_maintenance.discard, name)
                    await self.power_loss(name, seconds)

    async def windows(self) -> None:
        """Open the windows of two sites together. Each reboots when it may, and closes when the history ends."""

        async def maintain(window: Window) -> None:
            site = window.site
            while window.refusal and not self._is_calm.is_set():  # noqa: ASYNC110
                await asyncio.sleep(1)
            if not window.refusal:
                has_other = any(not other.refusal for other in self._windows if other is not window)
                is_remembered = not (self._has_snapshot or self._unrecovered)
                self._properties.expect(not (has_other and is_remembered), "two sites may reboot together")
                self._tell(f"* the window reboots {site.name}")
                await self.power_loss(site.name, "30")
                await asyncio.sleep(40)
            window.close()

        self._windows = [Window(self._sites[name]) for name in NAMES[:2]]
        for window in self._windows:
            window.open()
            self._tell(f"* the window of {window.site.name} opens")
            self._faults.append(asyncio.create_task(maintain(window)))  # unlike a command, it outlasts the federation

    async def idle(self, seconds: str = "") -> None:
        site = self._sites[self._properties.owner]
        site.is_idle = True
        self._for_a_while(f"no writes in {site.name}", seconds, lambda: setattr(site, "is_idle", False))

    async def flap(self) -> None:
        """The link returns about when a short lease ends."""
        await self.partition(self._properties.owner, str(self._chance.randint(8, 28)))

    async def lose_volume(self) -> None:
        site = self._sites[self._properties.owner]
        if site.name in self._reachable() and site.volume:
            self._tell(f"* {site.name} loses its volume")
            self._properties.destroys(site)
            site.destroy_volume()

    async def wrong_clock(self, name: str = "", error: str = "") -> None:
        site = self._site(name)
        site.clock_error = int(error) if error else self._chance.choice((-7200, -40, 40, 7200, 365 * 86400))
        self._for_a_while(
            f"a clock error of {site.clock_error} s in {site.name}", "", lambda: setattr(site, "clock_error", 0)
        )

    async def bucket_fault(self, fault: str = "", seconds: str = "") -> None:
        fault = fault or self._chance.choice(("is_down", "is_read_only", "lock", "damage"))
        if fault == "lock":
            self._bucket.abandon_lock()
            self._for_a_while("a lock of a lost client", seconds, self._bucket.remove_abandoned_locks)
        elif fault != "damage":
            setattr(self._bucket, fault, True)
            self._for_a_while(f"the bucket {fault}", seconds, lambda: setattr(self._bucket, fault, False))
        elif not self._has_damage:
            origin = f"origin={self._history.data.get('origin')}"
            records = [entry.tags for entry in self._bucket.snapshots() if {"record", origin} <= {*entry.tags}]
            if len(records := [tags for tags in records if "unrelated=true" not in tags]) > 1:
                self._tell("* the newest backup is damaged")
                for snapshot in self._bucket.snapshots():
                    snapshot.is_damaged |= bool(numbers_of(snapshot)) and snapshot.id in " ".join(records[-1])
                self._has_damage = True
                self._properties.loses_copies()

    async def restore_store(self) -> None:
        """The first time, take a snapshot of the federation's store and begin a failover. Later, return to it."""
        if self._has_federation and not self._has_snapshot:
            self._tell("* a snapshot of the federation's store")
            await self._stack.back_up()
            self._has_snapshot = True
            await getattr(self, self._chance.choice(("move", "restore", "power_loss")))()
            await asyncio.sleep(self._chance.uniform(5, 50))
        if self._has_federation:
            self._tell("* the federation's store is restored")
            await self._restart_federation(self._stack.restore())
            self._members = {name_of(cluster) for cluster in (await self._stack.api.list(CLUSTERS))["items"]}
            await self._recover()

    async def lose_federation(self, with_site: str = "") -> None:
        """Create a new federation with the same manifests. A site that it cannot reach was lost with the old one."""
        if not self._has_federation:
            return
        self._tell("* the federation is lost")
        owner = self._sites[self._properties.owner]
        if (with_site or self._chance.choice(("site", "no"))) == "site" or owner.name not in self._reachable():
            await self._outage(owner, "120", "power")
        await self._history.agent.aclose()
        self._has_snapshot, self._members, self._unrecovered = False, set(), set(NAMES)
        await self._restart_federation(self._stack.rebuild())
        await self._join()
        await self._history.deploy()
        await self._recover()
        await asyncio.sleep(OPERATOR_SECONDS)
        await self._follow_advice()

    async def _restart_federation(self, change: Coroutine) -> None:
        for command in self._commands:
            command.cancel()
        self._properties.has_maintenance.clear()
        self._has_federation = False
        await change
        self._history.data = {}
        await self._history.watch_placement()

    # Commands.

    async def apply_again(self) -> None:
        """The manifest still says `data-in: east`, which someone has removed from the stored object."""

        async def command() -> None:
            patch = {"metadata": {"annotations": {DATA_IN: None}}}
            await self._stack.tenant.patch(SCHEDULES, self._history.schedule, patch, namespace=NAMESPACE)
            await asyncio.sleep(1)
            await self._history.apply_manifests()

        self._run("kubectl apply -f manifests/", command())
        self._run("kubectl taint, which must move nothing", self._history.taint())

    async def leave(self, name: str = "", force: str = "", seconds: str = "") -> None:
        name, is_forced = self._site(name).name, (force or self._chance.choice(("force", "no"))) == "force"

        async def command() -> None:
            await leave(self._stack.api, name, force=is_forced)
            self._members.discard(name)
            if name == "north":
                await self._history.agent.aclose()
            self._for_a_while(f"{name} outside the federation", seconds, self._join)

        await self._run(f"federate leave {name}{' --force' * is_forced}", command())

    async def delete_retained(self) -> None:
        async def command(name: str) -> None:
            fleet = Fleet(self._stack.api, {}, {name: SimpleNamespace(client=self._clients[name])})
            chosen = choose_all((await list_retained(fleet, NAMESPACE))[0])
            await delete_retained(self._clients[name], chosen)
            if chosen:
                self._tell(f"  deleted {', '.join(obj.title for obj in chosen)} in {name}")

        for name in sorted(self._members.intersection(self._reachable())):
            await self._run(f"federate retained delete --all --cluster {name}", command(name))

    async def drill(self) -> None:
        self._has_drills = True
        await self._set_drill({"schedule": "@every 1m", "request": str(len(self._properties.story))})

    async def _set_drill(self, drill: dict[str, str] | None) -> None:
        patch = self._stack.tenant.patch(
            SCHEDULES, self._history.schedule, {"spec": {"drill": drill}}, namespace=NAMESPACE
        )
        await self._run(f"kubectl patch backupschedule, drill: {drill}", patch)

    async def restore(self, name: str = "") -> None:
        value = f"{name or self._chance.choice(NAMES)}/{len(self._properties.story)}"
        patch = {"metadata": {"annotations": {RESTORE_IN: value}}}
        self._run(
            f"kubectl annotate {value}",
            self._stack.tenant.patch(SCHEDULES, self._history.schedule, patch, namespace=NAMESPACE),
        )

    async def move(self, name: str = "", writes: str = "") -> tuple[str, str]:
        """Return the route. In half of the moves, the command and the controller are killed after some writes."""
        source = self._properties.owner
        target = name or self._chance.choice([other for other in NAMES if other != source])
        limit = int(writes) if writes else self._chance.choice((10**6, self._chance.randint(1, 40)))
        command = self._history.commands.command(source, target, objects=MOVED, writes=limit, seconds=40)
        self._run(f"federate migrate move --from {source} --to {target}", command.move())
        return source, target

    async def roll_back(self) -> None:
        source, target = await self.move()
        await asyncio.sleep(self._chance.uniform(1, 20))
        command = self._history.commands.command(source, target, objects=MOVED, seconds=40)
        self._run("federate migrate move --rollback", command.roll_back())

    async def manual_backup(self) -> None:
        """Take a backup that stops the application. Half of these commands are killed, and clean up nothing."""
        site, lifetime = self._sites[self._properties.owner], self._chance.choice((600, self._chance.uniform(1, 9)))

        async def command(client: ApiClient) -> None:
            secret = await client.get(SECRETS, "repository", namespace=NAMESPACE)
            repository = declared_repository(SCHEDULE["repository"]["url"], secret)
            request = BackupRequest(namespace=NAMESPACE, repository=repository, consistency=Consistency.STOPPED)
            await back_up(client, request, lambda _: None)

        self._run(f"provision backup create {site.name} --consistency stopped", site.run_command(command, lifetime))

    # The operator.

    async def _join(self) -> None:
        for name in sorted(set(self._reachable()) - self._members):

            async def command(name: str = name) -> None:
                await join(self._stack.api, name, self._sites[name].member.config, claim=Claim(take_over=True))
                await self._stack.api.patch(CLUSTERS, name, {"spec": {"nodePools": [POOL]}})
                self._members.add(name)

            await self._run(f"federate join {name} --take-over", command())

    async def _recover(self) -> None:
        await asyncio.sleep(8)
        with contextlib.suppress(*REFUSALS):
            reachable = {name: self._clients[name] for name in self._reachable() if name in self._members}
            if (surveyed := await survey(self._stack.api, reachable)).held:
                if self._has_snapshot and self._chance.random() < 0.5:
                    with contextlib.suppress(Contradiction):
                        await self._run("federate recover --adopt", adopt(self._stack.api, surveyed, prefer=NAMES))
                else:
                    await self._run("federate recover --overwrite", overwrite(self._stack.api, surveyed))
            self._unrecovered -= reachable.keys()
        self._has_federation = True

    async def _follow_advice(self) -> None:
        """An operator who has to name a cluster knows where the application last ran."""
        holds = self._properties.status.get("holds", ())
        commands = [hold["command"] for hold in holds if hold["reason"] != "RepositoryNotRead"]
        if command := next((command for command in commands if command.startswith("federate data")), ""):
            words = command.replace("CLUSTER", self._properties.owner).split()
            options = {word: value for word, value in zip(words, [*words[1:], ""], strict=True) if word[0] == "-"}
            spec = {"type": "Restore" if words[2] == "restore" else "Declare"}
            spec["waive"] = sorted(each.value for each in Safeguard if f"--waive {each.option}" in command)
            spec |= {"to": options.get("--cluster"), "backup": options.get("--backup")}
            if spec["type"] == "Declare":
                self._properties.accepts_claims()
            running = self._run(" ".join(words), operate(self._stack.api, Key(NAMESPACE, NAME), spec, lambda _: None))
            owner = self._sites[self._properties.owner]
            if self._properties.fencing and owner.name not in self._members and (owner, "power") in self._outages:
                self._faults.append(asyncio.create_task(self._keep_off(owner, running)))

    async def _keep_off(self, site: Site, restore: asyncio.Task) -> None:
        """Do as the manual says: a new federation cannot fence a lost site that has never been its member."""
        self._outages.append((site, "power"))
        self._tell(f"$ {site.name} stays off during the restore")
        await asyncio.wait([restore])
        await asyncio.sleep(OPERATOR_SECONDS)
        self._outages.remove((site, "power"))
        await self._apply_outages(site)

    async def end(self) -> None:
        self._tell("* all trouble ends")
        self._is_calm.set()
        for second in range(1, END_SECONDS):
            await asyncio.sleep(1)
            if not (unfinished := self._unfinished()) and second > 5:
                break
            if second % OPERATOR_SECONDS == 0:
                await self._join()
                await self._recover()
                await self._follow_advice()
        self._properties.expect(not unfinished, f"in the end, {unfinished}")
        self._properties.check()
        if self._has_drills:
            await self._end_drills()
        await self.delete_retained()
        await asyncio.sleep(6)
        self._properties.check_end()

    async def _end_drills(self) -> None:
        """Whatever has happened to earlier drills, the next one passes, and none leaves anything behind."""
        properties, began, namespace = self._properties, format_time(utc_now()), namespace_name(NAMESPACE)

        def has_passed() -> bool:
            own = (drill for drill in properties.status["drills"] if drill["cluster"] == self._standby())
            return any((drill["lastTime"] or "") > began and not drill["error"] for drill in own)

        def is_clean() -> bool:
            members = [site.member for site in self._sites.values()]
            return not any(member.objects(DRILLS) or member.objects(CLAIMS, namespace) for member in members)

        for change, condition in ((self.drill, has_passed), (lambda: self._set_drill(None), is_clean)):
            await change()
            for _ in range(END_SECONDS):
                if condition():
                    break
                await asyncio.sleep(1)
            properties.expect(
                condition(), f"in the end, {condition.__name__} is false of {properties.status['drills']}"
            )

    def _unfinished(self) -> str:
        status, owner = self._properties.status, self._properties.owner
        if self._members != set(NAMES) or any(not task.done() for task in (*self._faults, *self._commands)):
            return "a command has not ended"
        for kind, expected in ((STATEFUL_SETS, [owner]), (SCHEDULES, [owner]), (RESTORES, [])):
            found = [(name, obj) for name in NAMES for obj in self._sites[name].member.objects(kind, NAMESPACE)]
            if (names := [name for name, obj in found if not obj["spec"].get("dryRun")]) != expected:
                return f"{names} have a {kind.kind}"
        if not self._sites[owner].has_database:
            return "the database is stopped"
        if turns := [turn for turn in map(turn_of, self._history.clusters()) if turn and turn.is_active]:
            return f"maintenance has not ended: {turns}"
        if self._properties.has_lost_volume:
            return "the lost volume was not restored"
        if any(not kept["until"] for kept in status["unmergedWrites"]):
            return "a former cluster was not seen to stop"
        if status["standby"] and status["standby"]["message"]:
            return f"the standby is not warm: {status['standby']['message']}"
        # The damaged backup stays until retention deletes it, and a standby tries the repository again only later.
        holds = {hold["reason"] for hold in status["holds"]} - {
            "RepositoryDamaged",
            "StandbyCannotRestore",
            "Maintenance",
            "DrillFailed",
        }
        return status["message"] if holds or status["operation"] else ""


def run_data_history(seed: int, script: Sequence[str] = (), **settings: bool) -> list[str]:
    """
    Run random events, or those of a script such as `["power_loss east 60", "wait 30"]`, and return the story.

    Raises AssertionError with the story if a property breaks.
    """
    chance = random.Random(seed)
    drawn = {"fencing": seed % 2 == 1, "has_probes": seed % 4 < 2, "pulls": seed % 5 == 0, "warm": seed % 3 != 1}
    settings = drawn | settings
    is_quick = settings.pop("is_quick", not script and seed % 8 in (1, 7))

    schedule = {**SCHEDULE, "schedule": "@every 15s", "retention": {"last": 2}}
    metadata = {"annotations": {DATA_IN: "east"}}
    manifests = application(
        fencing=settings["fencing"],
        warm=settings["warm"],
        has_web=False,
        is_quick=is_quick,
        metadata=metadata,
        spec=schedule,
    )
    events = (WARM_EVENTS if settings["warm"] else EVENTS) | (QUICK_EVENTS if is_quick else {})

    async def live_through(home: Path) -> list[str]:
        async with running_application(home, seed, manifests=manifests, **settings) as history:
            options = {key: settings[key] for key in ("fencing", "has_probes")}
            properties = Properties(history.sites, history.bucket, history.writes, **options)
            properties.tell(f"seed {seed}, {', '.join(name for name, value in settings.items() if value)}")
            generator = Generator(history, properties, chance)
            try:
                async with background(generator.observe()):
                    await asyncio.sleep(1)
                    for line in script or chance.choices(list(events), list(events.values()), k=EVENTS_PER_HISTORY):
                        event, *arguments = line.split()
                        await getattr(generator, event)(*arguments)
                        await asyncio.sleep(
                            0 if script else chance.choice((2, 6, 15, 30, 50)) * chance.uniform(0.7, 1.3)
                        )
                        properties.check_copies()
                        properties.check()
                    await generator.end()
                    properties.check()
            finally:
                await generator.stop()
            return properties.story

    with memory_folder() as home, repeatable(seed):
        return virtual_time.run(live_through(home), START)


def run_window_history(seed: int) -> list[str]:
    """Run random events while two sites want to reboot, and the application's objective allows no reboot."""
    chance, events, script = random.Random(f"windows {seed}"), WARM_EVENTS | QUICK_EVENTS, ["windows"]
    for event in chance.choices(list(events), list(events.values()), k=3):
        script += [f"wait {chance.uniform(5, chance.choice((30, 90))):.1f}", event]
    return run_data_history(seed, [*script, "wait 60"], fencing=True, warm=True, is_quick=True)


if __name__ == "__main__":
    logging.disable(logging.CRITICAL)
    collect_garbage_rarely()
    for argument in sys.argv[1:]:
        sys.stdout.write("\n".join(run_data_history(int(argument))) + "\n")
