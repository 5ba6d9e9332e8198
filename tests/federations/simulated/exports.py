"""Exports Services in one namespace of real members, and reads their imports."""

from dataclasses import dataclass
from typing import Any

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from federation.multicluster.kinds import EXPORTS, IMPORTS, SERVICE_LABEL
from tests.federations.simulated.stack import Stack
from tests.waiting import until_passes

PORT = {"name": "http", "protocol": "TCP", "port": 80, "targetPort": 8080}


@dataclass(frozen=True)
class Member:
    client: ApiClient
    cluster: str
    namespace: str

    async def create(self, resource: Resource, name: str, **fields: Any) -> Object:
        metadata = {"name": name, "namespace": self.namespace, **fields.pop("metadata", {})}
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}
        return await self.client.create(resource, body)

    async def serve(self, name: str, address: str, *, export: bool = True, **spec: Any) -> None:
        await self.create(resources.SERVICES, name, spec={"ports": [PORT], **spec})
        labels = {"kubernetes.io/service-name": name}
        endpoint = {"addresses": [address], "conditions": {"ready": True}, "hostname": f"{name}-0"}
        ports = [{"name": "http", "protocol": "TCP", "port": 8080}]
        await self.create(
            resources.ENDPOINT_SLICES,
            f"{name}-1",
            metadata={"labels": labels},
            addressType="IPv4",
            ports=ports,
            endpoints=[endpoint],
        )
        if export:
            await self.export(name)

    async def export(self, name: str) -> None:
        await self.create(EXPORTS, name)

    async def imported(self, name: str) -> Object | None:
        try:
            return await self.client.get(IMPORTS, name, namespace=self.namespace)
        except NotFound:
            return None

    async def addresses(self, name: str) -> list[str]:
        page = await self.client.list(
            resources.ENDPOINT_SLICES, namespace=self.namespace, label_selector=f"{SERVICE_LABEL}={name}"
        )
        endpoints = [endpoint for each in page["items"] for endpoint in each.get("endpoints") or ()]
        return sorted(address for endpoint in endpoints for address in endpoint["addresses"])

    async def condition(self, name: str, kind: str) -> tuple[str, str]:
        export = await self.client.get(EXPORTS, name, namespace=self.namespace)
        conditions = (export.get("status") or {}).get("conditions") or ()
        return next(((entry["status"], entry["reason"]) for entry in conditions if entry["type"] == kind), ("", ""))


@dataclass(frozen=True)
class Lab:
    stack: Stack
    a: Member
    b: Member


async def with_namespace(client: ApiClient, cluster: str, namespace: str) -> Member:
    await client.create(resources.NAMESPACES, {"metadata": {"name": namespace}})
    await until_passes(lambda: client.list(EXPORTS), "ServiceExports to be served")
    return Member(client, cluster, namespace)
