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

from cluster.client.rest import ApiClient
from inventory.model import HostSpec, Role
from provisioner.actions.execute import log_actions
from provisioner.actions.upgrade.plan import (
    EtcdVersions,
    check_containerd,
    check_etcd,
    plan_upgrade,
    releases_of,
)
from provisioner.actions.upgrade.steps import Failing, UpgradeSteps, is_upgraded
from provisioner.bundle.model import Bundle
from provisioner.bundle.versions import UNKNOWN_VERSIONS, minor_of
from provisioner.errors import ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import execute_plan
from provisioner.execution.fan_out import for_each
from provisioner.execution.ledger import Ledger
from provisioner.operations.etcd_members import cluster_version
from provisioner.phases.configure_hosts import hosts_with_files
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.join_nodes import require_bird
from provisioner.phases.push_bundle import ReleaseSender
from provisioner.phases.start_monitoring import require_prometheus
from provisioner.releases import begin_upgrade, end_upgrade, keep_release, read_release_state, unpacked_bundle
from provisioner.run import Run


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


def planned_upgrade(run: Run, bundle: Bundle, options: UpgradeOptions) -> ActionPlan:
    """Plan the upgrade from the gathered facts. Raises InventoryError."""
    current = releases_of([run.facts_of(host).release for host in run.spec.hosts])
    return plan_upgrade(
        run.spec,
        current,
        bundle.digest,
        batch_percent=options.batch_percent,
        etcd=etcd_versions(run, bundle),
        pause_after=next_pause(run, bundle, options),
    )


def next_pause(run: Run, bundle: Bundle, options: UpgradeOptions) -> str:
    """Return where to pause. It is empty if the upgrade has already paused there, so that the same command resumes."""
    kept = read_release_state(run.home)
    passed = kept is not None and (kept.going_to, kept.paused_after) == (bundle.digest, options.pause_after)
    return "" if passed else options.pause_after


async def install_release(
    run: Run, client: ApiClient, bundle: Bundle, plan: ActionPlan, options: UpgradeOptions
) -> None:
    """
    Run or resume an upgrade to `bundle`. The caller has locked the hosts and gathered their facts.

    Raises RolledBackError after a failed health check, and EtcdMovedError if an etcd member is unhealthy and the old
    release can no longer open its data. Raises ProvisionError if a step failed before any host was changed, or if the
    rollback failed too.
    """
    _remember_current(run)
    before = releases_before(run, bundle)
    apart = etcd_versions(run, bundle).moves_apart
    ledger = Ledger(run.home.ledger, plan.verb)
    work = UpgradeSteps(run, bundle, client, etcd_apart=apart, pause_after=options.pause_after)
    begin_upgrade(run.home, bundle, back=options.back)
    with run.progress.phase("Upgrade"), ledger.running(f"upgrade to {bundle.digest}"):
        try:
            async with ReleaseSender(run, bundle, run.spec.hosts) as sender:
                await execute_plan(plan, work.steps(sender), ledger, on_entry=log_actions(run))
        except ProvisionError as failure:
            await _roll_back_and_raise(
                run, bundle.digest, client, before, ledger, failure, work.failing, etcd_apart=apart
            )
    if not any(action.id == "pause" for action in plan):
        await asyncio.to_thread(keep_release, run.home, bundle)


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
    next_step = (
        f"Restore a snapshot together with that release: `{run.home.command('etcd restore')} SNAPSHOT --release "
        f"{bundle.digest}`; `{run.home.command('etcd snapshots')}` lists the snapshots."
    )
    check_etcd(_versions_of_members(run), bundle.versions.etcd, next_step)
    # An unfinished upgrade can always be rolled back, as it is after a failed health check.
    if (state := read_release_state(run.home)) and not run.spec.federation:
        check_containerd(state.current.versions.containerd, bundle.versions.containerd)
    require_prometheus(run, bundle.digest)
    require_bird(run, bundle.digest)


