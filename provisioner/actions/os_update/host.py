"""The steps of `provision os-update` on one host."""

import contextlib
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import annotations_of
from cluster.maintenance.cordons import CORDONED_FOR, FOR_COMMAND, cordon_for, undo_cordon
from cluster.maintenance.drain import is_drained
from cluster.maintenance.drain_rules import Losses
from cluster.maintenance.packages.commands import BUSY_SECONDS
from cluster.maintenance.packages.detect import packages_of
from cluster.maintenance.packages.model import MissingFix, PackageError
from cluster.maintenance.packages.update import HostPackages, Pending
from cluster.maintenance.replica_rules import ReplicatedClaim, awaited_replica, needed_replica
from cluster.maintenance.replicas import read_replicated_claims
from cluster.waiting import Wait
from inventory.model import HostSpec, Role
from provisioner.actions.hooks import AROUND_DRAIN, with_hooks
from provisioner.actions.os_update.turn import FederationTurn
from provisioner.actions.upgrade.plan import health_gate
from provisioner.errors import HostUnfitError, ProvisionError
from provisioner.execution.actions import Action, Difference
from provisioner.execution.execute import SkippedError, Step, run_once
from provisioner.machines.base import MachineState
from provisioner.operations import drain, etcd, reboot
from provisioner.phases.connect import HostLocks, connect_hosts, disconnect
from provisioner.phases.health_gate import wait_api, wait_serving
from provisioner.run import Run


@dataclass(frozen=True, slots=True)
class OsState:
    """The pending updates of a host."""

    pending: Pending = field(default_factory=Pending)
    reboot_due: str = ""
    """Why the host must reboot; empty if it need not."""
    cordoned: bool = False
    """An interrupted run left the Node cordoned."""
    is_only_node: bool = False


@dataclass(frozen=True, slots=True)
class UpdateOptions:
    reboot: bool
    """Whether to drain and reboot hosts that require a reboot."""
    batch_percent: int
    """Percentage of the workers that are updated concurrently. The first worker is updated alone."""
    drain_timeout: float
    """Seconds to wait for a host's Jobs, and then for its Pods to be evicted."""
    takes_turn: bool = False
    """Whether a reboot waits for the permission of the cluster's federation."""


@dataclass(slots=True)
class Results:
    """What the update has left, by host."""

    missing_fixes: dict[str, tuple[MissingFix, ...]] = field(default_factory=dict)
    """Has each host whose packages were checked."""
    losses: list[Losses] = field(default_factory=list)
    skipped: dict[str, ProvisionError] = field(default_factory=dict)
    unchecked: set[str] = field(default_factory=set)
    """The hosts that have changed, and after which the cluster has not been seen ready."""
    interrupted: set[str] = field(default_factory=set)
    """The hosts that are cordoned, have rebooted since the last check, or were damaged by their update."""


@contextlib.asynccontextmanager
async def packages_on(run: Run, host: HostSpec) -> AsyncIterator[HostPackages]:
    """Yield the host's packages, and raise their errors as ProvisionError. A host without apt and dnf is unfit."""
    packages = None
    try:
        yield (packages := await packages_of(run.transport(host), lambda text: run.progress.line(text, host.name)))
    except PackageError as error:
        kind, again = (ProvisionError, " Then run again.") if packages else (HostUnfitError, "")
        raise kind(error.what, why=error.why, next_step=error.next_step + again, host=host.name) from error


def skip(run: Run, results: Results, error: ProvisionError) -> SkippedError:
    """Record that the error's host is left as it is, and return what ends its current action."""
    results.skipped[error.host] = error
    run.progress.line(f"warning: is skipped: {error.what}: {error.why}", error.host)
    return SkippedError(error.what, why=error.why, next_step=error.next_step, host=error.host)


