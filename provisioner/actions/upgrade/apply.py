"""
Move the masters to a new release one at a time, then the workers, with a health check after each.
A failed check rolls the upgrade back.

The release is unpacked on all hosts before the first restart, so resuming and rolling back need only SSH. Containers
keep running while a node's services restart. A new minor version of etcd is installed last, because it cannot be rolled
back once its last member is upgraded (decision 0011).
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import Mapping, Sequence
from functools import partial

from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from inventory.model import HostSpec, Role
from provisioner.actions.api_objects import convert_objects
from provisioner.actions.etcd.snapshot import take_snapshot
from provisioner.actions.execute import execute, log_entry
from provisioner.actions.postconditions import have_release
from provisioner.actions.upgrade.defaults import DefaultsChange
from provisioner.actions.upgrade.plan import (
    EtcdVersions,
    batches,
    batches_until,
    check_containerd,
    check_etcd,
    health_gate,
    host_changes,
    releases_of,
)
from provisioner.actions.upgrade.steps import UpgradeSteps, is_upgraded
from provisioner.actions.write_files import are_written
from provisioner.bundle.files import require_installable, version_of
from provisioner.bundle.model import Bundle
from provisioner.bundle.templates import lacks_templates
from provisioner.bundle.versions import UNKNOWN_VERSIONS, minor_of
from provisioner.errors import InventoryError, ProvisionError
from provisioner.execution.actions import SNAPSHOT, Action, Difference
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_once, step_for
from provisioner.execution.fan_out import for_each
from provisioner.execution.ledger import Ledger
from provisioner.operations.etcd_members import cluster_version
from provisioner.phases.configure_hosts import hosts_with_files
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.maintenance_window import require_graceful_reboots
from provisioner.phases.push_bundle import ReleaseSender
from provisioner.phases.settings.templates import templates_of
from provisioner.releases import (
    begin_upgrade,
    end_upgrade,
    keep_release,
    pause_upgrade,
    read_release_state,
    unpacked_bundle,
)
from provisioner.run import Run
from provisioner.upgrades.steps import conversions_from
from provisioner.upgrades.version_check import known_version, upgrade_by_restore


class RolledBackError(ProvisionError):
    """The new release failed a health check, and all hosts were rolled back."""


class EtcdMovedError(ProvisionError):
    """A step failed after all etcd members were upgraded, so the new release stays."""


@dataclasses.dataclass(frozen=True, slots=True)
class UpgradeOptions:
    """The options of an upgrade, for both planning and execution."""

    batch_percent: int = 20
    """The percentage of workers that are upgraded concurrently."""
    pause_after: str = ""
    """The value of --pause-after."""
    back: bool = False
    """The upgrade is a rollback, so `--back` resumes it."""
    ignore_removed_apis: bool = False


class Installation:
    """The installation of `bundle` on all hosts. Requires their facts. Raises InventoryError."""

    def __init__(
        self,
        run: Run,
        client: ApiClient,
        bundle: Bundle,
        options: UpgradeOptions,
        defaults: DefaultsChange | None,
    ) -> None:
        """`run` describes the cluster before the change of its `defaults`, to which a rollback returns."""
        self._defaults = defaults
        self._run, self._client, self._bundle, self._options = run, client, bundle, options
        self._etcd, self._version = etcd_versions(run, bundle), known_version(run)
        self._after = defaults.run if defaults else run
        self._work = UpgradeSteps(self._after, bundle, client, etcd_apart=self._etcd.moves_apart)
        self._sender = ReleaseSender(run, bundle, run.spec.hosts)
        pause_after = _next_pause(run, bundle, options)
        self._batches = batches_until(batches(self._after.spec, options.batch_percent), pause_after)
        ahead = {host.name for batch in self._batches for host in batch}
        self._waiting = [host.name for host in run.spec.hosts if host.name not in ahead]
        self.pauses = bool(pause_after and (self._waiting or self._etcd.moves_apart))

    def add_to(self, builder: PlanBuilder) -> PlanBuilder:
        """Append the actions, and return `builder`."""
        run, work, etcd = self._after, self._work, self._etcd
        members = run.spec.with_role(Role.ETCD)
        if members:
            builder.add(SNAPSHOT, run_once(partial(take_snapshot, run)))
        before = builder.last
        for host in run.spec.hosts:
            unpack = Action(f"{host.name}/release", "unpack the release", host.name)
            step = Step(partial(self._sender.send, host), partial(have_release, run, [host], self._bundle.digest))
            builder.add(unpack, step, after=before)
        if self._defaults:
            self._defaults.add_preparation(builder)
        current = releases_of([run.facts_of(host).release for host in run.spec.hosts])
        for batch in self._batches:
            before = builder.last
            for host in batch:
                name, changes = host.name, host_changes(host, current, self._bundle.digest, etcd)
                install = Action(f"{name}/upgrade", "install the files and restart the services", name, changes=changes)
                builder.add(install, step_for(work.upgrade_with_hook, work.is_upgraded, host), after=before)
                builder.add(health_gate(host), run_once(partial(work.gate_with_hook, host)), after=[install.id])
        if self.pauses:
            what = f"pause until the same command is run again; remaining: {', '.join(self._waiting) or 'etcd'}"
            builder.add(Action("pause", what), Step(self._pause, self._is_paused))
        elif etcd.moves_apart:
            what, changes = "restart its etcd member with the new version", (Difference("etcd", etcd.now, etcd.then),)
            for host in members:
                move = Action(f"{host.name}/etcd", what, host.name, changes=changes)
                builder.add(move, step_for(work.move_etcd, work.has_moved, host))
        if conversions_from(self._version) and not (self.pauses or run.spec.federation):
            convert = Action("convert", f"convert the objects that Hanse {self._version} has stored")
            builder.add(convert, run_once(self._convert_objects))
        if self._defaults and not self.pauses:
            self._defaults.add_result(builder)
        return builder

    async def execute(self) -> None:
        """
        Run or resume the installation. The caller has locked the hosts.

        Raises RolledBackError after a failed health check, and EtcdMovedError if an etcd member is unhealthy and the
        old release can no longer open its data. Raises ProvisionError if a step failed before any host was changed, or
        if the rollback failed too.
        """
        run, bundle = self._run, self._bundle
        _remember_current(run)
        before, builder = releases_before(run, bundle), self.add_to(PlanBuilder("upgrade", run.spec.name))
        begin_upgrade(run.home, bundle, back=self._options.back)

        async def undo(failure: ProvisionError, ledger: Ledger) -> None:
            await sending.aclose()  # its temporary files may be what has filled a disk
            await self._roll_back(before, failure, ledger)

        async with contextlib.AsyncExitStack() as sending:
            await sending.enter_async_context(self._sender)
            await execute(run, builder, f"upgrade to {bundle.digest}", phase="Upgrade", undo=undo)
        if not self.pauses:
            await asyncio.to_thread(keep_release, run.home, bundle)

    async def _convert_objects(self) -> None:
        try:
            await convert_objects(self._run, self._client, self._version)
        except ApiError as error:
            raise ProvisionError("cannot convert the objects", why=str(error), next_step="Run again.") from error

    async def _pause(self) -> None:
        pause_upgrade(self._run.home, self._options.pause_after)

    async def _is_paused(self) -> bool:
        kept = read_release_state(self._run.home)
        return kept is not None and kept.paused

    async def _roll_back(self, before: Mapping[str, str], failure: ProvisionError, ledger: Ledger) -> None:
        """Return each host to its release in `before`. If any had changed, raise an error that names the outcome."""
        run, new = self._run, self._bundle.digest
        await gather_facts(run, run.spec.hosts)
        # Find the changed hosts first: rolling back etcd installs the old files without restarting the other services.
        changed = [host for host in run.spec.hosts if run.facts_of(host).release == new != before[host.name]]
        if self._defaults and set(before.values()) == {new}:  # only the defaults were to change
            changed = [host for host in run.spec.hosts if not are_written(run, [host])]
        if changed and lacks_templates(self._version):
            raise ProvisionError(
                f"the upgrade has stopped, and {', '.join(host.name for host in changed)} cannot go back to Hanse "
                f"{self._version}",
                why=str(failure),
                next_step=_ways_forward(run),
            ) from failure
        if self._etcd.moves_apart:
            await self._roll_back_etcd(before, failure)
        if changed:
            await self._roll_back_hosts(before, changed, ledger)
        end_upgrade(run.home)
        if changed:
            raise RolledBackError(
                "the new release failed a health check, and all hosts were rolled back",
                why=str(failure),
                next_step="Read the logs that the error names. The cluster runs the previous release.",
            ) from failure

    async def _roll_back_etcd(self, before: Mapping[str, str], failure: ProvisionError) -> None:
        """
        Roll back the upgraded etcd members in reverse order, which starts with the one that failed.

        Raises EtcdMovedError if the etcd cluster version has already been raised.
        """
        run, new = self._run, self._bundle.digest
        members = run.spec.with_role(Role.ETCD)
        moved = [host for host in members if run.facts_of(host).etcd_release == new != before[host.name]]
        if not moved:
            return
        cluster_versions = await for_each(members, lambda host: cluster_version(run.transport(host)))
        old = min((run.facts_of(moved[0]).releases[before[host.name]].etcd for host in moved), key=minor_of)
        if any(minor_of(version) > minor_of(old) for version in cluster_versions.values() if version):
            raise _etcd_moved_error(run, failure)
        for host in reversed(moved):
            try:
                await self._steps_to(before[host.name]).move_etcd(host)
            except ProvisionError as error:
                if host is not moved[-1]:
                    raise
                # The cluster version was raised in the meantime, so the member can only run the new release.
                with contextlib.suppress(ProvisionError):
                    await self._steps_to(new).move_etcd(host)
                raise _etcd_moved_error(run, failure) from error

    async def _roll_back_hosts(self, before: Mapping[str, str], changed: Sequence[HostSpec], ledger: Ledger) -> None:
        """Roll back the hosts in reverse order. Raises ProvisionError if that fails."""
        on_entry = partial(log_entry, self._run)
        with self._run.progress.phase("Roll back"):
            for host in reversed(changed):
                action, old = f"{host.name}/roll back", before[host.name]
                await on_entry(ledger.write("begun", action=action, host=host.name, what="roll back"))
                work = self._steps_to(old)
                await work.upgrade(host)
                await work.gate(host)
                await on_entry(ledger.write("done", action=action, host=host.name, what=f"runs {old} again"))

    def _steps_to(self, release: str) -> UpgradeSteps:
        run, apart = self._run, self._etcd.moves_apart
        bundle = unpacked_bundle(run.home, release)
        return UpgradeSteps(run, bundle, self._client, etcd_apart=apart, failing=self._work.failing)


def _next_pause(run: Run, bundle: Bundle, options: UpgradeOptions) -> str:
    """Return where to pause. It is empty if the upgrade has already paused there, so that the same command resumes."""
    kept = read_release_state(run.home)
    passed = kept is not None and (kept.going_to, kept.paused_after) == (bundle.digest, options.pause_after)
    return "" if passed else options.pause_after


def _remember_current(run: Run) -> None:
    """Record the running release as the rollback target, for clusters that have no release record yet."""
    current = releases_of([run.facts_of(host).release for host in run.spec.hosts])
    if read_release_state(run.home) is None and current:
        carried = run.facts_of(run.spec.hosts[0]).releases.get(current, UNKNOWN_VERSIONS)
        keep_release(run.home, unpacked_bundle(run.home, current, carried))


def releases_before(run: Run, bundle: Bundle) -> dict[str, str]:
    """
    Return, by host name, the release to roll back to. This is the host's current release, or the cluster's recorded one
    if an unfinished upgrade has already changed the host.
    """
    kept = read_release_state(run.home)
    own = kept.current.digest if kept else ""
    passing = {bundle.digest, kept.going_to if kept else ""}
    running = {host.name: run.facts_of(host).release for host in run.spec.hosts}
    return {name: own or now if now in passing else now for name, now in running.items()}


def needs_upgrade(run: Run, bundle: Bundle) -> bool:
    """Return whether any host runs or is configured for another release. Requires facts."""
    kept = read_release_state(run.home)
    if kept is None or kept.going_to or kept.current.digest != bundle.digest:
        return True
    complete = hosts_with_files(run, run.spec.hosts, bundle.digest)
    return not all(
        is_upgraded(host, run.facts_of(host), bundle.digest, host.name in complete) for host in run.spec.hosts
    )


def check_components(run: Run, bundle: Bundle) -> None:
    """Raise InventoryError if the hosts cannot move to the new release. Requires facts."""
    state, version = read_release_state(run.home), version_of(bundle)
    is_reverting = state is not None and bool(state.going_to) and state.current.digest == bundle.digest
    if is_reverting and lacks_templates(version):
        raise InventoryError(
            f"the hosts cannot go back to Hanse {version}",
            why="that release does not contain the templates of its files",
            next_step=_ways_forward(run),
        )
    if not is_reverting:
        require_installable(bundle.digest, version)
    next_step = (
        f"Restore a snapshot together with that release: `{run.home.command('etcd restore')} SNAPSHOT --release "
        f"{bundle.digest}`; `{run.home.command('etcd snapshot --list')}` lists the snapshots."
    )
    check_etcd(_versions_of_members(run), bundle.versions.etcd, next_step)
    # An unfinished upgrade can always be rolled back, as it is after a failed health check.
    if state and not run.spec.federation:
        check_containerd(state.current.versions.containerd, bundle.versions.containerd)
    templates_of(run, bundle.digest)  # raises if this machine cannot configure the release
    require_graceful_reboots(run.spec)


def etcd_versions(run: Run, bundle: Bundle) -> EtcdVersions:
    """Return the oldest etcd version among the members, and the version in the new release."""
    return EtcdVersions(min(_versions_of_members(run), key=minor_of, default=""), bundle.versions.etcd)


def _versions_of_members(run: Run) -> set[str]:
    facts = [run.facts_of(host) for host in run.spec.with_role(Role.ETCD)]
    return {host_facts.releases.get(host_facts.etcd_release, UNKNOWN_VERSIONS).etcd for host_facts in facts} - {""}


def _ways_forward(run: Run) -> str:
    return f"Fix the cause, then run `{run.home.command('upgrade')}` again. {upgrade_by_restore(run.home)}"


def _etcd_moved_error(run: Run, failure: ProvisionError) -> EtcdMovedError:
    return EtcdMovedError(
        "an etcd member is unhealthy, and the upgrade cannot be rolled back",
        why=f"{failure}; etcd has already switched to the new version, whose data the old one cannot read",
        next_step=f"Fix the cause, then run `{run.home.command('upgrade')}` again to resume; "
        f"`{run.home.command('etcd repair')} --replace HOST` lets a member copy its data from the others.",
    )
