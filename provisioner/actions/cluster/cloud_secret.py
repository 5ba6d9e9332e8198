"""The action that gives the cloud controllers their credentials, in a cloud whose machines have no roles."""

import asyncio
import contextlib

from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from cluster.settings import CLOUD_SECRET
from provisioner.actions.admin_client import admin_client
from provisioner.actions.cluster.disks import API_TIMEOUT
from provisioner.execution.actions import Action, Change
from provisioner.machines.cloud.credential_secret import CredentialSecret
from provisioner.machines.cloud.disks import NAMESPACE, DiskCredentials
from provisioner.machines.registry import cloud_of
from provisioner.run import Run
from provisioner.state import ClusterRecord

CLOUD_CREDENTIALS = "Store cloud credentials"
_STORE = f"store the cloud controllers' credentials in Secret {NAMESPACE}/{CLOUD_SECRET}"


async def secret_action(run: Run, record: ClusterRecord) -> Action | None:
    """Return None if there is nothing to do. Raises ProvisionError if the action is bound to fail."""
    if (credentials := _credentials(run, record)) is None:
        return None
    is_needed = not record.quorum_formed
    if record.quorum_formed:
        with contextlib.suppress(ApiError, OSError):  # earlier actions repair the API, and must not need a token
            async with asyncio.timeout(API_TIMEOUT):
                if await has_secret(run, record):
                    return None
                is_needed = True
    if is_needed:
        await asyncio.to_thread(credentials.check)
    return Action(CLOUD_CREDENTIALS, CLOUD_CREDENTIALS, effects=(Change(CLOUD_CREDENTIALS, _STORE),))


async def store_secret(run: Run, record: ClusterRecord) -> None:
    run.progress.line(_STORE)
    async with admin_client(run) as client:
        await _secret(run, record, client).store()


async def has_secret(run: Run, record: ClusterRecord) -> bool:
    async with admin_client(run) as client:
        return await _secret(run, record, client).is_current()


def _secret(run: Run, record: ClusterRecord, client: ApiClient) -> CredentialSecret:
    credentials = _credentials(run, record)
    assert credentials is not None  # noqa: S101 - other clusters get no action
    return CredentialSecret(client, CLOUD_SECRET, credentials)


def _credentials(run: Run, record: ClusterRecord) -> DiskCredentials | None:
    if record.cloud is None or not record.cloud.control_role:
        return None
    return cloud_of(run.spec.provider).controller_credentials(record.cloud)