@dataclass
class HostUpdate:
    run: Run
    client: ApiClient
    locks: HostLocks
    turn: FederationTurn
    results: Results
    host: HostSpec
    state: OsState
    _awaits_reboot: bool = field(default=False, init=False)
    """Whether the Node is cordoned or drained for a reboot that has not begun."""

    def actions(self, options: UpdateOptions) -> Iterator[tuple[Action, Step]]:
        run, host, name, state = self.run, self.host, self.host.name, self.state
        pending = state.pending
        if pending.has_work:
            changes = (
                *(Difference(package, "incomplete", "installed") for package in pending.unfinished),
                *(Difference(package.name, package.before, package.after) for package in pending.changes),
            )
            what = "finish an interrupted installation, and install any updates" if pending.unfinished else ""
            yield Action(f"{name}/packages", what or "install packages", name, changes=changes), run_once(self._install)
        may_reboot = options.reboot and bool(pending.has_work or state.reboot_due)
        if may_reboot and options.takes_turn:
            take = run_once(self.turn.take)
            take = Step(take.do, partial(self._is_done_or_needless, take))
            yield Action(f"{name}/turn", "get the federation's permission to reboot", name), take
        cordons = may_reboot and host.has(Role.NODE) and not state.is_only_node
        if cordons:
            cordon = Step(partial(self._cordon, options.drain_timeout), self._is_cordoned)
            yield Action(f"{name}/cordon", "cordon the Node", name), cordon
        if may_reboot and host.has(Role.NODE):
            once = run_once(partial(self._drain, options.drain_timeout))
            evict = Step(once.do, partial(self._is_drained, once))
            evict = with_hooks(run, host, evict, **AROUND_DRAIN, unless=self._needs_no_reboot)
            what = "keep its Pods until it shuts down, because it is the only node"
            yield Action(f"{name}/drain", what if state.is_only_node else "evict its Pods", name), evict
        if may_reboot:
            why = state.reboot_due or "if the packages require it"
            yield Action(f"{name}/reboot", f"reboot ({why})", name), Step(self._reboot, self._needs_no_reboot)
        if pending.has_work or may_reboot or state.cordoned:
            yield health_gate(host), run_once(partial(wait_serving, run, self.client, host))
        if cordons or (host.has(Role.NODE) and state.cordoned):
            yield Action(f"{name}/uncordon", "uncordon the Node", name), Step(self._uncordon, self._is_uncordoned)

    async def _install(self) -> None:
        name, pending, is_damaged = self.host.name, self.state.pending, True
        try:
            async with packages_on(self.run, self.host) as packages:
                outcome = await packages.update(approved=None if pending.unfinished else pending.changes)
                is_damaged = outcome.is_damaged
                if outcome.changed:
                    self.results.unchecked.add(name)
                if outcome.error:
                    raise outcome.error
        except ProvisionError as error:
            if is_damaged:
                self.results.interrupted.add(name)
                raise
            raise skip(self.run, self.results, error) from error
        self.results.missing_fixes[name] = outcome.missing_fixes

    async def _needs_no_reboot(self) -> bool:
        if self.host.name in self.results.skipped:
            return True
        async with packages_on(self.run, self.host) as packages:
            return not await packages.reboot_due()

    async def _is_done_or_needless(self, step: Step) -> bool:
        return await step.done() or await self._needs_no_reboot()

    async def _require_fit_to_reboot(self) -> None:
        """Raise ProvisionError if the reboot could end the quorum or the API. Skip a host that is busy."""
        run, host = self.run, self.host
        async with packages_on(run, host) as packages:
            if why := await packages.why_no_reboot():
                run.progress.line(f"waiting for up to {BUSY_SECONDS / 60:g} minutes, because {why}", host.name)
                why = await Wait(BUSY_SECONDS, 2.0).last_obstacle(packages.why_no_reboot)
        if why:
            busy = ProvisionError("the host cannot reboot", why=why, next_step="Run again later.", host=host.name)
            raise skip(run, self.results, busy)
        for peer in (peer for peer in run.spec.hosts if peer.name != host.name):
            if host.has(Role.ETCD) and peer.has(Role.ETCD):
                await etcd.wait_healthy(run.transport(peer))
            if host.serves_api:
                await wait_api(run, peer)
        await self.turn.confirm(host.name)

    async def _wait_for_replicas(self, rule: Callable[[Sequence[ReplicatedClaim], str], str], seconds: float) -> None:
        """Skip the host if the rule still has an obstacle then."""
        name, limit, reported = self.host.name, Wait(seconds, 2.0), ""
        while why := rule(await read_replicated_claims(self.client), name):
            if not await limit.pause():
                await self.call_off_reboot()
                error = ProvisionError("the host cannot reboot", why=why, next_step=drain.REPLICA_ADVICE, host=name)
                raise skip(self.run, self.results, error)
            if why != reported:
                self.run.progress.line(f"waiting for up to {seconds:g} s, because {(reported := why)}", name)

    async def _cordon(self, max_wait: float) -> None:
        await self._wait_for_replicas(awaited_replica, max_wait)  # a replica on a cordoned node cannot be promoted
        await self._require_fit_to_reboot()
        self._note_interruption()
        self._awaits_reboot = True
        await cordon_for(self.client, self.host.name, FOR_COMMAND)

    def _note_interruption(self) -> None:
        self.results.unchecked.add(self.host.name)
        self.results.interrupted.add(self.host.name)

    async def _is_cordoned(self) -> bool:
        return await self._needs_no_reboot() or await drain.is_cordoned(self.client, self.host.name)

    async def _drain(self, max_wait: float) -> None:
        """Evict the Pods. Skip the host if they do not allow that, so that the other hosts still get their updates."""
        name, self._awaits_reboot = self.host.name, True
        try:
            losses = await drain.drain(
                self.client,
                name,
                max_wait,
                lambda text: self.run.progress.line(text, name),
                evicts=not self.state.is_only_node,
                before_each_step=partial(self.turn.confirm, name),
            )
        except drain.DrainBlockedError as error:
            await self.call_off_reboot()
            error.host = name
            raise skip(self.run, self.results, error) from error
        self.results.losses.append(losses)

    async def call_off_reboot(self) -> None:
        """Uncordon the Node unless its reboot has begun, because Pods with local volumes can run only there."""
        if self._awaits_reboot:
            if not await self._is_uncordoned():
                await self._uncordon()
            self.results.interrupted.discard(self.host.name)

    async def _is_drained(self, step: Step) -> bool:
        return await self._is_done_or_needless(step) or await is_drained(self.client, self.host.name)

    async def _uncordon(self) -> None:
        self.results.unchecked.add(self.host.name)
        await undo_cordon(self.client, self.host.name)
        self._awaits_reboot = False

    async def _is_uncordoned(self) -> bool:
        node = await get_or_none(self.client, resources.NODES, self.host.name)
        return node is None or CORDONED_FOR not in annotations_of(node)

    async def _reboot(self) -> None:
        await self._require_fit_to_reboot()
        if self.host.has(Role.NODE):
            await self._wait_for_replicas(needed_replica, 0)
        self._note_interruption()
        run, host = self.run, self.host
        before = await reboot.boot_id(run.transport(host))
        await self.locks.let_go(host)
        self._awaits_reboot = False
        await reboot.start(run.transport(host))
        await disconnect(run, [host])

        async def read_boot_id() -> str:
            if run.provider.observe([host])[host.name] is not MachineState.RUNNING:
                await run.provider.create([host], lambda text: run.progress.line(text, host.name))
            await connect_hosts(run, [host], booting=False)
            boot_id = await reboot.boot_id(run.transport(host))
            if boot_id == before:
                await disconnect(run, [host])
            return boot_id

        await reboot.wait(host.name, before, read_boot_id)
        await self.locks.take([host])
        async with packages_on(run, host) as packages:  # it may have booted an old kernel
            self.results.missing_fixes[host.name] = (await packages.read_state()).remaining.missing_fixes
