"""The action that prepares a cloud cluster for its CSI driver, or undoes that."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from cluster.machinery.status_errors import ApiError
from provisioner.actions.admin_client import admin_client
from provisioner.cloud_disks.prepare import CloudDisks, DiskStep, check_credentials, values_file
from provisioner.execution.actions import Action, Change
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord

CLOUD_DISKS = "Prepare cloud disks"
API_TIMEOUT = 30.0  # seconds that planning waits for the API


async def disks_action(run: Run, record: ClusterRecord) -> Action | None:
    """Return None if there is nothing to do. Raises ProvisionError if the action is bound to fail."""
    is_prepared = values_file(run.home).exists()
    if record.cloud is None or not (record.cloud_disks or is_prepared):
        return None
    if not is_prepared:
        await asyncio.to_thread(check_credentials, run.home, run.spec.provider, record.cloud)
    verb = "prepare" if record.cloud_disks else "remove"
    pending = [f"{verb} credentials, a StorageClass and Helm values for the CSI driver"]
    if record.quorum_formed:
        with contextlib.suppress(ApiError, OSError):  # earlier actions repair the API
            async with asyncio.timeout(API_TIMEOUT), _cloud_disks(run, record) as disks:
                pending = [step.what for step in await _steps(run, record, disks)]
    effects = tuple(Change(CLOUD_DISKS, description) for description in pending)
    return Action(CLOUD_DISKS, CLOUD_DISKS, effects=effects) if effects else None


async def prepare_disks(run: Run, record: ClusterRecord) -> None:
    async with _cloud_disks(run, record) as disks:
        steps = await _steps(run, record, disks)
        for step in steps:
            run.progress.line(step.what)
            await step.do()
        if steps and record.cloud_disks:
            run.progress.line(f"to install or update the CSI driver, run: {disks.install_command}")


async def are_disks_prepared(home: ClusterHome, record: ClusterRecord) -> bool:
    """The cloud is not asked, because it may list new credentials late."""
    return values_file(home).exists() == record.cloud_disks


@contextlib.asynccontextmanager
async def _cloud_disks(run: Run, record: ClusterRecord) -> AsyncIterator[CloudDisks]:
    assert record.cloud is not None  # noqa: S101 - other clusters get no action
    async with admin_client(run) as client:
        yield CloudDisks(run.home, run.spec.provider, record.cloud, client)


async def _steps(run: Run, record: ClusterRecord, disks: CloudDisks) -> list[DiskStep]:
    return await (disks.steps_to_prepare() if record.cloud_disks else disks.steps_to_remove(run.progress.line))
