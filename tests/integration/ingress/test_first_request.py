"""The first request to a new Ingress, on two nodes with real HAProxy."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from cluster.api import resources
from cluster.api.ingress_names import SERVICE
from cluster.ingress import leader
from cluster.ingress.haproxy import manager
from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.ingress_source import CLASSES, INGRESSES
from cluster.ingress.publication import ready_proxies
from cluster.ingress.routes import Endpoint
from cluster.ingress.service import IngressService, IngressSettings
from cluster.machinery.objects import Key, Object
from tests.fakes.ingress_objects import ingress
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.integration.ingress.conftest import IPV4, haproxy_program, pods
from tests.integration.ingress.name_server import NameServer
from tests.ports import free_ports
from tests.waiting import until, until_equal


def on_loopback(slices: list[Object]) -> set[Endpoint]:
    """The API rejects endpoints on loopback, so the nodes register another address than they listen on."""
    return {Endpoint(IPV4, proxy.port) for proxy in ready_proxies(slices)}


@contextlib.asynccontextmanager
async def node(api: MemoryApi, folder: Path, name_server_port: int) -> AsyncIterator[tuple[IngressService, int]]:
    program, (http, https, health) = haproxy_program(), free_ports(3)
    proxy = HaproxySettings(
        folder / "socket", (IPV4,), name_server=IPV4, name_server_port=name_server_port, forbidden_destinations=()
    )
    paths = (folder / "files", folder / "pid")
    settings = IngressSettings(
        folder.name, ("192.0.2.1",), proxy, *paths, program, (http, https), Key("kube-system", "none"), (IPV4, health)
    )
    await api.create(resources.NODES, {"metadata": {"name": folder.name}})
    ready = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    await MemoryClient(api).patch(resources.NODES, folder.name, ready, subresource="status")
    service = IngressService(settings, MemoryClient(api))
    running = asyncio.create_task(service.run())
    main = folder / "files/haproxy.cfg"
    await until(main.exists)
    process = await asyncio.create_subprocess_exec(program, "-W", "-f", main, "-p", settings.pid_file)
    try:
        yield service, http
        assert not running.done()
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        process.terminate()
        await process.wait()


async def test_address_appears_when_every_node_serves_the_ingress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The backends are ExternalName Services, so the address also waits for DNS."""
    monkeypatch.setattr(manager, "MIN_RELOAD_INTERVAL", 0)
    monkeypatch.setattr(leader, "ready_proxies", on_loopback)
    api = MemoryApi()
    metadata = {"name": SERVICE.name, "namespace": SERVICE.namespace}
    await api.create(resources.SERVICES, {"metadata": metadata, "spec": {"ports": [{"port": 80}]}})
    await api.create(CLASSES, {"metadata": {"name": "hanse"}, "spec": {"controller": "hanse.io/ingress"}})
    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(NameServer, local_addr=(IPV4, 0))
    name_server_port = transport.get_extra_info("sockname")[1]

    async def create(name: str, external_name: str) -> None:
        ports = [{"port": 80, "targetPort": outside.port}]
        spec = {"type": "ExternalName", "externalName": external_name, "ports": ports}
        await api.create(resources.SERVICES, {"metadata": {"name": name, "namespace": "shop"}, "spec": spec})
        obj = ingress(f"shop/{name}", name, spec={"ingressClassName": "hanse"})
        await api.create(INGRESSES, {**obj, "metadata": {"name": name, "namespace": "shop"}})

    def published() -> list[str]:
        return [obj["metadata"]["name"] for obj in api.list(INGRESSES) if obj["status"]["loadBalancer"].get("ingress")]

    def ready_nodes() -> int:
        return sum(
            endpoint_slice["endpoints"][0]["conditions"]["ready"]
            for endpoint_slice in api.list(resources.ENDPOINT_SLICES)
        )

    async def statuses(host: str) -> list[int]:
        codes = []
        for port in (fast_port, slow_port):
            async with session.get(f"http://{IPV4}:{port}", headers={"Host": host, "Connection": "close"}) as response:
                codes.append(response.status)
        return codes

    with contextlib.closing(transport):
        async with (
            pods("outside", address="127.0.0.2") as (outside,),
            node(api, tmp_path / "fast", name_server_port) as (_, fast_port),
            node(api, tmp_path / "slow", name_server_port) as (slow, slow_port),
            aiohttp.ClientSession() as session,
        ):
            await until_equal(ready_nodes, 2)
            resume, apply = asyncio.Event(), slow.manager.apply

            async def apply_later(traffic):
                await resume.wait()
                return await apply(traffic)

            monkeypatch.setattr(slow.manager, "apply", apply_later)
            await create("a", "2.test")
            await until_equal(lambda: statuses("a"), [200, 404])
            assert published() == []
            resume.set()
            await until_equal(published, ["a"])
            await until_equal(lambda: statuses("a"), [200, 200])

            await create("b", "1.test")  # an address of this node
            await until_equal(lambda: [event["reason"] for event in api.list(resources.EVENTS)], ["UnsupportedBackend"])
            await until_equal(lambda: statuses("b"), [503, 503])
            change = {"spec": {"externalName": "127.0.0.2"}}
            await MemoryClient(api).patch(resources.SERVICES, "b", change, namespace="shop")
            await until_equal(lambda: statuses("b"), [200, 200])
            assert {request.host for request in outside.requests} == {"a", "b"}
