"""The leader's API writes for Gateways."""

import asyncio
from typing import Any

import orjson

from cluster.api import resources
from cluster.api.gateway_api import kinds
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.ingress.gateway.source import GatewaySource, Node, SharedState
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Forbidden
from tests.fakes import virtual_time
from tests.fakes.memory_api import MemoryApi, MemoryClient


class Client(MemoryClient):
    """Serves Gateway API and rejects Services in the namespace `full`."""

    async def request(self, method: str, path: str, **_: Any) -> bytes:
        return orjson.dumps({"resources": [{"name": kind.plural} for kind in kinds.ALL]})

    async def create(self, resource: Resource, obj: Object, **more: Any) -> Object:
        if resource is resources.SERVICES and obj["metadata"]["namespace"] == "full":
            raise Forbidden("exceeded quota")
        return await super().create(resource, obj, **more)


def test_rejected_gateway_service_does_not_block_others() -> None:
    async def play() -> None:
        api = MemoryApi()
        client = Client(api)
        listener = {"name": "http", "port": 80, "protocol": "HTTP"}
        for namespace in ("full", "shop"):
            spec = {"gatewayClassName": kinds.CLASS, "listeners": [listener]}
            await api.create(kinds.GATEWAYS, {"metadata": {"name": "web", "namespace": namespace}, "spec": spec})
        services, slices = (Informer(client, kind) for kind in (resources.SERVICES, resources.ENDPOINT_SLICES))
        source = GatewaySource(client, Node("n1", ("192.0.2.1",)), SharedState(services, slices, lambda _: None))
        running = [asyncio.create_task(component.run()) for component in (services, slices, source)]
        await asyncio.sleep(60)
        assert [service["metadata"]["namespace"] for service in api.list(resources.SERVICES)] == ["shop"]
        statuses = {gateway["metadata"]["namespace"]: gateway.get("status") for gateway in api.list(kinds.GATEWAYS)}
        assert [condition["type"] for condition in statuses["full"]["conditions"]] == ["Accepted", "Programmed"]
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    virtual_time.run(play())
