"""Disabling the ingress removes its status and keeps that of other controllers."""

from typing import Any

from cluster.api import resources
from cluster.api.gateway_api import kinds
from cluster.api.ingress_classes import CONTROLLER
from cluster.api.ingress_names import SERVICE
from cluster.api.resources import Resource
from cluster.controller_manager.endpoints.ingress_cleanup import CLASSES, INGRESSES
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import MemoryApi

OTHER = "example.com/other"
ADDRESSES = {"loadBalancer": {"ingress": [{"ip": "192.0.2.7"}]}}
PARENTS = [{"controllerName": kinds.CONTROLLER}, {"controllerName": OTHER}]


BACKEND = {"service": {"name": "web", "port": {"number": 80}}}
PORTS = [{"port": 80}]


async def put(api: MemoryApi, resource: Resource, name: str, spec: Object, status: Object | None = None) -> None:
    namespace = {"namespace": SERVICE.namespace if name == SERVICE.name else "shop"} if resource.namespaced else {}
    labels = {"hanse.io/gateway": ""} if name.startswith("gate") else {}
    created = await api.create(resource, {"metadata": {"name": name, **namespace, "labels": labels}, "spec": spec})
    if status:
        await api.update(resource, {**created, "status": status}, subresource="status")


async def fill(api: MemoryApi) -> None:
    for name in (SERVICE.name, "gate-hanse", "web"):
        await put(api, resources.SERVICES, name, {"ports": PORTS})
    await put(api, resources.LEASES, SERVICE.name, {"holderIdentity": "n1"})
    for name, ingress, gateway in (("hanse", CONTROLLER, kinds.CONTROLLER), ("other", OTHER, OTHER)):
        await put(api, CLASSES, name, {"controller": ingress})
        await put(api, INGRESSES, name, {"ingressClassName": name, "defaultBackend": BACKEND}, ADDRESSES)
        await put(api, kinds.GATEWAY_CLASSES, name, {"controllerName": gateway})
        status = {"addresses": [{"value": "192.0.2.8"}], "listeners": [{"name": "http"}], "conditions": []}
        await put(api, kinds.GATEWAYS, name, {"gatewayClassName": name}, status)
    await put(api, kinds.HTTP_ROUTES, "page", {}, {"parents": PARENTS})


def statuses(api: MemoryApi, resource: Resource) -> dict[str, Any]:
    return {obj["metadata"]["name"]: obj.get("status") for obj in api.list(resource)}


def test_cleanup_removes_own_addresses_and_keeps_others() -> None:
    async def play() -> None:
        api = MemoryApi()
        await fill(api)
        async with managed(api, "ingress-cleanup-controller"):
            await settle(api)
            assert statuses(api, INGRESSES) == {"hanse": ADDRESSES, "other": ADDRESSES}

            await api.delete(resources.SERVICES, SERVICE.namespace, SERVICE.name)
            await settle(api)
        assert statuses(api, INGRESSES) == {"hanse": {"loadBalancer": {}}, "other": ADDRESSES}
        assert [service["metadata"]["name"] for service in api.list(resources.SERVICES)] == ["web"]
        gateways = statuses(api, kinds.GATEWAYS)
        assert [condition["status"] for condition in gateways["hanse"].pop("conditions")] == ["Unknown", "Unknown"]
        assert gateways["hanse"] == {}
        assert gateways["other"]["addresses"] == [{"value": "192.0.2.8"}]
        assert statuses(api, kinds.HTTP_ROUTES) == {"page": {"parents": PARENTS[1:]}}
        assert api.list(resources.LEASES) == []

    virtual_time.run(play())
