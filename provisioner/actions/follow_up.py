"""The parts of `provision cluster` that need a running cluster: host keys, cloud disks and node pools."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable

from cluster.machinery.status_errors import ApiError
from provisioner.actions.action_log import admin_client
from provisioner.actions.describe import DescribedCluster
from provisioner.actions.pools.apply import PoolUpdater
from provisioner.actions.pools.plan import pending_pool_changes
from provisioner.cloud_disks.prepare import CloudDisks, DiskStep, check_credentials, values_file
from provisioner.first_boot_keys import replace_first_boot_keys, with_first_boot_key
from provisioner.phases.connect import connect_hosts, disconnect, locked_hosts
from provisioner.plan import Change
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord

HOST_KEYS, CLOUD_DISKS = "Replace SSH host keys", "Prepare cloud disks"
API_TIMEOUT = 30.0  # seconds that a dry run waits for the API

RunFactory = Callable[[DescribedCluster], Run]


async def prepare_follow_up(home: ClusterHome, cluster: DescribedCluster, new_run: RunFactory) -> DescribedCluster:
    """Check what `follow_up` needs before anything is created, and drop pool members that would block the run."""
    record = cluster.record
    if record.cloud and record.cloud_disks and not values_file(home).exists():
        await asyncio.to_thread(check_credentials, home, cluster.spec.provider, record.cloud)
    pools = PoolUpdater(home, record, new_run)
    await pools.discard_abandoned()
    return pools.cluster if pools.removed else cluster


async def planned_follow_up(run: Run, record: ClusterRecord) -> tuple[Change, ...]:
    """Return the changes that `follow_up` would make. Changes nothing."""
    disks = ["prepare credentials, a StorageClass and Helm values for the CSI driver"] if record.cloud_disks else []
    if record.quorum_formed:
        with contextlib.suppress(ApiError, TimeoutError):  # the other phases report that the API is down
            async with asyncio.timeout(API_TIMEOUT), _disk_steps(run, record) as (steps, _):
                disks = [step.what for step in steps]
    changes = (Change(CLOUD_DISKS, description) for description in disks)
    return (*_key_changes(run), *changes, *pending_pool_changes(run.home.name, record))


async def follow_up(home: ClusterHome, new_run: RunFactory) -> tuple[DescribedCluster, tuple[Change, ...]]:
    """Make the changes and return them with the resulting cluster. The caller holds the cluster lock."""
    record = home.read_record()
    assert record is not None  # noqa: S101 - the cluster was just reconciled
    pools = PoolUpdater(home, record, new_run)
    changes: tuple[Change, ...] = ()
    if record.cloud:
        run = new_run(pools.cluster)
        changes = (*await _replace_keys(run), *await _prepare_disks(run, record))
    changes += await pools.converge_all()
    return pools.cluster, changes


def _key_changes(run: Run) -> tuple[Change, ...]:
    hosts = with_first_boot_key(run.home, run.spec, run.spec.hosts)
    return tuple(Change(HOST_KEYS, "replace the SSH host key from the user data", host.name) for host in hosts)


async def _replace_keys(run: Run) -> tuple[Change, ...]:
    changes = _key_changes(run)
    if hosts := with_first_boot_key(run.home, run.spec, run.spec.hosts):
        try:
            with run.progress.phase(HOST_KEYS):
                await connect_hosts(run, hosts, booting=False)
                async with locked_hosts(run, hosts):
                    await replace_first_boot_keys(run, hosts)
        finally:
            await disconnect(run)
    return changes


async def _prepare_disks(run: Run, record: ClusterRecord) -> tuple[Change, ...]:
    async with _disk_steps(run, record) as (steps, install_command):
        if steps:
            with run.progress.phase(CLOUD_DISKS):
                for step in steps:
                    run.progress.line(step.what)
                    await step.do()
                if install_command:
                    run.progress.line(f"to install or update the CSI driver, run: {install_command}")
    return tuple(Change(CLOUD_DISKS, step.what) for step in steps)


@contextlib.asynccontextmanager
async def _disk_steps(run: Run, record: ClusterRecord) -> AsyncIterator[tuple[list[DiskStep], str]]:
    """Yield the pending steps, and the Helm command if the driver is wanted."""
    if record.cloud is None or not (record.cloud_disks or values_file(run.home).exists()):
        yield [], ""
        return
    async with admin_client(run) as client:
        disks = CloudDisks(run.home, run.spec.provider, record.cloud, client)
        if record.cloud_disks:
            yield await disks.steps_to_prepare(), disks.install_command
        else:
            yield await disks.steps_to_remove(run.progress.line), ""
