"""The leader waits for its informers before it treats objects as deleted, and repeats the Events of denials."""

import asyncio

from cluster.api import resources
from cluster.api.ingress_names import SERVICE
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.ingress.ingress_source import INGRESSES, IngressSource
from cluster.ingress.leader import IngressLeader
from cluster.ingress.node_endpoints import slice_of
from cluster.ingress.routes import Certificate
from tests.fakes import virtual_time
from tests.fakes.ingress_objects import ingress
from tests.fakes.memory_api import MemoryApi, MemoryClient


def test_endpoints_stay_until_the_nodes_are_known() -> None:
    async def play() -> None:
        api = MemoryApi()
        client = MemoryClient(api)
        await api.create(resources.NODES, {"metadata": {"name": "n1"}})
        service = await api.create(
            resources.SERVICES,
            {"metadata": {"name": SERVICE.name, "namespace": SERVICE.namespace}, "spec": {"ports": [{"port": 80}]}},
        )
        for node in ("n1", "gone"):
            endpoint_slice = slice_of(service, node, "192.0.2.1", (80, 443), ready=False)
            await api.create(resources.ENDPOINT_SLICES, endpoint_slice)

        services, slices, nodes = (
            Informer(client, kind) for kind in (resources.SERVICES, resources.ENDPOINT_SLICES, resources.NODES)
        )
        source = IngressSource(
            client,
            EventRecorder(client, "ingress"),
            lambda _: None,
            lambda: Certificate("self-made", ""),
            (80, 443),
            lambda: None,
        )
        leader = IngressLeader(client, "n1", source, services, slices, nodes, lambda: None)
        started = (services, slices, source.ingresses, source.classes, leader)
        running = [asyncio.create_task(component.run()) for component in started]
        await asyncio.sleep(60)
        names = [obj["metadata"]["name"] for obj in api.list(resources.ENDPOINT_SLICES)]
        assert names == ["ingress-n1", "ingress-gone"]

        running.append(asyncio.create_task(nodes.run()))
        await asyncio.sleep(60)
        assert [obj["metadata"]["name"] for obj in api.list(resources.ENDPOINT_SLICES)] == ["ingress-n1"]
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    virtual_time.run(play())


def test_a_denial_is_reported_again_before_its_event_expires() -> None:
    async def play() -> None:
        api = MemoryApi()
        client = MemoryClient(api)
        for name, snippet in (("denied", "deny all;"), ("harmless", "etag off;")):
            obj = ingress(f"default/{name}", name, spec={"ingressClassName": "hanse"}, configuration_snippet=snippet)
            del obj["metadata"]["creationTimestamp"]
            await api.create(INGRESSES, obj)
        informers = [
            Informer(client, kind) for kind in (resources.SERVICES, resources.ENDPOINT_SLICES, resources.NODES)
        ]
        events = EventRecorder(client, "ingress")
        source = IngressSource(client, events, lambda _: None, lambda: Certificate("own", ""), (80, 443), lambda: None)
        leader = IngressLeader(client, "n1", source, *informers, lambda: source.traffic()[1])
        running = [asyncio.create_task(each.run()) for each in (*informers, *source.informers, events, leader)]
        await asyncio.sleep(3000)
        counts = {event["involvedObject"]["name"]: event["count"] for event in api.list(resources.EVENTS)}
        assert counts == {"denied": 3, "harmless": 1}
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)

    virtual_time.run(play())
