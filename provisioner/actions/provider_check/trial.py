"""`provision verify --provider`: create a temporary cluster, check it, destroy it, and look for leftovers."""

import asyncio
import platform
import sys
from collections.abc import Awaitable, Callable

from cluster.api import resources
from cluster.clock import utc_now
from cluster.machinery.status_errors import ApiError
from cluster.version import VERSION
from cluster.waiting import Wait
from cluster.wording import pluralize
from provisioner.actions.admin_client import admin_client
from provisioner.actions.cluster.apply import RunFactory
from provisioner.actions.cluster.cloud import expected_cost
from provisioner.actions.cluster.destroy import destroy_cluster
from provisioner.actions.cluster.verify import verify_cluster
from provisioner.actions.describe import DescribedCluster, describe_record
from provisioner.actions.provider_check import checks
from provisioner.actions.provider_check.checks import CheckFailed, CheckSkipped
from provisioner.actions.provider_check.features import feature_results
from provisioner.actions.provider_check.report import Results, Status
from provisioner.actions.reconcile import reconciling
from provisioner.errors import ProvisionError
from provisioner.machines.base import MachineState
from provisioner.machines.cloud.machines import CloudMachines
from provisioner.machines.registry import descriptor_of
from provisioner.phases.connect import disconnect
from provisioner.run import Run
from provisioner.state import ClusterHome

LISTING_TIMEOUT = 120.0  # seconds for which a provider may still list what it has deleted
_LISTING_INTERVAL = 5.0  # seconds


class Trial:
    """One temporary cluster. The caller holds its lock from `create_and_check` until the end of `clean_up`."""

    def __init__(self, home: ClusterHome, cluster: DescribedCluster, new_run: RunFactory, results: Results) -> None:
        self._home, self._requested, self._new_run, self._results = home, cluster, new_run, results
        self._descriptor = descriptor_of(cluster.record.provider)

    async def estimate_cost(self) -> str:
        """Run the checks of a dry run, and return the monthly cost, or "" if there is none. Changes nothing."""
        async with reconciling(self._home, self._requested, self._new_run, dry=True) as work:
            return expected_cost(work.run)

    def facts(self) -> dict[str, str]:
        """Describe what is verified, and from where."""
        cloud = self._requested.record.cloud
        return {
            "hanse": VERSION,
            "python": f"{platform.python_version()} on {sys.platform}",
            "started": utc_now().isoformat(timespec="seconds"),
            "provider": str(self._descriptor.provider),
            "cluster": self._home.name,
            **({"region": cloud.region, "instance_type": cloud.instance_type, "image": cloud.image} if cloud else {}),
        }

    async def create_and_check(self) -> None:
        if not await self._check("creation", self._create):
            return
        cluster = self._current()
        run, cloud = self._new_run(cluster), cluster.record.cloud
        for result in feature_results(self._descriptor, cloud) if cloud else ():
            self._results.add(*result)
        await self._check("second run", self._plan_again)
        try:
            async with admin_client(run) as client:
                await self._check("smoke test", lambda: _smoke_test(run))
                await self._check("firewall", lambda: checks.firewall(run))
                await self._check("LoadBalancer Service", lambda: checks.service_load_balancer(run, client, cloud))
                await self._check("API failover", lambda: checks.api_failover(run))
                await self._check("reboot", lambda: checks.master_reboot(run, client))
                await self._check("deleted machine", lambda: checks.deleted_machine(run, client))
        finally:
            await disconnect(run)

    async def clean_up(self) -> None:
        """Destroy whatever was created. If that fails, the state is kept for `provision destroy`."""
        if self._home.read_record() is None:  # a cluster is recorded before anything is created
            self._home.remove()
            return
        run = self._new_run(self._current())
        is_destroyed = await self._check("destruction", lambda: _destroy(run))
        await self._check("leftovers", lambda: _require_no_leftovers(run, wait=is_destroyed))

    async def _check(self, name: str, check: Callable[[], Awaitable[str]]) -> bool:
        """Record the result of a check, and return whether it passed."""
        try:
            status, detail = Status.PASSED, await check()
        except* CheckSkipped as reason:
            status, detail = Status.SKIPPED, _message(reason)
        except* (CheckFailed, ProvisionError, ApiError, TimeoutError) as failure:
            status, detail = Status.FAILED, _message(failure)
        self._results.add(name, status, detail)
        return status is Status.PASSED

    def _current(self) -> DescribedCluster:
        record = self._home.read_record() or self._requested.record
        return DescribedCluster(describe_record(self._home, record), record)

    async def _create(self) -> str:
        async with reconciling(self._home, self._requested, self._new_run) as work:
            await work.execute()
        return f"{pluralize(len(self._requested.spec.hosts), 'machine')} booted and joined the cluster"

    async def _plan_again(self) -> str:
        async with reconciling(self._home, self._current(), self._new_run, dry=True) as work:
            if changes := work.plan.effects:
                raise CheckFailed(f"it would make changes: {'; '.join(map(str, changes))}")
        return "the provider reports every resource as it was requested"


async def _smoke_test(run: Run) -> str:
    async with admin_client(run) as client:
        for master in run.spec.masters:  # with one worker, the Pods would otherwise share a node
            await client.patch(resources.NODES, master.name, {"spec": {"taints": None}})
    done = await verify_cluster(run, lambda _: None)
    if failed := [f"{check.name}: {check.said}" for check in done if not check.ok]:
        raise CheckFailed("; ".join(failed))
    return ", ".join(check.name for check in done)


async def _destroy(run: Run) -> str:
    await destroy_cluster(run, purge=True)
    return "the cluster and its local state were deleted"


async def _require_no_leftovers(run: Run, *, wait: bool) -> str:
    listing = Wait(LISTING_TIMEOUT if wait else 0, _LISTING_INTERVAL)
    if names := await listing.last_obstacle(lambda: asyncio.to_thread(_remaining, run)):
        raise CheckFailed(f"these resources still exist: {', '.join(names)}")
    return "the provider lists nothing that belongs to the cluster"


def _remaining(run: Run) -> list[str]:
    if isinstance(run.provider, CloudMachines):
        return run.provider.remaining()
    return [name for name, state in run.provider.observe(run.spec.hosts).items() if state is not MachineState.ABSENT]


def _message(error: BaseException) -> str:
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(dict.fromkeys(map(_message, error.exceptions)))
    return str(error) or type(error).__name__
