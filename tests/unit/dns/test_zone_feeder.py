"""The zone follows Services, and ignores EndpointSlices that belong to none."""

import asyncio

import pytest

from cluster.api import resources
from cluster.api.endpoint_slices import SERVICE_LABEL
from cluster.client.informer import Informer
from cluster.dns.service import ZoneFeeder
from cluster.dns.zone import Zone
from tests.cache_mutations import unmodified_caches as unmodified_caches
from tests.fakes import virtual_time
from tests.fakes.memory_api import MemoryApi, MemoryClient


@pytest.mark.parametrize("labels", [{}, {SERVICE_LABEL: ""}, {SERVICE_LABEL: "a..b"}, {SERVICE_LABEL: "missing"}])
def test_a_slice_without_a_service_is_ignored(labels, caplog) -> None:
    async def play() -> None:
        client, zone = MemoryClient(MemoryApi()), Zone("cluster.local", bytes(4), ["10.96.0.0/16"], 30)
        informers = [Informer(client, kind) for kind in (resources.SERVICES, resources.ENDPOINT_SLICES)]
        ZoneFeeder(zone, *informers)
        tasks = [asyncio.create_task(informer.run()) for informer in informers]
        metadata = {"namespace": "shop", "name": "web"}
        await client.create(
            resources.ENDPOINT_SLICES, {"metadata": {**metadata, "labels": labels}, "addressType": "IPv4"}
        )
        await client.create(resources.SERVICES, {"metadata": metadata, "spec": {"ports": [{"port": 80}]}})
        await asyncio.sleep(1)
        assert zone.owners == 1
        for kind in (resources.ENDPOINT_SLICES, resources.SERVICES):
            await client.delete(kind, "web", namespace="shop")
        await asyncio.sleep(1)
        assert zone.owners == 0
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    virtual_time.run(play())
    assert not caplog.records
