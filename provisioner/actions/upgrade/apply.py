"""
`provision upgrade`: a new release on every host, masters one by one, then workers, each gated; back by itself when a
gate does not open.

The release lies on all hosts before the first service restarts, so that going on and going back need no network but
SSH. Containers run on while their node's services restart. Another minor version of etcd comes last, when all else
serves, because from its last member on there is no way back (decisions/0011).
"""

import asyncio
import contextlib
import dataclasses
from collections.abc import Mapping, Sequence

from cluster.client.rest import ApiClient
from inventory.model import HostSpec, Role
from provisioner.actions.action_log import admin_client, log_actions
from provisioner.actions.upgrade.plan import (
    EtcdVersions,
    check_containerd,
    check_etcd,
    check_skew,
    plan_upgrade,
    releases_of,
)
from provisioner.actions.upgrade.steps import UpgradeSteps, is_upgraded
from provisioner.bundle.model import Bundle
from provisioner.bundle.versions import UNKNOWN_VERSIONS, minor_of
from provisioner.errors import ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import execute_plan
from provisioner.execution.fan_out import for_each
from provisioner.execution.ledger import Ledger
from provisioner.operations.etcd_members import cluster_version
from provisioner.phases.configure_hosts import has_files
from provisioner.phases.connect import locked_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.join_nodes import require_bird
from provisioner.phases.start_monitoring import require_prometheus
from provisioner.releases import begin_upgrade, end_upgrade, keep_release, read_kept, unpacked_bundle
from provisioner.run import Run


class RolledBackError(ProvisionError):
    """The new release did not serve; every host runs the old one again."""


class EtcdMovedError(ProvisionError):
    """Something failed when every member of etcd ran the new version: the new release stays."""


@dataclasses.dataclass(frozen=True, slots=True)
class Way:
    """How an upgrade is gone about: the same for the plan that is shown and the one that is carried out."""

    batch_percent: int = 20
    """Share of the workers that are upgraded at once."""
    pause_after: str = ""
    """Where it waits; see `plan.until`."""
    back: bool = False
    """It is a way back, which another `--back` goes on with."""


def planned_upgrade(run: Run, bundle: Bundle, way: Way) -> ActionPlan:
    """What `upgrade` does, by the facts that are known. Raises InventoryError."""
    current = releases_of([run.facts_of(host).release for host in run.spec.hosts])
    return plan_upgrade(
        run.spec,
        current,
        bundle.digest,
        batch_percent=way.batch_percent,
        etcd=etcd_versions(run, bundle),
        pause_after=place_ahead(run, bundle, way),
    )


def place_ahead(run: Run, bundle: Bundle, way: Way) -> str:
    """Where it waits; empty when it has waited there: the same command goes on from a pause."""
    kept = read_kept(run.home)
    passed = kept is not None and (kept.going_to, kept.paused_after) == (bundle.digest, way.pause_after)
    return "" if passed else way.pause_after


async def upgrade(run: Run, bundle: Bundle, way: Way) -> ActionPlan:
    """
    The caller holds the cluster's lock. A run that was cut off is gone on with by the same command.

    Args:
        run: Connected; its facts are known (`find_releases`).
        bundle: The release to go to.
        way: How.

    Raises:
        RolledBackError: a gate did not open.
        EtcdMovedError: a member of etcd does not serve, and no earlier release could open its data.
        ProvisionError: something failed before any host was changed, or going back failed as well.
    """
    plan = planned_upgrade(run, bundle, way)
    _remember_current(run)
    before = releases_before(run, bundle)
    apart = etcd_versions(run, bundle).moves_apart
    ledger = Ledger(run.home.ledger, plan.verb)
    async with locked_hosts(run), admin_client(run) as client:
        work = UpgradeSteps(run, bundle, client, etcd_apart=apart, pause_after=way.pause_after)
        begin_upgrade(run.home, bundle, back=way.back)
        with run.progress.phase("Upgrade"), ledger.running(f"upgrade to {bundle.digest}"):
            try:
                await execute_plan(plan, work.steps(), ledger, on_entry=log_actions(run))
            except ProvisionError as failure:
                await _go_back(run, bundle.digest, client, before, ledger, failure, etcd_apart=apart)
        if not any(action.id == "pause" for action in plan):
            await asyncio.to_thread(keep_release, run.home, bundle)
    return plan


def _remember_current(run: Run) -> None:
    """What is to be gone back to, where the cluster was made before that was kept."""
    current = releases_of([run.facts_of(host).release for host in run.spec.hosts])
    if read_kept(run.home) is None and current:
        carried = run.facts_of(run.spec.hosts[0]).releases.get(current, UNKNOWN_VERSIONS)
        keep_release(run.home, unpacked_bundle(run.home, current, carried))


def releases_before(run: Run, bundle: Bundle) -> dict[str, str]:
    """
    Host name -> what it goes back to if the new release does not serve: what it runs, and where an upgrade has brought
    it to the new one already, or to another that did not come to its end, the cluster's own.
    """
    kept = read_kept(run.home)
    own = kept.current.digest if kept else ""
    passing = {bundle.digest, kept.going_to if kept else ""}
    found = {host.name: run.facts_of(host).release for host in run.spec.hosts}
    return {name: own or now if now in passing else now for name, now in found.items()}


