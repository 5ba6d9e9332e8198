"""A Service that one member exports is imported by the others, with its endpoints, until the export is deleted."""

import asyncio
import uuid
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest
import pytest_asyncio

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from federation.membership.leave import leave
from federation.multicluster.kinds import EXPORTS, IMPORTS, SERVICE_LABEL
from tests.federations.simulated.stack import Stack, real_member, running_apiserver
from tests.waiting import until, until_equal, until_passes

pytestmark = pytest.mark.asyncio(loop_scope="module")
PORT = {"name": "http", "protocol": "TCP", "port": 80, "targetPort": 8080}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def federation(tmp_path_factory):
    async with running_apiserver(tmp_path_factory.mktemp("imports")) as stack:
        yield stack, await stack.add_real_members("a", "b", scheduler=False)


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


@pytest_asyncio.fixture(loop_scope="module")
async def lab(federation) -> Lab:
    """Both members with a new namespace."""
    stack, clients = federation
    namespace = f"shop-{uuid.uuid4().hex[:8]}"
    return Lab(stack, *[await with_namespace(client, name, namespace) for name, client in clients.items()])


async def test_exported_service_is_imported_by_members_with_the_namespace(lab: Lab) -> None:
    await lab.a.export("web")
    await until_equal(lambda: lab.a.condition("web", "Valid"), ("False", "NoService"))
    assert await lab.b.imported("web") is None
    await lab.a.serve("web", "10.1.0.1", export=False)
    for member in (lab.a, lab.b):
        await until_equal(partial(member.addresses, "web"), ["10.1.0.1"])
        await until_equal(partial(named, member, "web"), ["a"])
        imported = await member.imported("web")
        assert imported is not None
        service = (
            await member.client.list(
                resources.SERVICES, namespace=member.namespace, label_selector="federation.hanse.io/imported=web"
            )
        )["items"]
        assert imported["spec"]["ips"] == service[0]["spec"]["clusterIPs"]
        assert imported["spec"]["ports"] == [{"name": "http", "protocol": "TCP", "port": 80}]
    await until_equal(lambda: lab.a.condition("web", "Ready"), ("True", "Exported"))
    await lab.b.serve("web", "10.2.0.1")
    await until_equal(lambda: lab.a.addresses("web"), ["10.1.0.1", "10.2.0.1"])
    await until_equal(lambda: lab.a.condition("web", "Conflict"), ("False", "NoConflicts"))
    await lab.a.client.delete(EXPORTS, "web", namespace=lab.a.namespace)
    await until_equal(lambda: lab.b.addresses("web"), ["10.2.0.1"])
    await lab.b.client.delete(EXPORTS, "web", namespace=lab.b.namespace)
    for member in (lab.a, lab.b):
        await until_equal(partial(member.imported, "web"), None)
        await until_equal(partial(member.addresses, "web"), [])
        assert await member.client.get(resources.SERVICES, "web", namespace=member.namespace)


async def named(member: Member, service: str) -> list[str]:
    """Return the clusters in the import's status."""
    imported = await member.imported(service)
    return [entry["cluster"] for entry in ((imported or {}).get("status") or {}).get("clusters") or ()]


async def test_conflicts_are_reported_on_both_exports_and_the_older_wins(lab: Lab) -> None:
    await lab.a.serve("db", "10.1.0.2", clusterIP="None")
    await asyncio.sleep(1.1)  # creation timestamps have one-second resolution
    await lab.b.serve("db", "10.2.0.2")
    for member in (lab.a, lab.b):
        await until_equal(partial(member.condition, "db", "Conflict"), ("True", "TypeConflict"))
        imported = await until(partial(member.imported, "db"), "the import")
        assert (imported["spec"]["type"], "ips" in imported["spec"]) == ("Headless", False)
        await until_equal(partial(member.addresses, "db"), ["10.1.0.2"])
    await lab.a.client.delete(EXPORTS, "db", namespace=lab.a.namespace)
    await until_equal(lambda: lab.a.addresses("db"), ["10.2.0.2"])
    imported = await lab.a.imported("db")
    assert imported is not None
    assert imported["spec"]["type"] == "ClusterSetIP"
    assert imported["spec"]["ips"]


