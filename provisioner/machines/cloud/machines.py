"""
Machines of a cloud, whichever it is: what is missing is made, once; what was made here is taken away, and nothing else.

Each thing is journalled before its call, with the call's token: a run that is killed anywhere leaves what the next one
finds by tag, or asks for again with the same token. What carries the tag and is not in the journal was not made here,
and nobody deletes it unasked.

Called by   actions.cluster.apply, actions.cluster.destroy, actions.cluster.cloud.
Not here    what a cloud calls things (aws/); what should be there (inventory.sources.cloud).
"""

import asyncio
import time
import uuid
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from functools import partial
from pathlib import Path

from cluster.process.atomic_file import write_atomically
from inventory.model import HostSpec
from provisioner.errors import ProvisionError
from provisioner.journal import Journal, Made
from provisioner.machines.base import MachineState, Report
from provisioner.machines.cloud.changes import missing, removal_order
from provisioner.machines.cloud.driver import (
    GOING,
    CapacityError,
    CloudDriver,
    CloudError,
    DeniedError,
    Found,
    InUseError,
    NotYetError,
    SpentTokenError,
    Thing,
    Volume,
)
from provisioner.machines.programs import require_ssh
from provisioner.machines.ssh_keys import ensure_key, ensure_operator_key
from provisioner.state import ClusterHome
from provisioner.transports.host_keys import with_pin, without_pin

MACHINE = "machine"
"""The kind of thing that a host is."""

START_PATIENCE = 600.0  # seconds until a machine that was made is running
LEAVE_PATIENCE = 3900.0  # seconds until nothing stands on a thing any more: a load balancer's interfaces take an hour
UNSEEN_PATIENCE = 60.0  # seconds until a cloud shows what it was asked for by a run that was killed
_LOOK_AGAIN = 2.0  # seconds

_STATES = {"running": MachineState.RUNNING, "pending": MachineState.RUNNING, "stopped": MachineState.STOPPED}


def letting_in(networks: Collection[str]) -> str:
    return f"let in {', '.join(sorted(networks)) or 'nobody'} alone"