def needs_upgrade(run: Run, bundle: Bundle) -> bool:
    """Whether a host runs, or is meant to run, anything else. Its facts are known."""
    kept = read_kept(run.home)
    if kept is None or kept.going_to or kept.current.digest != bundle.digest:
        return True
    return not all(
        is_upgraded(host, run.facts_of(host), bundle.digest, has_files(run, host, bundle.digest))
        for host in run.spec.hosts
    )


def check_versions(run: Run, bundle: Bundle) -> None:
    """Raises InventoryError when the new release may not follow what hosts run. Their facts are known."""
    facts = [run.facts_of(host) for host in run.spec.hosts]
    for have in sorted({one.releases.get(one.release, UNKNOWN_VERSIONS).kubernetes for one in facts} - {""}):
        check_skew(have, bundle.versions.kubernetes)
    way_out = (
        f"Put a snapshot back together with that release: `{run.home.command('etcd restore')} SNAPSHOT --release "
        f"{bundle.digest}`; `{run.home.command('etcd snapshots')}` lists those that there are."
    )
    check_etcd(_versions_of_members(run), bundle.versions.etcd, way_out)
    # An unfinished upgrade can always be rolled back, as it is after a failed health check.
    if (state := read_kept(run.home)) and not run.spec.federation:
        check_containerd(state.current.versions.containerd, bundle.versions.containerd)
    require_prometheus(run, bundle.digest)
    require_bird(run, bundle.digest)


def etcd_versions(run: Run, bundle: Bundle) -> EtcdVersions:
    """The earliest that a member runs, and that of the new release."""
    return EtcdVersions(min(_versions_of_members(run), key=minor_of, default=""), bundle.versions.etcd)


def _versions_of_members(run: Run) -> set[str]:
    facts = [run.facts_of(host) for host in run.spec.with_role(Role.ETCD)]
    return {one.releases.get(one.etcd_release, UNKNOWN_VERSIONS).etcd for one in facts} - {""}


async def _go_back(
    run: Run,
    new: str,
    client: ApiClient,
    before: Mapping[str, str],
    ledger: Ledger,
    failure: ProvisionError,
    *,
    etcd_apart: bool,
) -> None:
    """Never returns: raises what became of the upgrade to the release `new`."""
    await gather_facts(run, run.spec.hosts)
    # Asked before etcd is taken back: that lays the old files down, and what runs from the new ones has yet to restart.
    changed = [host for host in run.spec.hosts if run.facts_of(host).release == new != before[host.name]]
    if etcd_apart:
        await _take_etcd_back(run, new, client, before, failure)
    if changed:
        await _roll_back(run, client, before, changed, ledger, etcd_apart=etcd_apart)
    end_upgrade(run.home)
    if not changed:
        raise failure
    raise RolledBackError(
        "the new release did not serve, and every host runs the old one again",
        why=str(failure),
        next_step="Read the logs that it names; the cluster is as it was.",
    ) from failure


async def _take_etcd_back(
    run: Run, new: str, client: ApiClient, before: Mapping[str, str], failure: ProvisionError
) -> None:
    """
    Members that run the new version run the old one again, the last that was moved first: it is the one that fails.

    Raises:
        EtcdMovedError: as a whole they speak the new version already.
    """
    members = run.spec.with_role(Role.ETCD)
    moved = [host for host in members if run.facts_of(host).etcd_release == new != before[host.name]]
    if not moved:
        return
    spoken = await for_each(members, lambda host: cluster_version(run.transport(host)))
    old = min((run.facts_of(moved[0]).releases[before[host.name]].etcd for host in moved), key=minor_of)
    if any(minor_of(version) > minor_of(old) for version in spoken.values() if version):
        raise _no_way_back(run, failure)
    for host in reversed(moved):
        try:
            await _etcd_of(run, client, before[host.name]).move_etcd(host)
        except ProvisionError as refused:
            if host is not moved[-1]:
                raise
            # They came so far meanwhile, or a lone member did before it fell silent. What cured it then cures it later.
            with contextlib.suppress(ProvisionError):
                await _etcd_of(run, client, new).move_etcd(host)
            raise _no_way_back(run, failure) from refused


def _etcd_of(run: Run, client: ApiClient, release: str) -> UpgradeSteps:
    return UpgradeSteps(run, unpacked_bundle(run.home, release), client, etcd_apart=True)


def _no_way_back(run: Run, failure: ProvisionError) -> EtcdMovedError:
    return EtcdMovedError(
        "the new release stays, and a member of etcd does not serve",
        why=f"{failure}; etcd speaks the new version already, and the old one does not open what that writes",
        next_step=f"Fix the cause, then run `{run.home.command('upgrade')}` again, which continues; "
        f"`{run.home.command('etcd replace')} HOST` lets a member copy its data from the others.",
    )


async def _roll_back(
    run: Run,
    client: ApiClient,
    before: Mapping[str, str],
    changed: Sequence[HostSpec],
    ledger: Ledger,
    *,
    etcd_apart: bool,
) -> None:
    """The last that was upgraded first. Raises what kept it from going back."""
    on_entry = log_actions(run)
    with run.progress.phase("Roll back"):
        for host in reversed(changed):
            old = unpacked_bundle(run.home, before[host.name])
            await on_entry(ledger.write("begun", action=f"{host.name}/roll back", host=host.name, what="roll back"))
            work = UpgradeSteps(run, old, client, etcd_apart=etcd_apart)
            await work.upgrade(host)
            await work.gate(host)
            await on_entry(
                ledger.write("done", action=f"{host.name}/roll back", host=host.name, what=f"runs {old.digest} again")
            )
