"""
`provision os-update`: update the operating system's packages on every host, and reboot where that is required.

Masters are updated one at a time, then workers in batches. The update of a host, the drain, the checks between hosts
and the turn in a federation are the code of the maintenance window, in `cluster/maintenance/`.
"""

import contextlib
import dataclasses
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from functools import partial

from cluster.api import resources
from cluster.api.storage.replicas import Record
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import annotations_of, name_of
from cluster.machinery.status_errors import ApiError
from cluster.maintenance.cordons import CORDONED_FOR
from cluster.maintenance.drain_rules import is_only_node
from cluster.maintenance.packages.model import PackageError
from cluster.maintenance.permission import NAME, NAMESPACE
from cluster.maintenance.records import fixes_text, progress_in
from cluster.maintenance.replica_rules import apart
from cluster.maintenance.replicas import read_records
from cluster.wording import pluralize
from inventory.model import HostSpec, Role
from inventory.settings_model import MaintenanceWindow
from provisioner.actions.admin_client import admin_client
from provisioner.actions.etcd.federation_store import back_up_store
from provisioner.actions.etcd.snapshot import take_snapshot
from provisioner.actions.execute import execute
from provisioner.actions.open_runs import open_runs
from provisioner.actions.os_update.checks import ClusterChecks
from provisioner.actions.os_update.host import HostUpdate, OsState, Results, UpdateOptions, packages_on, skip
from provisioner.actions.os_update.turn import FederationTurn, is_federation_member
from provisioner.actions.upgrade.plan import batches
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.execution.actions import SNAPSHOT, Action, ActionPlan, Approval
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_once
from provisioner.execution.fan_out import for_each, raise_together
from provisioner.operation_record import RunKind
from provisioner.phases.connect import HostLocks, try_connect_hosts
from provisioner.phases.maintenance_window import record_command
from provisioner.run import Run


async def update_os(
    run: Run, options: UpdateOptions, approve: Approval, *, dry: bool
) -> tuple[ActionPlan, Results] | None:
    """
    Install the updates, and return the plan and its results if it was approved. The caller holds the cluster lock.

    Raises:
        ProvisionError: An update, reboot or health check failed. The remaining hosts were not changed, and the same
            command resumes. Or hosts were skipped without harm, and the others are done.
    """
    results, is_cluster = Results(), not run.spec.federation
    async with HostLocks(run) as locks, admin_client(run) as client:
        with run.progress.phase("Inspect the current state"):
            states = await _find_updates(run, client, results, dry=dry)
        takes_turn = options.takes_turn and is_cluster and await is_federation_member(client)
        window = run.spec.settings.maintenance_window or MaintenanceWindow(start="", end="")
        turn = FederationTurn(client, window.reboot_seconds, run.progress.line)
        updates = [HostUpdate(run, client, locks, turn, results, host, states[host.name]) for host in run.spec.hosts]
        is_resumed, unreachable = RunKind.OS_UPDATE in open_runs(run.home), states.keys() - run.transports.keys()
        checks = ClusterChecks(client, run.progress.line, is_resumed=is_resumed, unreachable=unreachable)
        records = (await read_records(client)).values() if is_cluster and options.reboot else ()
        builder = plan_os_update(run, updates, checks, dataclasses.replace(options, takes_turn=takes_turn), records)
        if is_approved := approve(builder.plan):
            await locks.take([host for host in run.spec.hosts if host.name in run.transports])
            await for_each(run.spec.hosts, lambda host: _record_unchanged(run, host, states[host.name], results))
            async with _ending(run, turn, results, updates) if is_cluster else contextlib.nullcontext():
                description = f"update packages on {pluralize(len(states), 'host')}"
                await execute(run, builder, description, phase="Update the operating system")
            if run.spec.settings.maintenance_window:
                fixes = {host: fixes_text(missing) for host, missing in results.missing_fixes.items()}
                await record_command(client, fixes, is_complete=options.reboot and not results.skipped)
    if results.skipped:
        raise_together(list(results.skipped.values()), len(run.spec.hosts))
    return (builder.plan, results) if is_approved else None


