"""Gateway addresses and statuses on a real control plane with the upstream CRDs."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.gateway_api import kinds
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.ingress.gateway.source import GatewaySource, Node, SharedState
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.testing import control_plane
from tests.gateway_api import definitions, undescribed

POOL: Object = {
    "metadata": {"name": "pool", "namespace": "kube-system", "labels": {"hanse.io/address-pool": ""}},
    "data": {"addresses": "192.0.2.200-192.0.2.209"},
}


@pytest.fixture
async def client() -> AsyncIterator[ApiClient]:
    with control_plane() as plane:
        async with ApiClient.from_kubeconfig(str(plane.kubeconfig), user_agent="test") as connected:
            yield connected


async def watch_until(client: ApiClient, resource: Resource, name: str, is_true: Callable[[Any], bool]) -> Any:
    """The object, once it is as it should be."""
    async with asyncio.timeout(60):
        version = ""
        while True:
            async for event in client.watch(
                resource, namespace="default", resource_version=version, timeout_seconds=60
            ):
                version = event.object["metadata"]["resourceVersion"]
                if event.object["metadata"].get("name") == name and is_true(event.object):
                    return event.object


async def test_gateway_gets_address_and_reports_status(client: ApiClient) -> None:
    services, slices = Informer(client, resources.SERVICES), Informer(client, resources.ENDPOINT_SLICES)
    changed = asyncio.Event()
    around = SharedState(services, slices, lambda key: None, changed=changed.set)
    source = GatewaySource(client, Node("node-1", ("192.0.2.1",)), around)
    async with asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(coroutine) for coroutine in (services.run(), slices.run(), source.run())]
        kind = resources.named("customresourcedefinitions.apiextensions.k8s.io")
        needed = {kind.qualified for kind in (kinds.GATEWAY_CLASSES, kinds.GATEWAYS, kinds.HTTP_ROUTES)}
        for definition in definitions():
            if definition["metadata"]["name"] in needed:
                await client.create(kind, undescribed(definition))
        await client.create(resources.CONFIG_MAPS, POOL)
        await client.create(
            resources.SERVICES,
            {"metadata": {"name": "page", "namespace": "default"}, "spec": {"ports": [{"port": 8080}]}},
        )
        listener = {"name": "http", "port": 80, "protocol": "HTTP"}
        await _created(client, kinds.GATEWAYS, "web", {"gatewayClassName": "hanse", "listeners": [listener]})
        rule = {"backendRefs": [{"name": "page", "port": 8080}]}
        await _created(client, kinds.HTTP_ROUTES, "page", {"parentRefs": [{"name": "web"}], "rules": [rule]})

        gateway = await watch_until(client, kinds.GATEWAYS, "web", _is_programmed)
        assert gateway["status"]["addresses"] == [{"type": "IPAddress", "value": "192.0.2.200"}]
        (status,) = gateway["status"]["listeners"]
        assert status["attachedRoutes"] == 1
        await source.offer(ready=True)
        (endpoints,) = (
            endpoint_slice
            for endpoint_slice in (await client.list(resources.ENDPOINT_SLICES, namespace="default"))["items"]
            if endpoint_slice["metadata"]["name"] == "web-hanse-node-1"
        )
        async with asyncio.timeout(60):
            while not (traffic := source.traffic()) or not traffic.listeners:
                changed.clear()
                await changed.wait()
        (open_one,) = traffic.listeners
        assert [port["port"] for port in endpoints["ports"]] == [open_one.port]
        for task in running:
            task.cancel()


async def _created(client: ApiClient, resource: Resource, name: str, spec: Object) -> None:
    """Create an object, retrying until its new CRD is served."""
    obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": name}, "spec": spec}
    if resource.namespaced:
        obj["metadata"]["namespace"] = "default"
    async with asyncio.timeout(60):
        while True:
            try:
                await client.create(resource, obj)
            except NotFound:
                await asyncio.sleep(0.1)
            else:
                return


def _is_programmed(gateway: Object) -> bool:
    conditions = (gateway.get("status") or {}).get("conditions") or ()
    listeners = (gateway.get("status") or {}).get("listeners") or [{}]
    return (
        any(condition["type"] == "Programmed" and condition["status"] == "True" for condition in conditions)
        and listeners[0].get("attachedRoutes") == 1
    )
