"""
Random histories of `federate upgrade --members`, with kills, failing upgrades and changes of direction.

Each member begins with this release of Hanse, the previous one, or one that is too old.

The command runs against the real API server and controllers (stack.py). `provision`, which has histories of its own,
and the restart of the federation are modeled. The command blocks, so the event loop runs only while it waits.
"""

import asyncio
import contextlib
import copy
import os
import random
import tempfile
import time
from collections.abc import AsyncIterator, Coroutine, Sequence
from pathlib import Path
from typing import Any
from unittest import mock

from cluster.api.resources import DEPLOYMENTS, SERVICES
from cluster.api.versions import SUPPORTED
from cluster.client.rest import ApiClient
from cluster.machinery.objects import name_of
from cluster.version import PREVIOUS, VERSION, is_too_old
from federation.api.resources import CLUSTER_REMEDIES, CLUSTERS, DNS_RECORD_SETS
from federation.controllers.watch_members import FACTS_INTERVAL
from federation.errors import FederateError
from federation.host import control_plane
from federation.host.home import FederationConfig, Home
from federation.host.lifecycle import fleet_upgrade, member_upgrade, upgrades
from federation.membership.join import join
from federation.membership.versions import upgrade_problem
from federation.provisioning import Event
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities
from tests.fakes.virtual_time import VirtualTimeLoop
from tests.federations.simulated.releases import run_release
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import Stack, background, own_task, running_apiserver
from tests.federations.simulated.staged_application import put
from tests.integration.federation.members import deployment

ZONE = "prod.example"
PACE = member_upgrade.Pace(drain=5, soak=4, timeout=600)
RELEASES = ("0.4.0", PREVIOUS, VERSION)
SHARE = 2
"""The replicas in each member."""


class Killed(BaseException):
    """Ends the command without running its error handlers."""


