"""What the events of a history act on, and the faults and commands that are under way."""

import asyncio
import contextlib
import itertools
import random
from collections.abc import Callable, Coroutine

from cluster.data.errors import BackupError
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from federation.api.records.application import parts_in
from federation.applications.status.summary import WORST_FIRST
from federation.errors import FederateError
from federation.membership.join import JoinError
from federation.membership.leave import LeaveError
from federation.membership.member_clients import MemberError
from federation.migration.promote import Refused
from tests.federations.simulated.data_groups import FRONT
from tests.federations.simulated.data_history import DataHistory
from tests.federations.simulated.data_nodes import GRACE_SECONDS
from tests.federations.simulated.data_sites import NAME, NAMESPACE, Site, workload_of
from tests.federations.simulated.generator.comparison import Comparison
from tests.federations.simulated.generator.ledger import Ledger
from tests.federations.simulated.generator.predictions import NOTICE_SECONDS, Predictions
from tests.federations.simulated.generator.problems import Problems
from tests.federations.simulated.generator.shapes import Shape
from tests.federations.simulated.generator.story import Story
from tests.federations.simulated.moved_database import Killed

REFUSALS = (ApiError, BackupError, FederateError, JoinError, LeaveError, MemberError, Refused, Killed)
"""The errors that commands show to their users."""
LASTING = "lasting"
"""In place of a fault's seconds: only the event `repair` ends it."""
WRONG_CLOCK = "a clock error"
ELECTION_SECONDS = 20


