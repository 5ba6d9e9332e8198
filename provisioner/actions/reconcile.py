"""
`provision cluster` and `provision federation init`: one plan, to which each feature adds its actions. Start here.

Planning observes and checks, but changes nothing. A dry run prints the plan, and any other run executes it.
"""

import contextlib
import dataclasses
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from inventory.model import HostSpec
from provisioner.actions import user_kubeconfigs
from provisioner.actions.cluster.apply import Convergence, RunFactory, converging, plan_hosts
from provisioner.actions.cluster.cloud import planned_network
from provisioner.actions.cluster.cloud_secret import has_secret, secret_action, store_secret
from provisioner.actions.cluster.disks import are_disks_prepared, disks_action, prepare_disks
from provisioner.actions.cluster.observe import has_result
from provisioner.actions.cluster.traffic import require_traffic, traffic_action
from provisioner.actions.describe import DescribedCluster, describe_record
from provisioner.actions.open_runs import open_runs
from provisioner.actions.pools.apply import PoolUpdater
from provisioner.actions.publish_servers import publish_servers
from provisioner.actions.renumber import following_host_keys
from provisioner.bundle.build import expected_digest
from provisioner.bundle.model import UNBUILT
from provisioner.execution.actions import Action, ActionPlan, Change, hash_inputs
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_and_check, run_once
from provisioner.first_boot_keys import replace_first_boot_keys, with_first_boot_key
from provisioner.operation_record import RunKind, end_reconciled_operations
from provisioner.phases.connect import disconnect
from provisioner.phases.settings.images import wanted_archives
from provisioner.pools.record import without_hosts
from provisioner.run import Run
from provisioner.state import ClusterHome

HOST_KEYS = "Replace SSH host keys"


@dataclasses.dataclass(frozen=True, slots=True)
class Reconciliation:
    plan: ActionPlan
    run: Run
    execute: Callable[[], Awaitable[None]]
    """Executes the plan. The caller holds the cluster lock."""


@contextlib.asynccontextmanager
async def reconciling(
    home: ClusterHome,
    cluster: DescribedCluster,
    new_run: RunFactory,
    *,
    dry: bool = False,
    exact: bool = False,
    merge: bool = False,
) -> AsyncIterator[Reconciliation]:
    """
    Yield the plan. Raises ProvisionError if a check fails.

    Args:
        dry: Whether this is a dry run.
        exact: Whether the plan must be complete enough for its digest to be printed or compared.
        merge: Whether to update the user's kubeconfig.
    """
    pools = PoolUpdater(home, new_run)
    abandoned = await pools.find_abandoned(cluster.record)  # they may be unreachable, so the phases must not see them
    if abandoned:
        record = without_hosts(cluster.record, [member.name for member in abandoned], shrink=False)
        cluster = DescribedCluster(describe_record(home, record), record)
    run, record = new_run(cluster), cluster.record
    network, disks = await planned_network(run, record), await disks_action(run, record)
    secret = await secret_action(run, record)
    resumes = record.quorum_formed and RunKind.CONVERGENCE in open_runs(home)

    async def finish() -> None:
        await work.record_result()
        end_reconciled_operations(home)
        if merge:
            user_kubeconfigs.merge_login(home)
        if work.moves or resumes:  # a resumed run no longer knows the moves
            user_kubeconfigs.refresh_login(home)
        if work.has_changes and work.previous and run.spec.federation:  # a host may have a new address
            await publish_servers(work.run)

    async def execute() -> None:
        await work.execute()
        if not len(work.builder.plan):
            await finish()

    try:
        async with (
            following_host_keys(run, dry=dry),
            converging(run, record, new_run, network=network, dry=dry, compare_files=exact) as work,
        ):
            if work.has_changes or exact:
                await work.check()
            builder = work.builder
            await pools.plan_discarding(builder, abandoned)
            await plan_hosts(work)
            result = Action("kubeconfig", "store the release and the kubeconfig")
            builder.add(result, run_and_check(finish, lambda: has_result(home, work.bundle.digest)))
            work.add_hook("after_provision")
            _plan_host_keys(work)
            if secret:
                step = Step(
                    lambda: store_secret(work.run, work.record),
                    lambda: has_secret(work.run, work.record),
                )
                builder.add(secret, step, phase=secret.id)
            if disks:
                step = run_and_check(
                    lambda: prepare_disks(work.run, work.record), lambda: are_disks_prepared(home, record)
                )
                builder.add(disks, step, phase=disks.id)
            if traffic := traffic_action(run):
                builder.add(traffic, run_once(lambda: require_traffic(work.run)), phase=traffic.id)
            if pool_steps := await pools.remaining_steps(record):
                builder.add(Action("unlock", "unlock the hosts"), run_once(work.let_go))
            for action, step in pool_steps:  # a new cluster's members are listed with its other machines
                builder.add(action if record.quorum_formed else dataclasses.replace(action, effects=()), step)
            if builder.plan.actions == (result,):  # there is nothing to do, so `execute` stores it without a plan
                work.builder = PlanBuilder(builder.plan.verb, run.spec.name)
            work.builder.inputs = _inputs_hash(work) if exact else ""
            yield Reconciliation(work.builder.plan, run, execute)
    finally:
        await disconnect(run)


def _plan_host_keys(work: Convergence) -> None:
    def pending() -> list[HostSpec]:
        return with_first_boot_key(work.run.home, work.run.spec, work.run.spec.hosts)

    async def are_replaced() -> bool:
        return not pending()

    what = "replace the SSH host key from the user data"
    if effects := tuple(Change(HOST_KEYS, what, host.name) for host in pending()):
        step = Step(lambda: replace_first_boot_keys(work.run, pending()), are_replaced)
        work.builder.add(Action(HOST_KEYS, HOST_KEYS, effects=effects), step, phase=HOST_KEYS)


def _inputs_hash(work: Convergence) -> str:
    """Return a hash of the inventory, the operator's files, the release, and the files that the hosts have."""
    run, record = work.run, dataclasses.replace(work.record, inventory_name="")
    if run.home.read_record() is None:  # each run chooses its own
        cloud = record.cloud and dataclasses.replace(record.cloud, cluster_id="")
        record = dataclasses.replace(record, subnet="", cloud=cloud)
    playbooks = {hook: [Path(path).read_bytes() for path in paths] for hook, paths in run.spec.hooks.items()}
    return hash_inputs(
        dataclasses.asdict(record),
        dict(run.operator_files or {}),
        dict(run.zone_keys or {}),
        playbooks,
        [archive.digest for archive in wanted_archives(run.spec)] if run.operator_files is not None else [],
        expected_digest(run.home.cache, run.builds) if work.bundle is UNBUILT else work.bundle.digest,
        {name: (facts.files_hash, work.observed.wanted_inputs[name]) for name, facts in run.facts.items()},
    )