async def test_endpoints_are_updated_and_removed_when_a_cluster_leaves(lab: Lab) -> None:
    await lab.a.serve("api", "10.1.0.3")
    await lab.b.serve("api", "10.2.0.3")
    await until_equal(lambda: lab.a.addresses("api"), ["10.1.0.3", "10.2.0.3"])
    change = {"endpoints": [{"addresses": ["10.2.0.4"], "conditions": {"ready": True}}]}
    await lab.b.client.patch(resources.ENDPOINT_SLICES, "api-1", change, namespace=lab.b.namespace)
    await until_equal(lambda: lab.a.addresses("api"), ["10.1.0.3", "10.2.0.4"])
    slices = await lab.a.client.list(
        resources.ENDPOINT_SLICES, namespace=lab.a.namespace, label_selector=f"{SERVICE_LABEL}=api"
    )
    for each in slices["items"]:  # deleted slices are recreated
        await lab.a.client.delete(resources.ENDPOINT_SLICES, each["metadata"]["name"], namespace=lab.a.namespace)
    await until_equal(lambda: lab.a.addresses("api"), ["10.1.0.3", "10.2.0.4"])
    left = await until(partial(lab.b.imported, "api"), "the import")
    # The member's garbage collector deletes it with its owner.
    assert [owner["name"] for owner in left["metadata"]["ownerReferences"]] == ["federation-system"]
    await leave(lab.stack.api, "b")
    await until_equal(lambda: lab.a.addresses("api"), ["10.1.0.3"])
    await lab.b.client.delete(EXPORTS, "api", namespace=lab.b.namespace)
    await lab.stack.join({"b": lab.b.client})  # it imports the earlier exports
    await until_equal(lambda: lab.b.addresses("api"), ["10.1.0.3"])


async def test_member_without_the_namespace_imports_nothing(lab: Lab) -> None:
    alone = await with_namespace(lab.b.client, "b", "only-b")
    await alone.serve("cart", "10.2.0.10")
    await until_equal(partial(alone.condition, "cart", "Ready"), ("True", "Exported"))
    await until_equal(partial(alone.addresses, "cart"), ["10.2.0.10"])
    assert await Member(lab.a.client, "a", "only-b").imported("cart") is None
    late = await with_namespace(lab.a.client, "a", "only-b")
    await until_equal(partial(late.addresses, "cart"), ["10.2.0.10"])


async def test_endpoints_of_a_lost_member_are_removed(lab: Lab) -> None:
    await lab.b.serve("cart", "10.2.0.9")
    async with real_member(controllers="", scheduler=False) as client:
        await lab.stack.join({"lost": client})
        await (await with_namespace(client, "lost", lab.b.namespace)).serve("cart", "10.1.0.9")
        await until_equal(lambda: lab.b.addresses("cart"), ["10.1.0.9", "10.2.0.9"])
    await until_equal(lambda: lab.b.addresses("cart"), ["10.2.0.9"])
    await leave(lab.stack.api, "lost", force=True)


async def test_endpoints_are_withdrawn_while_pod_networks_overlap(lab: Lab) -> None:
    await lab.a.serve("web", "10.244.0.5")
    await until_equal(lambda: lab.b.addresses("web"), ["10.244.0.5"])
    for member in (lab.a, lab.b):
        await member.client.create(resources.NODES, {"metadata": {"name": "n"}, "spec": {"podCIDR": "10.244.0.0/24"}})
    await until_equal(lambda: lab.b.addresses("web"), [])
    await until_equal(lambda: lab.a.condition("web", "EndpointsReachable"), ("False", "OverlappingPodNetworks"))
    assert await lab.a.addresses("web") == ["10.244.0.5"]
    await lab.b.client.delete(resources.NODES, "n")
    await until_equal(lambda: lab.b.addresses("web"), ["10.244.0.5"])
    await until_equal(lambda: lab.a.condition("web", "EndpointsReachable"), ("", ""))