class World:
    def __init__(self, history: DataHistory, shape: Shape) -> None:
        self.history, self.shape, self.chance = history, shape, random.Random()
        self.stack, self.sites, self.bucket = history.stack, history.sites, history.bucket
        self.clients = history.commands.members
        self.story = Story(history, shape)
        self.tell, self.expect, self.ledger = self.story.tell, self.story.expect, Ledger(self.story)
        self.predictions = (Comparison if self.sites["east"].twin else Predictions)(self.story)
        self.problems = Problems(self.stack.api, self.story, lambda: self.predictions.has_ready_pods)
        self.commands: list[asyncio.Task] = []
        self.faults: list[asyncio.Task] = []
        """Those that end by themselves."""
        self.lasting: list[asyncio.Task] = []
        self.is_repaired = asyncio.Event()
        self._troubles: list[str] = []
        self.outages: list[tuple[Site, str]] = []
        self._node_faults: list[tuple[str, str]] = []
        self._noticed = 0.0
        self.members = set(self.sites)
        self.unrecovered: set[str] = set()
        """A new federation holds its writes to these sites until `federate recover`, so an old copy keeps running."""
        self.has_api = True
        """Whether the federation's API server runs."""
        self.is_secret_missing = self.has_snapshot = self.has_drills = False
        self.replaced: set[str] = set()
        """The objects that the owner has deleted and created with another spec. The old ones join the next deletion."""
        self.outcome: dict[str, object] = {}
        """That of the disaster."""

    async def observe(self) -> None:
        await asyncio.sleep(0.5)
        for second in itertools.count():
            if second % ELECTION_SECONDS == 0:
                self.history.commands.elect()
            unmanaged = (self.sites.keys() - self.members) | self.unrecovered
            self.ledger.trouble(*filter(self.ledger.was_troubled, unmanaged))
            self.story.read(parts := self._statuses())
            self.predictions.observe(parts)
            self.ledger.observe()
            self.expect(not any(self.bucket.revoked_keys.values()), "a revoked key was used")
            await asyncio.sleep(1)

    def _statuses(self) -> dict[str, Object]:
        """Return the status of each namespace that has one. All have the worst of their states."""
        parts = {NAMESPACE: status} if (status := self.history.status()) else {}
        for application in self.history.applications() if self.shape.is_group else ():
            for key, part in parts_in(application):
                if key.namespace == FRONT:
                    parts[FRONT] = self.history.summary_of(part.state, key)
        worst = min((each["state"] for each in parts.values()), key=WORST_FIRST.index, default="")
        return {namespace: each | {"state": worst} for namespace, each in parts.items()}

    async def stop(self) -> None:
        for task in (tasks := (*self.commands, *self.faults, *self.lasting)):
            task.cancel()
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    # Time.

    async def until(self, condition: Callable[[], object], seconds: int) -> bool:
        for _ in range(seconds):
            if condition():
                return True
            await asyncio.sleep(1)
            self.story.check()
        return False

    def needs_notice(self, seconds: float) -> None:
        """Give the status this long before a disaster."""
        self._noticed = max(self._noticed, asyncio.get_running_loop().time() + seconds)

    @property
    def is_noticed(self) -> bool:
        return asyncio.get_running_loop().time() >= self._noticed

    @property
    def is_quiet(self) -> bool:
        """Whether the application is Protected, and nothing is under way but wrong clocks."""
        is_idle = all(task.done() for task in self.commands) and self.story.has_federation and self.is_noticed
        is_healthy = all(title.startswith(WRONG_CLOCK) for title in self._troubles) and self.members == set(self.sites)
        return is_idle and is_healthy and self.story.status["state"] == "Protected"

    # Places.

    @property
    def owner(self) -> Site:
        return self.sites[self.story.owner]

    def site(self, name: str) -> Site:
        """Return a site by its name, or the `owner`, its `standby`, a `third` or the `target` of a restore."""
        warm = (self.story.status.get("standby") or {}).get("cluster")
        others = sorted((each for each in self.sites if each != self.story.owner), key=lambda each: each != warm)
        target = (self.history.data.get("restore") or {}).get("cluster") or self.chance.choice(others)
        roles = {"owner": self.story.owner, "standby": others[0], "third": others[-1], "target": target}
        return self.sites[roles.get(name, name)]

    def reachable(self) -> list[str]:
        return [name for name, site in self.sites.items() if site.has_power and site.has_api and site.is_connected]

    def node(self, name: str) -> tuple[Site, str]:
        """
        Return a node by its name, by a claim or a workload of the application, or by a role.

        `copy` has the standby's copy. `home` is in `east`, and often has the database. `spare` has the fewest Pods
        there. `any` is in the site with the data or in its standby. `replica` has that of the database's claim. The
        default is in the site with the data.
        """
        if (site := self.sites.get(name.partition("-")[0])) and name in site.machines:
            return site, name
        role = {"home": "east", "spare": "east", "copy": "standby", "any": self.chance.choice(("owner", "standby"))}
        site = self.site(role.get(name, "owner"))
        site = site if site.machines else self.sites["east"]
        busy = sorted((workload_of(each.pod), each.pod["spec"]["nodeName"]) for each in site.processes())
        if (claim := next(iter(site.claims()), "") if name == "copy" else name) in site.claims():
            return site, site.node_of(claim)
        if name == "replica" and (record := site.record()) and record.replica:
            return site, record.replica
        if name == "spare":
            nodes = [node for _, node in busy]
            return site, min(site.machines, key=lambda node: (not site.machines[node].has_power, nodes.count(node)))
        nodes = [node for workload, node in busy if workload == (NAME if name == "home" else name)]
        return site, self.chance.choice([*nodes * 3, *site.machines] if name == "home" else nodes or [*site.machines])

    # Commands and faults.

    def run(self, title: str, command: Coroutine) -> asyncio.Task:
        """Run a command in another terminal. The task's result is whether it has succeeded."""

        async def run() -> bool:
            self.tell(f"$ {title}")
            try:
                await command
            except REFUSALS as error:
                self.tell(f"  `{title}` failed: {getattr(error, 'why', '') or repr(error)}")
                return False
            return True

        self.commands.append(task := asyncio.create_task(run()))
        return task

    def for_a_while(self, title: str, seconds: str, end: Callable[[], Coroutine | None]) -> None:
        """Tell that a fault has begun, and end it later."""

        async def wait() -> None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if seconds == LASTING else int(seconds)):
                    await self.is_repaired.wait()
            self.tell(f"* end of {title}")
            if ending := end():
                await ending
            self._troubles.remove(title)

        self.tell(f"* {title} for {'good' if seconds == LASTING else f'{seconds} s'}")
        self._troubles.append(title)
        (self.lasting if seconds == LASTING else self.faults).append(asyncio.create_task(wait()))
        if seconds == LASTING:
            self.predictions.lasting_fault()
            self.needs_notice(NOTICE_SECONDS)

    def set_for_a_while(self, title: str, seconds: str, obj: object, field: str, value: object) -> None:
        """Do nothing if the same fault is still there."""
        if (before := getattr(obj, field)) != value and (isinstance(value, bool) or not before):
            setattr(obj, field, value)
            self.for_a_while(title, seconds, lambda: setattr(obj, field, before))

    async def outage(self, site: Site, seconds: str, *parts: str) -> None:
        def end() -> Coroutine:
            for part in parts:
                self.outages.remove((site, part))
            return self.apply_outages(site)

        self.outages += [(site, part) for part in parts]
        self.for_a_while(f"{site.name} without {' and '.join(parts)}", seconds, end)
        await self.apply_outages(site)

    async def apply_outages(self, site: Site) -> None:
        failed = {part for other, part in self.outages if other is site}
        (self.bucket.cut_off_nodes.add if "bucket" in failed else self.bucket.cut_off_nodes.discard)(site.name)
        await site.change(**{part: part not in failed for part in ("power", "api", "link")})

    async def node_fault(self, name: str, part: str, seconds: str) -> None:
        """The only node of a site also runs its API server."""
        site, name = self.node(name)
        if len(site.machines) == 1 and part in ("power", "bucket", "network"):
            await self.outage(site, seconds, *(("link", "bucket") if part == "network" else (part,)))
            return

        async def apply() -> None:
            failed = {part for node, part in self._node_faults if node == name}
            failed |= {"API server", "bucket"} if "network" in failed else set()
            site.machines[name].has_peers = "network" not in failed
            if name != site.name:
                (self.bucket.cut_off_nodes.add if "bucket" in failed else self.bucket.cut_off_nodes.discard)(name)
            site.nodes.cordon(name, on="new Pods" in failed)
            works = {part: part not in failed for part in ("power", "kubelet", "runtime")}
            await site.change_node(name, link="API server" not in failed, **works)

        async def end() -> None:
            self._node_faults.remove((name, part))
            await apply()

        self._node_faults.append((name, part))
        self.for_a_while(f"node {name} without {part}", seconds, end)
        self.needs_notice((GRACE_SECONDS + NOTICE_SECONDS) * (seconds == LASTING and part == "power"))
        await apply()

    @property
    def reaches_pods(self) -> bool:
        """Whether a change at the federation reaches every node without delay."""
        if self.owner.member.behaves.latency:
            return False
        return self.story.has_federation and self.story.has_credential and not (self.outages or self._node_faults)
