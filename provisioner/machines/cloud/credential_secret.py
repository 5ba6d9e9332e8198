"""A Secret with credentials for the cloud's API."""

import asyncio
import base64
from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.status_errors import NotFound
from provisioner.machines.cloud.disks import NAMESPACE, DiskCredentials


@dataclass(frozen=True, slots=True)
class CredentialSecret:
    client: ApiClient
    name: str
    credentials: DiskCredentials
    labels: Mapping[str, str] = field(default_factory=dict)

    async def is_current(self) -> bool:
        if (secret := await get_or_none(self.client, resources.SECRETS, self.name, NAMESPACE)) is None:
            return False
        data = {key: base64.b64decode(value) for key, value in (secret.get("data") or {}).items()}
        return await asyncio.to_thread(self.credentials.is_current, data)

    async def store(self) -> None:
        issued = await asyncio.to_thread(self.credentials.issue)
        data = {key: base64.b64encode(value.encode()).decode() for key, value in issued.items()}
        try:
            await self.client.patch(resources.SECRETS, self.name, {"data": data}, namespace=NAMESPACE)
        except NotFound:
            metadata = {"name": self.name, "namespace": NAMESPACE, "labels": dict(self.labels)}
            await self.client.create(
                resources.SECRETS, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}
            )