class CloudMachines:
    """The machines of one cluster, and the network that they are in."""

    def __init__(
        self,
        home: ClusterHome,
        driver: CloudDriver,
        network: Sequence[Thing],
        machine: Callable[[HostSpec, str], Sequence[Thing]],
        *,
        reach: Callable[[str], None] = lambda _: None,
        unseen_patience: float = UNSEEN_PATIENCE,
        look_again: float = _LOOK_AGAIN,
    ) -> None:
        """
        Args:
            home: Of the cluster.
            driver: The cloud.
            network: What has to be there before any machine.
            machine: A host, and the private half of its SSH identity -> what it is made of.
            reach: Called before and after each call.
            unseen_patience: Seconds, as UNSEEN_PATIENCE.
            look_again: Seconds between two looks.
        """
        self._home, self._driver, self._network, self._machine = home, driver, network, machine
        self._journal = Journal(home.journal)
        self._ids: dict[str, str] = {}
        self._reach, self._unseen_patience, self._look_again = reach, unseen_patience, look_again

    def observe(self, hosts: Sequence[HostSpec]) -> dict[str, MachineState]:
        there = self.observe_all()
        return {host.name: self._state(there.get(f"{MACHINE}/{host.name}")) for host in hosts}

    def observe_all(self) -> Mapping[str, Found]:
        """Name of a thing -> what is there of this cluster."""
        there = self._driver.observe()
        self._remember(there)
        return there

    def _remember(self, there: Mapping[str, Found]) -> None:
        for name, found in there.items():
            if name.startswith(f"{MACHINE}/") and found.provider_id:
                self._ids[name.partition("/")[2]] = found.provider_id

    def _state(self, found: Found | None) -> MachineState:
        return _STATES.get(found.state, MachineState.ABSENT) if found else MachineState.ABSENT

    @property
    def shared_releases(self) -> Path | None:
        return None

    @property
    def provider_ids(self) -> Mapping[str, str]:
        return self._ids

    def wanted(self, hosts: Sequence[HostSpec]) -> list[Thing]:
        """All that these hosts take. Asks nobody."""
        return [*self._network, *(thing for host in hosts for thing in self._machine(host, ""))]

    def monthly_cost(self, hosts: Sequence[HostSpec]) -> str:
        """As the driver says. Raises CloudError."""
        return self._driver.monthly_cost(self.wanted(hosts))

    def missing_network(self) -> list[Thing]:
        """What `make_network` would make. Changes nothing."""
        return missing(self._network, self._driver.observe())

    async def make_network(self, hosts: Sequence[HostSpec], report: Report) -> Mapping[str, Found]:
        """
        With what belongs to those of the hosts that run already. Returns what is there, with the addresses and names
        that the cloud gave.
        """
        there = await asyncio.to_thread(self._driver.observe)
        running = [host for host in hosts if self._state(there.get(f"{MACHINE}/{host.name}")) is MachineState.RUNNING]
        theirs = [thing for host in running for thing in self._machine(host, "") if thing.kind != MACHINE]
        return await self._make([*self._network, *theirs], report)

    def admits(self, networks: Collection[str]) -> bool:
        """As the driver says. Raises CloudError."""
        return self._driver.admits(networks, self._driver.observe())

    def admit(self, networks: Collection[str], report: Report) -> None:
        """These reach SSH and the API from outside, and nobody else does. Raises CloudError."""
        there = self._driver.observe()
        if not self._driver.admits(networks, there):
            report(letting_in(networks))
            self._reach("admit")
            self._driver.admit(networks, there)
            self._reach("admitted")

    async def create(self, hosts: Sequence[HostSpec], report: Report) -> None:
        require_ssh()
        machines = [thing for host in hosts for thing in self._machine(host, self._identity(host))]
        await self._make([*self._network, *machines], report)
        await self._wait_running([host.name for host in hosts])

    def _identity(self, host: HostSpec) -> str:
        """Made here and pinned before the machine boots, so nobody has to trust a first contact."""
        path = self._home.machines / host.name / "ssh_host_ed25519_key"
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        kind, _, key = ensure_key(path).partition(" ")
        known = self._home.known_hosts.read_text() if self._home.known_hosts.exists() else ""
        pinned = with_pin(known, host.reached_at, kind, key.split()[0])
        write_atomically(self._home.known_hosts, pinned.encode(), mode=0o600)
        return path.read_text()

    async def _make(self, wanted: Sequence[Thing], report: Report) -> Mapping[str, Found]:
        """
        One kind after the other, since they stand on each other; things of one kind at once. Returns what is there,
        also what the cloud will show a while later.
        """
        ensure_operator_key(self._home.ssh_key)
        # A machine's call may be repeated: its token sees to it that there is one.
        there = await self._seen_at_last({thing.name for thing in wanted if thing.kind != MACHINE})
        for kind in self._driver.kinds:
            todo = [thing for thing in missing(wanted, there) if thing.kind == kind]
            if todo and kind == MACHINE:  # one that is on its way out still has its address
                shown = await self._wait_machines([thing.name for thing in todo], lambda state: state != "leaving")
                there |= {thing.name: shown[thing.name] for thing in todo if thing.name in shown}
                todo = missing(todo, there)  # what a killed run made may be seen by now
            if not todo:
                continue
            known = self._entries().keys()
            tokens = {thing.name: self._note(thing, there) for thing in todo}
            made = await asyncio.gather(
                *(asyncio.to_thread(self._make_one, thing, there, tokens[thing.name], report) for thing in todo),
                return_exceptions=True,
            )
            denied = {thing.name for thing, one in zip(todo, made, strict=True) if isinstance(one, DeniedError)}
            for name in denied - known:
                self._journal.has_removed("cloud", name)
            self._raise_failures(todo, made)
            if any(isinstance(one, SpentTokenError) for one in made):
                return await self._make(wanted, report)
            there |= {thing.name: one for thing, one in zip(todo, made, strict=True) if isinstance(one, Found)}
        return there

    def _raise_failures(self, todo: Sequence[Thing], made: Sequence[Found | BaseException]) -> None:
        """
        Where there is no room, all who are concerned are named, and their tokens stand for nothing. Nor do those of
        machines that ended unseen: they are not there, and nothing is raised for them.
        """
        for thing, one in zip(todo, made, strict=True):
            if isinstance(one, SpentTokenError):
                self._journal.has_removed("cloud", thing.name)
        crowded = {thing.name: one for thing, one in zip(todo, made, strict=True) if isinstance(one, CapacityError)}
        for name in crowded:
            self._journal.has_removed("cloud", name)
        for one in made:
            if isinstance(one, BaseException) and not isinstance(one, CapacityError | SpentTokenError):
                raise one
        for one in crowded.values():
            one.machines = tuple(name.partition("/")[2] for name in crowded)
            raise one

    def require_room(self, hosts: Sequence[HostSpec]) -> None:
        """Raises CloudError with all limits of the account that the missing ones of these hosts would pass."""
        left = missing(self.wanted(hosts), self._driver.observe())
        if short := self._driver.shortages(left):
            raise CloudError(
                "the account's quotas do not suffice",
                why="; ".join(short),
                next_step="Ask for higher ones (Service Quotas), or remove what is not needed, then run again.",
            )

    def _note(self, thing: Thing, there: Mapping[str, Found]) -> str:
        """
        The token of its call: that of a call that was cut off, or a new one where what it made has ended. An ended one
        of another token is the machine before, which a late cloud shows in place of the one that was asked for.
        """
        known, ended = self._entries().get(thing.name), there.get(thing.name)
        if known and ended and ended.token in ("", known.before):
            self._journal.has_removed("cloud", thing.name)
            known = None
        token = known.before if known else uuid.uuid4().hex
        self._journal.will_make("cloud", thing.name, token)
        return token

    def _make_one(self, thing: Thing, there: Mapping[str, Found], token: str, report: Report) -> Found:
        report(f"make {thing.name}")
        deadline = time.monotonic() + self._unseen_patience
        while True:
            self._reach(f"make {thing.name}")
            try:
                made = self._driver.make(thing, there, token)
            except (NotYetError, InUseError):  # what it stands on is not known yet, or its address not free yet
                if time.monotonic() > deadline:
                    raise
                time.sleep(self._look_again)
            else:
                self._reach(f"made {thing.name}")
                return made

    async def _seen_at_last(self, names: Set[str]) -> dict[str, Found]:
        """What is there. What a killed run asked for last may be seen late: of these names it is waited for."""
        deadline = time.monotonic() + self._unseen_patience
        asked = self._entries().keys() & names
        while True:
            there = await asyncio.to_thread(self._driver.observe)
            if not asked - there.keys() or time.monotonic() > deadline:
                return there
            await asyncio.sleep(self._look_again)

    async def _wait_running(self, hosts: Sequence[str]) -> None:
        """Who is stopped is started first."""
        deadline = time.monotonic() + START_PATIENCE
        started: set[str] = set()
        while True:
            there = await asyncio.to_thread(self._driver.observe)
            machines = [there[f"{MACHINE}/{host}"] for host in hosts if f"{MACHINE}/{host}" in there]
            idle = {one.id for one in machines if one.state == "stopped"} - started
            for machine in idle:
                await asyncio.to_thread(self._driver.start, machine)
            started |= idle
            slow = [name for name in hosts if there.get(f"{MACHINE}/{name}", Found("", "absent")).state != "running"]
            if not slow:
                self._remember(there)
                return
            if time.monotonic() > deadline:
                raise ProvisionError(
                    f"{', '.join(slow)} did not start",
                    why=f"the cloud has not said within {START_PATIENCE:g} s that they run",
                    next_step=f"Look there at what it says of them, then run `{self._home.converging}` again.",
                )
            await asyncio.sleep(self._look_again)

    async def remove(self, hosts: Sequence[HostSpec], report: Report) -> None:
        ours = {one for host in hosts for one in (host.name, host.address)}
        await self._take_away([name for name in self._entries() if name.partition("/")[2] in ours], report)
        for disk in await asyncio.to_thread(self._driver.former_disks):
            report(f"the disk {disk.id} of a former member of etcd stays until the cluster goes ({disk.cost})")
        for host in hosts:
            self._forget(host)

    def _forget(self, host: HostSpec) -> None:
        """Its address may become another machine's."""
        if self._home.known_hosts.exists():
            rest = without_pin(self._home.known_hosts.read_text(), host.reached_at)
            write_atomically(self._home.known_hosts, rest.encode(), mode=0o600)
        (self._home.machines / host.name / "ssh_host_ed25519_key").unlink(missing_ok=True)

    async def destroy(self, report: Report) -> None:
        there = await self._only_ours()
        entries, kinds = list(self._entries()), list(self._driver.kinds)
        standing = [name for name in entries if kinds.index(name.partition("/")[0]) >= kinds.index(MACHINE)]
        await self._take_away(standing, report)
        for one in await asyncio.to_thread(self._driver.leftovers, there):
            await asyncio.to_thread(
                self._when_free, f"{one.kind} {one.id}", partial(self._driver.remove_leftover, one), report
            )
        await self._take_away([name for name in entries if name not in standing], report)

    async def _only_ours(self) -> dict[str, Found]:
        """
        What is there. Raises CloudError when something is that was not made here, and stays: what went a moment ago
        may still be shown.
        """
        deadline = time.monotonic() + self._unseen_patience
        while True:
            there = await self._seen_at_last(self._lasting(self._entries()))
            known = self._entries().keys()
            ours = {there[name].id for name in known & there.keys()}  # what was done to a thing has its id, and no tag
            living = {
                name
                for name, found in there.items()
                if found.state not in GOING and found.id not in ours and not found.is_given
            }
            strange = sorted(living - known)
            if not strange:
                return there
            if time.monotonic() > deadline:
                listed = ", ".join(f"{name} ({there[name].id})" for name in strange)
                raise CloudError(
                    "nothing was taken away",
                    why=f"{listed}: tagged as this cluster's, but nothing here says that this machine made them",
                    next_step="Delete them there if they are to go, then run again.",
                )
            await asyncio.sleep(self._look_again)

    def volumes(self, known: Collection[str]) -> Sequence[Volume]:
        """As the driver says. Raises CloudError."""
        return self._driver.volumes(known)

    def delete_volume(self, volume: str, report: Report) -> None:
        """Once its machine has let it go. Raises CloudError."""
        self._when_free(volume, partial(self._driver.delete_volume, volume), report)

    async def _take_away(self, names: Sequence[str], report: Report) -> None:
        there = await self._seen_at_last(self._lasting(names))
        for group in removal_order(names, self._driver.kinds):
            await asyncio.gather(*(asyncio.to_thread(self._remove_one, name, there, report) for name in group))
            if group[0].partition("/")[0] == MACHINE:  # with which goes what was done to them
                there = await self._wait_machines(group, lambda state: state == "gone")
            for name in group:
                self._journal.has_removed("cloud", name)

    def _lasting(self, names: Iterable[str]) -> set[str]:
        """Without what was done to machines: it ends with them, whoever ended them."""
        kinds = list(self._driver.kinds)
        last = kinds.index(MACHINE)
        return {name for name in names if kinds.index(name.partition("/")[0]) <= last}

    def _remove_one(self, name: str, there: Mapping[str, Found], report: Report) -> None:
        if name in there and there[name].state not in GOING:
            self._when_free(name, lambda: self._driver.remove(name, there), report)

    def _when_free(self, name: str, remove: Callable[[], None], report: Report) -> None:
        """Remove something as soon as nothing stands on it."""
        report(f"remove {name}")
        deadline, waits = time.monotonic() + LEAVE_PATIENCE, False
        while True:
            self._reach(f"remove {name}")
            try:
                remove()
            except InUseError as error:
                if time.monotonic() > deadline:
                    raise
                if not waits:
                    report(f"{name} waits: {error.why}")
                waits = True
                time.sleep(self._look_again)
            else:
                self._reach(f"removed {name}")
                return

    async def _wait_machines(self, names: Sequence[str], will_do: Callable[[str], bool]) -> dict[str, Found]:
        """
        A machine holds its address and its groups until it has ended. Returns what is there when the state of each
        that is shown will do. Raises CloudError when that takes too long.
        """
        deadline = time.monotonic() + LEAVE_PATIENCE
        while True:
            there = await asyncio.to_thread(self._driver.observe)
            slow = [name for name in names if name in there and not will_do(there[name].state)]
            if not slow:
                return there
            if time.monotonic() > deadline:
                raise CloudError(
                    f"{', '.join(slow)} did not end",
                    why=f"the cloud has not said so within {LEAVE_PATIENCE:g} s",
                    next_step="Look there at what it says of them, then run again.",
                )
            await asyncio.sleep(self._look_again)

    def _entries(self) -> dict[str, Made]:
        return {made.name: made for made in self._journal.entries() if made.kind == "cloud"}