class Fleet:
    def __init__(self, runner: asyncio.Runner, stack: Stack, home: Home, chance: random.Random) -> None:
        self._runner, self._stack, self._home, self._chance = runner, stack, home, chance
        self.own_version = SUPPORTED[0]
        self.versions = dict.fromkeys(stack.members, SUPPORTED[0])
        drawn = copy.copy(chance).sample(RELEASES, len(stack.members))  # a copy leaves the seed its faults
        self.releases = dict(zip(stack.members, drawn, strict=True))
        runner.run(self._install_releases())
        self.story: list[str] = []
        self._wrong: set[str] = set()
        self._serving: set[str] = set()
        self._cached_until: dict[str, float] = {}
        """When the last DNS response with each member's address expires."""
        self._unfinished: set[str] = set()
        self._faults: set[tuple[str, str, str]] = set()
        """The command of `provision`, the member and the version with which it fails."""
        self._steps_until_kill = 0

    async def _install_releases(self) -> None:
        for name, release in self.releases.items():
            run_release(self._stack.members[name], release)
        await asyncio.sleep(FACTS_INTERVAL)

    def tell(self, text: str) -> None:
        self.story.append(f"{time.monotonic():7.1f} {text}")

    def require(self, holds: object, violation: str) -> None:
        if not holds and violation not in self._wrong:
            self._wrong.add(violation)
            self.tell(f"WRONG: {violation}")

    def live(self, attempts: int) -> None:
        """Run the command with random faults, and then without any."""
        chance, target = self._chance, SUPPORTED[-1]
        for _ in range(attempts):
            fault = (chance.choice(("upgrade", "verify")), chance.choice(list(self.versions)), target)
            self._faults = {fault} if chance.random() < 0.5 else set()
            self._steps_until_kill = chance.randint(1, 70) if chance.random() < 0.7 else 0
            if self._attempt(target) or chance.random() < 0.3:
                [target] = {*SUPPORTED} - {target}
        self._faults, self._steps_until_kill = set(), 0
        self._wait_for_traffic()
        # The first run may only finish an interrupted rollback.
        self.require(self._attempt(target) or self._attempt(target), "the upgrade fails without a fault")
        self._wait_for_traffic()
        assert not self._wrong, "\n".join(self.story)

    def _attempt(self, target: str) -> bool:
        self.tell(f"* to {target}, with the faults {self._faults or '{}'}")
        before, outcome = {name: (self.versions[name], self.releases[name]) for name in self.versions}, ""
        options, resumed = upgrades.UpgradeOptions(kubernetes=target), []
        try:
            plan = fleet_upgrade.plan_fleet(self._home, (), options, PACE, self.tell)
            resumed = [member.name for member in plan.resumed]
            fleet_upgrade.upgrade_fleet(self._home, plan, self.tell)
        except Killed:
            outcome = "killed"
        except FederateError as error:
            outcome = error.what
        self.tell(f"* {outcome or 'done'}: {self.versions}")
        self._runner.run(asyncio.sleep(self._chance.choice((2, 20))))
        self._check_reported_releases()
        if not outcome:
            self.require({self.own_version, *self.versions.values()} == {target}, "a cluster has another version")
        elif "it was rolled back" in outcome:
            [position] = [at for at, name in enumerate(plan.members) if f"cluster {name} " in outcome]
            for name in {*plan.members[position:]} - {*resumed}:
                self.require(
                    (self.versions[name], self.releases[name]) == before[name],
                    f"{name} has changed in spite of the failure",
                )
        else:
            return False
        self.require(not self._drained(), "a member stays drained")
        self.require(not self._unfinished, "an upgrade stays unfinished")
        return not outcome

    def _check_reported_releases(self) -> None:
        """Require that the federation asks for the upgrade of exactly the members that are too old."""
        too_old, deadline = {name for name, each in self.releases.items() if is_too_old(each)}, time.monotonic() + 90
        while True:
            clusters = self._runner.run(self._stack.api.list(CLUSTERS))["items"]
            named = {name_of(cluster) for cluster in clusters if upgrade_problem(cluster)}
            if named == too_old or time.monotonic() > deadline:
                break
            self._runner.run(asyncio.sleep(1))
        self.require(named == too_old, f"the federation asks to upgrade {named}, instead of {too_old}")

    def _drained(self) -> list[str]:
        remedies = self._runner.run(self._stack.api.list(CLUSTER_REMEDIES))["items"]
        return [name for remedy in remedies for name in remedy["spec"]["clusterAffinity"]["clusterNames"]]

    def _wait_for_traffic(self) -> None:
        """A member that has restarted returns to DNS after a delay, which a killed command does not wait for."""
        deadline, expected = time.monotonic() + PACE.timeout, self.versions.keys() - self._drained()
        while not self._serving >= expected and time.monotonic() < deadline:
            self._runner.run(asyncio.sleep(1))
        self.require(self._serving >= expected, "a member does not get its traffic back")

    def step(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Run one request or wait of the command, after which it may be killed."""
        result = self._runner.run(work)
        self._steps_until_kill -= 1
        if self._steps_until_kill == 0:
            raise Killed
        return result

    async def observe(self) -> None:
        while True:
            records = (await self._stack.api.get(DNS_RECORD_SETS, "web", namespace="default"))["spec"]["records"]
            targets = {target["cluster"]: record["ttl"] for record in records for target in record.get("targets", ())}
            self._serving = set(targets)
            self._cached_until |= {name: time.monotonic() + ttl for name, ttl in targets.items()}
            self.require(targets, "no member serves")
            self.require(max(self.versions.values()) <= self.own_version, "a member is newer than the federation")
            for member in self._stack.members.values():
                web = member.get(DEPLOYMENTS, "web", "default")
                self.require(web and web["spec"]["replicas"] == SHARE, "replicas have moved")
            await asyncio.sleep(1)

    def upgrade_federation(self, _home: Home, options: upgrades.UpgradeOptions, _report: object) -> upgrades.Upgraded:
        self._runner.run(self._stack.stop_manager())
        self.own_version = options.kubernetes
        self.step(self._stack.start_manager())
        return upgrades.Upgraded(None)

    def provision(self, arguments: Sequence[str], _report: object) -> Event:
        verb, name, *words = arguments
        options = dict(word.partition("=")[::2] for word in words)
        version = options.get("--kubernetes", self.versions[name])
        fails = (verb, name, version) in self._faults
        if verb == "status":
            host = {"release": self.releases[name], "components": {"kubernetes": f"{version}.0"}}
            return {"healthy": True, "unfinished": name in self._unfinished, "hosts": [host]}
        if verb == "verify":
            return {"checks": [{"name": "Pods", "ok": not fails, "said": "a simulated result"}]}
        release = options.get("--to", VERSION)
        is_needed = (version, release) != (self.versions[name], self.releases[name]) or name in self._unfinished
        if is_needed and "--dry-run" not in options:
            self.require(self._cached_until[name] < time.monotonic(), f"{name} restarts while clients use it")
            self.require(self._drained() == [name], f"{name} is not the only drained member")
            self._unfinished.add(name)
            self.step(self._restart(name, version, release))
            if fails:
                raise FederateError("a host failed", why="a simulated fault", next_step="")
            self._unfinished.remove(name)
        return {"actions": ["restart"] * is_needed, "kubernetes_version": version}

    async def _restart(self, name: str, version: str, release: str) -> None:
        member = self._stack.members[name]
        await member.crash()
        await asyncio.sleep(self._chance.choice((3, 15, 90)))
        self.versions[name], member.behaves.version = version, f"v{version}.0"
        self.releases[name] = release
        run_release(member, release)
        await member.come_back()


@contextlib.asynccontextmanager
async def _serving_federation(folder: Path, names: Sequence[str]) -> AsyncIterator[Stack]:
    async with running_apiserver(folder) as stack:
        await stack.start_manager("--federation-name=prod", f"--dns-zone={ZONE}", "--multicluster-services=false")
        for number, name in enumerate(names, 1):
            behaves = Peculiarities(version=f"v{SUPPORTED[0]}.0", load_balancer=f"192.0.2.{number}", nodes=1)
            stack.members[name] = await stack.exits.enter_async_context(FakeMember(name, behaves))
            await join(stack.api, name, stack.members[name].config)
        await stack.wait_phase(*names)
        await asyncio.sleep(5)
        await stack.api.create(DEPLOYMENTS, deployment("web", replicas=SHARE * len(names)))
        spec = {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80}]}
        await put(stack.api, SERVICES, "default", "web", spec=spec)
        await asyncio.sleep(30)
        yield stack


def _stand_ins(fleet: Fleet, stack: Stack) -> list[contextlib.AbstractContextManager]:
    return [
        mock.patch.object(asyncio, "run", fleet.step),
        mock.patch.object(time, "sleep", lambda seconds: fleet.step(asyncio.sleep(seconds))),
        mock.patch.object(control_plane, "client", side_effect=lambda _: ApiClient(stack.config)),
        mock.patch.object(member_upgrade, "run_provision", fleet.provision),
        mock.patch.multiple(
            fleet_upgrade,
            run_provision=fleet.provision,
            served_version=mock.AsyncMock(side_effect=lambda _: fleet.own_version),
            load_kubeconfig=lambda path: stack.members[path.parent.name].config,
        ),
        mock.patch.multiple(
            upgrades,
            needs_upgrade=lambda _home, options, _report: options.kubernetes != fleet.own_version,
            upgrade=fleet.upgrade_federation,
        ),
    ]


def run_upgrade_history(seed: int, attempts: int = 5) -> list[str]:
    """Run one history and return its log. Raises AssertionError with the log if a property breaks."""
    chance, running = random.Random(seed), contextlib.AsyncExitStack()
    names = ("east", "west", "north")[: 2 + seed % 2]
    with contextlib.ExitStack() as exits:
        folder = Path(exits.enter_context(tempfile.TemporaryDirectory()))
        exits.enter_context(mock.patch.dict(os.environ, HANSE_HOME=str(folder)))
        home = Home("prod")
        home.path.mkdir(mode=0o700, parents=True)
        home.write(FederationConfig("prod", ZONE, data_dir=str(folder / "data")))
        for name in names:
            (folder / "clusters" / name).mkdir(parents=True)
            (folder / "clusters" / name / "kubeconfig").touch()
        exits.enter_context(repeatable(seed))
        runner = exits.enter_context(asyncio.Runner(loop_factory=VirtualTimeLoop))
        exits.callback(lambda: runner.run(running.aclose()))
        stack = runner.run(running.enter_async_context(own_task(_serving_federation(folder, names))))
        fleet = Fleet(runner, stack, home, chance)
        runner.run(running.enter_async_context(background(fleet.observe())))
        for stand_in in _stand_ins(fleet, stack):
            exits.enter_context(stand_in)
        fleet.live(attempts)
    return fleet.story
