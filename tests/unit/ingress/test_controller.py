"""One bad object does not stop ingress, and endpoint updates are never delayed."""

import asyncio

import pytest

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.ingress.controller import RETRY_DELAY, IngressController
from cluster.ingress.endpoints import address_of
from cluster.ingress.haproxy.manager import Applied
from cluster.ingress.routes import ANY_HOST, Endpoint, Owner, Route, ServicePort, Share, Traffic
from tests.fakes import virtual_time
from tests.fakes.memory_api import MemoryApi, MemoryClient


class FakeManager:
    """A fake HAProxy manager that accepts everything."""

    needs_reload = False

    def __init__(self) -> None:
        self.applied = asyncio.Event()

    async def apply(self, _: Traffic) -> Applied:
        self.applied.set()
        return Applied()


def test_failing_source_is_retried() -> None:
    async def play() -> None:
        client, manager, requested = MemoryClient(MemoryApi()), FakeManager(), 0

        def source() -> Traffic:
            nonlocal requested
            requested += 1
            if requested == 1:
                raise TypeError("unexpected certificate error")
            return Traffic()

        services, slices = (Informer(client, kind) for kind in (resources.SERVICES, resources.ENDPOINT_SLICES))
        controller = IngressController(manager, services, slices, [source], lambda _: None)
        controller.trigger_sync()
        running = [asyncio.create_task(component.run()) for component in (services, slices, controller)]
        async with asyncio.timeout(2 * RETRY_DELAY):
            await manager.applied.wait()
        assert requested == 2
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    virtual_time.run(play())


WEB = ServicePort("shop", "web", "http")
PORTS = [{"name": "http", "port": 80}]


class SlowManager(FakeManager):
    """A fake manager whose reloads finish when the test allows it."""

    def __init__(self) -> None:
        self.asked: asyncio.Queue[Traffic] = asyncio.Queue()
        self.told: asyncio.Queue[tuple[Endpoint, ...]] = asyncio.Queue()
        self.reloaded = asyncio.Event()

    async def apply(self, traffic: Traffic) -> Applied:
        self.asked.put_nowait(traffic)
        await self.reloaded.wait()
        return Applied()

    async def set_endpoints(self, _: ServicePort, endpoints: tuple[Endpoint, ...]) -> None:
        self.told.put_nowait(endpoints)


def test_service_created_during_reload_gets_endpoints_immediately_and_cluster_ip_later() -> None:
    async def play() -> None:
        client, manager = MemoryClient(MemoryApi()), SlowManager()
        traffic = Traffic(routes=(Route("ingress", Owner("1", "shop", "web"), ANY_HOST, shares=(Share(WEB),)),))
        services, slices = (Informer(client, kind) for kind in (resources.SERVICES, resources.ENDPOINT_SLICES))
        controller = IngressController(manager, services, slices, [lambda: traffic], lambda _: None)
        controller.trigger_sync()
        running = [asyncio.create_task(component.run()) for component in (services, slices, controller)]
        async with asyncio.timeout(1):
            assert (await manager.asked.get()).addresses == {}
            metadata = {"name": "web", "namespace": "shop", "labels": {"kubernetes.io/service-name": "web"}}
            spec = {"clusterIP": "192.0.2.80", "ports": PORTS}
            await client.create(resources.SERVICES, {"metadata": metadata, "spec": spec})
            pods = {"addressType": "IPv4", "ports": PORTS, "endpoints": [{"addresses": ["192.0.2.1"]}]}
            await client.create(resources.ENDPOINT_SLICES, {"metadata": metadata, **pods})
            assert await manager.told.get() == (Endpoint("192.0.2.1", 80),)
            manager.reloaded.set()
            assert (await manager.asked.get()).addresses == {WEB: Endpoint("192.0.2.80", 80)}
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    virtual_time.run(play())


@pytest.mark.parametrize(
    "spec",
    [
        {"clusterIP": "None", "ports": PORTS},
        {"type": "ExternalName", "ports": PORTS},
        {"clusterIP": "192.0.2.80", "ports": PORTS, "internalTrafficPolicy": "Local"},
        {"clusterIP": "192.0.2.80", "ports": [{"name": "other", "port": 80}]},
    ],
)
def test_services_without_usable_cluster_ip(spec) -> None:
    assert address_of(WEB, {"spec": spec}) is None
