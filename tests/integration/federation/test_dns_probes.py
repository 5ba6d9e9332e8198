"""The controller manager's own process probes servers on loopback. tests/machines does the same on real hosts."""

import asyncio
import time

import pytest

from cluster.api import resources
from federation.api.resources import CLUSTERS
from federation.dns.probes.targets import NETWORKS
from tests.federations.names import named_world
from tests.long_runs import long_run
from tests.ports import free_port
from tests.waiting import until

A, B = ADDRESSES = ["127.0.9.1", "127.0.9.2"]


@long_run
@pytest.mark.timeout(300)
async def test_address_that_stops_answering_leaves_and_returns(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.federations.names.address", ADDRESSES.__getitem__)
    port, probed, silent = free_port(), set(), set()

    async def respond(reader, writer):
        await reader.read(4096)
        probed.add(address := writer.get_extra_info("sockname")[0])
        if address in silent:
            await reader.read()
        else:
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(respond, ADDRESSES, port), named_world(tmp_path, 2) as names:
        api = names.world.api
        await api.patch(resources.SERVICES, "web", {"spec": {"ports": [{"port": port}]}}, namespace="shop")
        for cluster, address in zip(names.world.members, ADDRESSES, strict=True):
            await api.patch(CLUSTERS, cluster, {"metadata": {"annotations": {NETWORKS: address}}})
        await names.policy(healthCheck={"protocol": "HTTP", "port": port}, failbackSeconds=0)
        await until(lambda: probed == {A, B}, "both addresses to be probed")
        silent.add(A)
        started = time.monotonic()
        await names.until([B])
        print(f"removed after {time.monotonic() - started:.1f} s")
        silent.clear()
        await names.until([A, B])