def etcd_versions(run: Run, bundle: Bundle) -> EtcdVersions:
    """Return the oldest etcd version among the members, and the version in the new release."""
    return EtcdVersions(min(_versions_of_members(run), key=minor_of, default=""), bundle.versions.etcd)


def _versions_of_members(run: Run) -> set[str]:
    facts = [run.facts_of(host) for host in run.spec.with_role(Role.ETCD)]
    return {host_facts.releases.get(host_facts.etcd_release, UNKNOWN_VERSIONS).etcd for host_facts in facts} - {""}


async def _roll_back_and_raise(
    run: Run,
    new: str,
    client: ApiClient,
    before: Mapping[str, str],
    ledger: Ledger,
    failure: ProvisionError,
    failing: Failing,
    *,
    etcd_apart: bool,
) -> None:
    """Roll back the failed upgrade to the release `new`, and raise an error that describes the outcome."""
    await gather_facts(run, run.spec.hosts)
    # Find the changed hosts first: rolling back etcd installs the old files without restarting the other services.
    changed = [host for host in run.spec.hosts if run.facts_of(host).release == new != before[host.name]]
    if etcd_apart:
        await _roll_back_etcd(run, new, client, before, failure)
    if changed:
        await _roll_back(run, client, before, changed, ledger, failing, etcd_apart=etcd_apart)
    end_upgrade(run.home)
    if not changed:
        raise failure
    raise RolledBackError(
        "the new release failed a health check, and all hosts were rolled back",
        why=str(failure),
        next_step="Read the logs that the error names. The cluster runs the previous release.",
    ) from failure


async def _roll_back_etcd(
    run: Run, new: str, client: ApiClient, before: Mapping[str, str], failure: ProvisionError
) -> None:
    """
    Roll back the upgraded etcd members in reverse order, which starts with the one that failed.

    Raises EtcdMovedError if the etcd cluster version has already been raised.
    """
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
            await _etcd_of(run, client, before[host.name]).move_etcd(host)
        except ProvisionError as error:
            if host is not moved[-1]:
                raise
            # The cluster version was raised in the meantime, so the member can only run the new release.
            with contextlib.suppress(ProvisionError):
                await _etcd_of(run, client, new).move_etcd(host)
            raise _etcd_moved_error(run, failure) from error


def _etcd_of(run: Run, client: ApiClient, release: str) -> UpgradeSteps:
    return UpgradeSteps(run, unpacked_bundle(run.home, release), client, etcd_apart=True)


def _etcd_moved_error(run: Run, failure: ProvisionError) -> EtcdMovedError:
    return EtcdMovedError(
        "an etcd member is unhealthy, and the upgrade cannot be rolled back",
        why=f"{failure}; etcd has already switched to the new version, whose data the old one cannot read",
        next_step=f"Fix the cause, then run `{run.home.command('upgrade')}` again to resume; "
        f"`{run.home.command('etcd repair')} --replace HOST` lets a member copy its data from the others.",
    )


async def _roll_back(
    run: Run,
    client: ApiClient,
    before: Mapping[str, str],
    changed: Sequence[HostSpec],
    ledger: Ledger,
    failing: Failing,
    *,
    etcd_apart: bool,
) -> None:
    """Roll back the hosts in reverse order. Raises ProvisionError if that fails."""
    on_entry = log_actions(run)
    with run.progress.phase("Roll back"):
        for host in reversed(changed):
            old = unpacked_bundle(run.home, before[host.name])
            await on_entry(ledger.write("begun", action=f"{host.name}/roll back", host=host.name, what="roll back"))
            work = UpgradeSteps(run, old, client, etcd_apart=etcd_apart, failing=failing)
            await work.upgrade(host)
            await work.gate(host)
            await on_entry(
                ledger.write("done", action=f"{host.name}/roll back", host=host.name, what=f"runs {old.digest} again")
            )
