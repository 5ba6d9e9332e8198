"""The controller manager's own process probes servers on loopback, and follows the backends of each host."""

import asyncio
import time

import pytest

from cluster.api import resources
from cluster.clock import utc_now
from federation.api.records.requests import STOPPED_IN
from federation.api.resources import CLUSTERS, DNS_RECORD_SETS, PLACEMENTS
from federation.controllers.dns.member_view import INGRESSES
from federation.dns.probes.targets import NETWORKS
from federation.problems.find import Observed, find_problems
from tests.federations.names import ZONE, named_world
from tests.federations.simulated.published_site import ingress_spec
from tests.federations.simulated.staged_application import put
from tests.integration.federation.members import deployment
from tests.long_runs import long_run
from tests.ports import free_port
from tests.waiting import until, until_equal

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


@long_run
@pytest.mark.timeout(300)
async def test_cluster_leaves_only_the_hosts_of_a_stopped_deployment(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.federations.names.address", ADDRESSES.__getitem__)
    async with named_world(tmp_path, 2) as names:
        api = names.world.api
        await api.create(resources.DEPLOYMENTS, deployment("api", "shop", replicas=4))
        await put(api, resources.SERVICES, "shop", "api", spec={"selector": {"app": "api"}, "ports": [{"port": 80}]})
        hosts = {"www": {"/": "web"}, "api": {"/": "api"}, "all": {"/": "web", "/api": "api"}}
        await put(api, INGRESSES, "shop", "shop", spec=ingress_spec(hosts, ZONE))
        for member, address in zip(names.world.members.values(), ADDRESSES, strict=True):
            ingress = await until(lambda member=member: member.get(INGRESSES, "shop", "shop"), "the Ingress's copy")
            member.put_status(INGRESSES, {**ingress, "status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
        for host in hosts:
            await names.until([A, B], f"{host}.{ZONE}")

        stop = {"metadata": {"annotations": {STOPPED_IN: "m0"}}}
        await api.patch(resources.DEPLOYMENTS, "api", stop, namespace="shop")

        async def problems():
            placements, record_sets = [(await api.list(kind))["items"] for kind in (PLACEMENTS, DNS_RECORD_SETS)]
            found = find_problems(Observed([], placements, record_sets, []), utc_now())
            return [(problem.severity, problem.message) for problem in found]

        missing = "Member cluster m0 is missing from {}.example.com: Service shop/api has no endpoints."
        await until_equal(problems, [("warning", missing.format(host)) for host in ("api", "all")])
        for host, expected in (("api", [B]), ("all", [B]), ("www", [A, B])):
            await names.until(expected, f"{host}.{ZONE}")