async def _find_updates(run: Run, client: ApiClient, results: Results, *, dry: bool) -> Mapping[str, OsState]:
    """Connect to all hosts and return their pending updates. Only the hosts' package indexes are changed."""
    unreachable = await try_connect_hosts(run, run.spec.hosts)
    if unreachable and not await _can_do_without(run, client, unreachable):
        raise_together(unreachable, len(run.spec.hosts))
    for error in unreachable:
        skip(run, results, error)
    nodes = [] if run.spec.federation else (await client.list(resources.NODES))["items"]
    cordoned = {name_of(node) for node in nodes if CORDONED_FOR in annotations_of(node)}

    async def inspect(host: HostSpec) -> OsState:
        if host.name in results.skipped:
            return OsState()
        if host.shares_machine:
            run.progress.line("is skipped: `provision os-update` of its cluster updates the machine", host.name)
            return OsState()
        try:
            async with packages_on(run, host) as packages:
                pending, reboot_due = await packages.find_pending(dry=dry), await packages.reboot_due()
        except ProvisionError as error:
            if not isinstance(error.__cause__, PackageError):
                raise
            skip(run, results, error)
            return OsState(cordoned=host.name in cordoned)
        for fix in pending.updates.missing_fixes:
            run.progress.line(f"warning: the security fix of {fix.package} is left out: {fix.reason}", host.name)
        return OsState(pending, reboot_due, host.name in cordoned, is_only_node=is_only_node(nodes))

    return await for_each(run.spec.hosts, inspect)


async def _can_do_without(run: Run, client: ApiClient, failures: Sequence[ProvisionError]) -> bool:
    """Return whether these hosts are only workers, and no earlier update may have made them unreachable."""
    workers = {host.name for host in run.spec.hosts if host.roles - {Role.INGRESS} == {Role.NODE}}
    names = {failure.host if isinstance(failure, HostUnreachableError) else "" for failure in failures}
    if not names <= workers or RunKind.OS_UPDATE in open_runs(run.home):
        return False
    window = progress_in(await get_or_none(client, resources.CONFIG_MAPS, NAME, NAMESPACE) or {})
    nodes = [await get_or_none(client, resources.NODES, name) or {} for name in names]
    return window.failed_host not in names and not any(CORDONED_FOR in annotations_of(node) for node in nodes)


async def _record_unchanged(run: Run, host: HostSpec, state: OsState, results: Results) -> None:
    """Record for the status what a host lacks that has nothing to install."""
    if not (state.pending.has_work or host.shares_machine or host.name in results.skipped):
        async with packages_on(run, host) as packages:
            results.missing_fixes[host.name] = await packages.record(state.pending.updates)


@contextlib.asynccontextmanager
async def _ending(
    run: Run, turn: FederationTurn, results: Results, updates: Sequence[HostUpdate]
) -> AsyncIterator[None]:
    """
    End the turn afterwards, unless an update may have broken a host. It then must not reach another member.

    After a failure or Ctrl-C, first uncordon the Nodes whose reboot has not begun.
    """
    was_open = await turn.is_open()
    try:
        yield
    except BaseException:
        for update in updates:
            try:
                await update.call_off_reboot()
            except ApiError as error:
                run.progress.line(f"warning: cannot uncordon the Node: {error}", update.host.name)
        try:
            if not (was_open or results.interrupted):
                await turn.end()
            elif await turn.is_open():
                run.progress.line("the cluster keeps its turn in the federation until this command succeeds")
        except ApiError as error:
            run.progress.line(f"warning: cannot end the cluster's turn in a federation, if it has one: {error}")
        raise
    await turn.end()


def plan_os_update(
    run: Run,
    updates: Sequence[HostUpdate],
    checks: ClusterChecks,
    options: UpdateOptions,
    records: Collection[Record] = (),
) -> PlanBuilder:
    """`records` are those of the replicated volumes."""
    builder, by_name = PlanBuilder(RunKind.OS_UPDATE, run.spec.name), {each.host.name: each for each in updates}
    # A federation plans with one node down at a time.
    planned = batches(run.spec, 0 if options.takes_turn else options.batch_percent)
    for batch in (part for hosts in planned for part in apart([host.name for host in hosts], records)):
        work = {name: actions for name in batch if (actions := list(by_name[name].actions(options)))}
        if not work:
            continue
        if not builder.last:
            back_up = take_snapshot if run.spec.with_role(Role.ETCD) else back_up_store
            builder.add(SNAPSHOT, run_once(partial(back_up, run)))
            # While a Node is still cordoned, the applications that need it cannot be ready.
            if not run.spec.federation and not any(each.state.cordoned for each in updates):
                builder.add(Action("ready", "check the Nodes and the applications"), run_once(checks.wait_until_ready))
        before = builder.last
        for actions in work.values():
            builder.add_chain(actions, after=before)
        if not run.spec.federation:
            what = f"check the Nodes and the applications after {', '.join(work)}"
            builder.add(Action(f"ready/{[*work][-1]}", what), _check_after(checks, updates[0].results))
    return builder


def _check_after(checks: ClusterChecks, results: Results) -> Step:
    async def check() -> None:
        await checks.wait_until_ready(after=", ".join(sorted(results.unchecked)))
        results.unchecked.clear()
        results.interrupted.clear()

    return run_once(check)
