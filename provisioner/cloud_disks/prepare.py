"""Prepare a cluster for its cloud's CSI driver, and undo that: a Secret, a StorageClass and a Helm values file."""

import asyncio
import shlex
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import yaml

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.process.atomic_file import write_atomically
from inventory.model import Provider
from inventory.sources.cloud import CloudSettings
from provisioner.errors import InventoryError
from provisioner.journal import Journal
from provisioner.machines.base import Report
from provisioner.machines.cloud.credential_secret import CredentialSecret
from provisioner.machines.cloud.disks import MANAGED, NAMESPACE, SECRET, DiskCredentials
from provisioner.machines.registry import cloud_of
from provisioner.state import ClusterHome

STORAGE_CLASSES, VOLUMES = resources.named("storageclasses.storage.k8s.io"), resources.named("persistentvolumes")


@dataclass(frozen=True, slots=True)
class DiskStep:
    what: str
    do: Callable[[], Awaitable[object]]


def values_file(home: ClusterHome) -> Path:
    """Return the path of the Helm values. It is written first and deleted last, so it marks a prepared cluster."""
    return home.path / "csi-values.yaml"


def check_credentials(home: ClusterHome, provider: Provider, settings: CloudSettings) -> None:
    """Raise ProvisionError if the driver's credentials cannot be provided. Changes nothing."""
    _credentials(home, provider, settings).check()


async def revoke_credentials(home: ClusterHome, provider: Provider, settings: CloudSettings, report: Report) -> None:
    """Delete what was created in the cloud to give the driver access, if anything. Raises CloudError."""
    if not cloud_of(provider).csi_driver:
        return
    credentials = _credentials(home, provider, settings)
    if created := credentials.created():
        report(f"remove {created}")
        await asyncio.to_thread(credentials.delete)


def _credentials(home: ClusterHome, provider: Provider, settings: CloudSettings) -> DiskCredentials:
    return cloud_of(provider).disk_credentials(settings, Journal(home.journal, lambda: home.checkpoint()))


class CloudDisks:
    """Compares the cluster with what the driver needs. The returned steps make the changes."""

    def __init__(self, home: ClusterHome, provider: Provider, settings: CloudSettings, client: ApiClient) -> None:
        self._home, self._provider, self._settings, self._client = home, provider, settings, client
        self._driver, self._values = cloud_of(provider).disk_driver(settings), values_file(home)
        self._credentials = _credentials(home, provider, settings)

    @property
    def install_command(self) -> str:
        driver = self._driver
        place = ["--kubeconfig", str(self._home.kubeconfig), "--namespace", NAMESPACE, "--values", str(self._values)]
        return shlex.join(
            ["helm", "upgrade", "--install", driver.chart, driver.chart, "--repo", driver.repository, *place]
        )

    async def steps_to_prepare(self) -> list[DiskStep]:
        """Raises ProvisionError if a StorageClass for another driver has the name."""
        driver, steps = self._driver, []
        values = yaml.safe_dump(dict(driver.values)).encode()
        if not self._values.exists() or self._values.read_bytes() != values:
            write = partial(asyncio.to_thread, write_atomically, self._values, values)
            steps.append(DiskStep(f"write the Helm values for {driver.chart}", write))
        secret = CredentialSecret(self._client, SECRET, self._credentials, MANAGED)
        if not await secret.is_current():
            steps.append(DiskStep(f"store the driver's credentials in Secret {NAMESPACE}/{SECRET}", secret.store))
        existing = await get_or_none(self._client, STORAGE_CLASSES, driver.storage_class)
        if existing is None:
            create = partial(self._client.create, STORAGE_CLASSES, driver.storage_class_object())
            steps.append(DiskStep(f"create StorageClass {driver.storage_class}", create))
        elif existing["provisioner"] != driver.name:
            raise InventoryError(
                f"cannot create StorageClass {driver.storage_class}",
                why=f"it exists with the provisioner {existing['provisioner']} instead of {driver.name}",
                next_step="Delete that StorageClass, or use --no-cloud-disks.",
            )
        return steps

    async def steps_to_remove(self, report: Report) -> list[DiskStep]:
        """Raises InventoryError if volumes still need the driver."""
        driver, steps = self._driver, []
        volumes = (await self._client.list(VOLUMES))["items"]
        if used := [
            volume["metadata"]["name"]
            for volume in volumes
            if (volume["spec"].get("csi") or {}).get("driver") == driver.name
        ]:
            raise InventoryError(
                "cannot remove the CSI driver's credentials",
                why=f"these PersistentVolumes need them: {', '.join(used)}",
                next_step="Delete these volumes and their claims first, or keep --cloud-disks.",
            )
        for resource, name, namespace in (
            (STORAGE_CLASSES, driver.storage_class, ""),
            (resources.SECRETS, SECRET, NAMESPACE),
        ):
            obj = await get_or_none(self._client, resource, name, namespace)
            if obj and MANAGED.items() <= (obj["metadata"].get("labels") or {}).items():
                delete = partial(self._client.delete, resource, name, namespace=namespace)
                steps.append(DiskStep(f"delete {resource.kind} {name}", delete))
        if self._credentials.created():
            revoke = partial(revoke_credentials, self._home, self._provider, self._settings, report)
            steps.append(DiskStep("revoke the driver's access", revoke))
        return [*steps, DiskStep("delete the Helm values", partial(asyncio.to_thread, self._values.unlink))]
