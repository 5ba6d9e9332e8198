"""Prepare a cluster for its cloud's CSI driver, and undo that: a Secret, a StorageClass and a Helm values file."""

import asyncio
import base64
import os
import shlex
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import yaml

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.process.atomic_file import write_atomically
from inventory.model import Provider
from inventory.sources.cloud import CloudSettings
from provisioner.cloud_disks.aws_user import DriverUser, has_driver_user
from provisioner.cloud_disks.driver import ACCESS_KEY, KEY_ID, MANAGED, NAMESPACE, SECRET, TOKEN, disk_driver
from provisioner.errors import InventoryError
from provisioner.journal import Journal
from provisioner.machines.base import Report
from provisioner.machines.hetzner.session import TOKEN as OPERATOR_TOKEN
from provisioner.state import ClusterHome

DRIVER_TOKEN = "HCLOUD_CSI_TOKEN"  # noqa: S105 - the name of a variable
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
    if provider is Provider.AWS:
        DriverUser(settings, Journal(home.journal)).key_ids()
    else:
        _hetzner_token()


def _hetzner_token() -> str:
    if token := os.environ.get(DRIVER_TOKEN, "").strip():
        return token
    raise InventoryError(
        "--cloud-disks needs a Hetzner API token for the CSI driver",
        why=f"{DRIVER_TOKEN} is not set. Hetzner's API cannot create tokens, and Hanse does not copy "
        f"{OPERATOR_TOKEN} into a cluster",
        next_step=f"Create another read and write token in the project's console, and set {DRIVER_TOKEN} to it.",
    )


async def delete_driver_user(home: ClusterHome, settings: CloudSettings, report: Report) -> None:
    """Delete the IAM user, if one was created. Raises CloudError."""
    if has_driver_user(journal := Journal(home.journal)):
        user = DriverUser(settings, journal)
        report(f"remove the IAM user {user.name}")
        await asyncio.to_thread(user.delete)


class CloudDisks:
    """Compares the cluster with what the driver needs. The returned steps make the changes."""

    def __init__(self, home: ClusterHome, provider: Provider, settings: CloudSettings, client: ApiClient) -> None:
        self._home, self._provider, self._settings, self._client = home, provider, settings, client
        self._driver, self._values = disk_driver(provider, settings), values_file(home)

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
        secret = await self._get(resources.SECRETS, SECRET, NAMESPACE)
        if not await self._is_current(secret):
            store = partial(self._store_credentials, secret)
            steps.append(DiskStep(f"store the driver's credentials in Secret {NAMESPACE}/{SECRET}", store))
        existing = await self._get(STORAGE_CLASSES, driver.storage_class)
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
            obj = await self._get(resource, name, namespace)
            if obj and MANAGED.items() <= (obj["metadata"].get("labels") or {}).items():
                delete = partial(self._client.delete, resource, name, namespace=namespace)
                steps.append(DiskStep(f"delete {resource.kind} {name}", delete))
        if has_driver_user(Journal(self._home.journal)):
            steps.append(
                DiskStep("revoke the driver's access", partial(delete_driver_user, self._home, self._settings, report))
            )
        return [*steps, DiskStep("delete the Helm values", partial(asyncio.to_thread, self._values.unlink))]

    async def _is_current(self, secret: Object | None) -> bool:
        data = {key: base64.b64decode(value) for key, value in ((secret or {}).get("data") or {}).items()}
        if self._provider is Provider.HETZNER:
            token = os.environ.get(DRIVER_TOKEN, "").strip().encode()
            return TOKEN in data and token in (b"", data[TOKEN])
        known = await asyncio.to_thread(self._user().key_ids)
        return ACCESS_KEY in data and data.get(KEY_ID) in [key.encode() for key in known]

    async def _store_credentials(self, existing: Object | None) -> None:
        if self._provider is Provider.HETZNER:
            credentials: Mapping[str, str] = {TOKEN: _hetzner_token()}
        else:
            credentials = dict(zip((KEY_ID, ACCESS_KEY), await asyncio.to_thread(self._user().new_key), strict=True))
        data = {key: base64.b64encode(value.encode()).decode() for key, value in credentials.items()}
        if existing:
            await self._client.patch(resources.SECRETS, SECRET, {"data": data}, namespace=NAMESPACE)
        else:
            metadata = {"name": SECRET, "namespace": NAMESPACE, "labels": MANAGED}
            await self._client.create(
                resources.SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}
            )

    def _user(self) -> DriverUser:
        return DriverUser(self._settings, Journal(self._home.journal))

    async def _get(self, resource: Resource, name: str, namespace: str = "") -> Object | None:
        try:
            return await self._client.get(resource, name, namespace=namespace)
        except NotFound:
            return None
