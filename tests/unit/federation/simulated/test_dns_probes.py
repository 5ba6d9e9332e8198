"""Three probers decide which addresses stay in DNS. Their attempts are simulated, so nothing is dialed."""

import asyncio
import contextlib
import random
from types import SimpleNamespace

import dns.message
import dns.resolver
import dns.rrset
import pytest

from cluster.api import resources
from federation.api.resources import CLUSTERS, DNS_RECORD_SETS
from federation.controllers.dns.member_view import INGRESSES
from federation.controllers.dns.prober import Prober
from federation.dns.probes.reports import EXPIRY_SECONDS, PROBER
from federation.dns.probes.targets import NETWORKS
from federation.dns.providers.choose import EMBEDDED
from tests.federations.names import simulated_names
from tests.federations.simulated.stack import background
from tests.long_runs import long_run

A, B = "127.0.1.1", "127.0.1.2"
HOSTS = ("h1", "h2", "h3")


class Probers:
    def __init__(self, names):
        self.names, self.api = names, names.world.api
        self.blocked: set[tuple[str, str]] = set()
        """Pairs of a host and an address that it cannot reach."""
        self.attempts = set()
        self.running = {host: contextlib.AsyncExitStack() for host in HOSTS}

    async def restart(self, host):
        async def attempt(probe):
            self.attempts.add((probe.address, probe.port, probe.host))
            if (host, probe.address) not in self.blocked:
                return ""
            await asyncio.sleep(probe.timeout)
            return "timed out"

        await self.running[host].aclose()
        await self.running[host].enter_async_context(background(Prober(self.api, host, attempt).run()))

    async def permit(self):
        for cluster in ("m0", "m1"):
            await self.api.patch(CLUSTERS, cluster, {"metadata": {"annotations": {NETWORKS: "127.0.1.0/24"}}})

    async def record_set(self):
        return await self.api.get(DNS_RECORD_SETS, "web", namespace="shop")

    async def condition(self):
        await asyncio.sleep(1)
        conditions = (await self.record_set())["status"]["conditions"]
        [condition] = (condition for condition in conditions if condition["type"] == "Reachable")
        return f"{condition['status']}: {condition['message']}"

    async def leases(self):
        listed = await self.api.list(resources.LEASES, label_selector=PROBER)
        return sorted(lease["spec"]["holderIdentity"] for lease in listed["items"])


@contextlib.asynccontextmanager
async def probed(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.federations.names.address", (A, B).__getitem__)
    async with simulated_names(tmp_path, 2) as names, contextlib.AsyncExitStack() as stack:
        probers = Probers(names)
        for host in HOSTS:
            await stack.enter_async_context(probers.running[host])
            await probers.restart(host)
        # The first host is reserved, so probes must not request it.
        await names.policy(healthCheck={"protocol": "HTTP"}, hosts=["ns7", "www"], failbackSeconds=0)
        yield names, probers


async def test_address_leaves_when_most_probers_agree_unless_it_is_the_last(tmp_path, monkeypatch):
    async with probed(tmp_path, monkeypatch) as (names, probers):
        assert f"Unknown: {A} (m0) is not probed: an administrator must list" in await probers.condition()
        assert (probers.attempts, await probers.leases()) == (set(), [])
        await probers.permit()
        probers.blocked = {("h1", A)}
        await asyncio.sleep(10)
        assert probers.attempts == {(A, 80, "www.example.com"), (B, 80, "www.example.com")}
        assert (await names.ask(), await probers.condition()) == ([A, B], "True: no address fails its probe")

        probers.blocked.add(("h2", A))
        await asyncio.sleep(9)
        assert await names.ask() == [B]
        assert f"False: {A} (m0) fails its probe on port 80 (timed out) and is not" in await probers.condition()

        generation = (await probers.record_set())["metadata"]["generation"]
        await names.world.stop_manager()
        await probers.restart("h1")
        await names.world.start_manager()
        await asyncio.sleep(10)
        assert (await probers.record_set())["metadata"]["generation"] == generation

        probers.blocked |= {(host, B) for host in HOSTS}
        await asyncio.sleep(9)
        assert await names.ask() == [A, B]
        assert "is kept, because no other address works" in await probers.condition()

        # A host that is gone loses its vote, and one of two is no majority.
        await probers.running["h2"].aclose()
        probers.blocked = {("h1", A)}
        await asyncio.sleep(EXPIRY_SECONDS + 3)
        assert (await names.ask(), await probers.leases()) == ([A, B], ["h1", "h3"])

        await names.policy()
        await asyncio.sleep(1)
        probers.attempts.clear()
        await asyncio.sleep(3)
        assert (probers.attempts, (await probers.record_set())["status"]["conditions"]) == (set(), [])


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=long_run) for seed in range(1, 8))])
async def test_generated_histories_of_blocked_paths_and_restarts(tmp_path, monkeypatch, seed):
    chance = random.Random(seed)
    async with probed(tmp_path, monkeypatch) as (names, probers):
        await probers.permit()
        for _ in range(6):
            probers.blocked = {(host, address) for host in HOSTS for address in (A, B) if chance.random() < 0.5}
            await asyncio.sleep(chance.uniform(0, 8))
            await probers.restart(chance.choice(HOSTS))
            if chance.random() < 0.3:
                await names.world.stop_manager()
                await names.world.start_manager()
            for _ in range(10):
                await asyncio.sleep(1)
                assert set(await names.ask()) <= {A, B}
            failures = [address for _, address in probers.blocked]
            assert await names.ask() == ([address for address in (A, B) if failures.count(address) < 2] or [A, B])


async def test_ingress_is_probed_on_nodes_without_an_annotation(tmp_path, monkeypatch):
    async with probed(tmp_path, monkeypatch) as (names, probers):
        spec = {"rules": [{"host": "*.apps.example.com"}]}
        await probers.api.create(INGRESSES, {"metadata": {"name": "web", "namespace": "shop"}, "spec": spec})
        await asyncio.sleep(2)
        nodes = ["10.1.0.1", "10.2.0.1"]
        for member, address in zip(names.world.members.values(), nodes, strict=True):
            node = {"metadata": {"name": "n"}, "status": {"addresses": [{"type": "InternalIP", "address": address}]}}
            member.put(resources.NODES, {"apiVersion": "v1", "kind": "Node", "spec": {}, **node})
            member.put_status(resources.NODES, {**member.objects(resources.NODES)[0], "status": node["status"]})
            [ingress] = member.objects(INGRESSES, "shop")
            member.put_status(INGRESSES, {**ingress, "status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
        probers.blocked = {(host, nodes[0]) for host in HOSTS}
        await asyncio.sleep(10)
        assert probers.attempts == {(address, 80, "health-check.apps.example.com") for address in nodes}
        assert await names.ask("a.apps.example.com") == nodes[1:]


async def test_failed_load_balancer_stays_out_of_a_plain_zone_while_a_new_leader_resolves_it(tmp_path, monkeypatch):
    async def resolve(name, rtype, **_):
        await asyncio.sleep(2)
        query = dns.message.make_query(name, rtype)
        response = dns.message.make_response(query)
        if rtype == "A":
            response.answer.append(dns.rrset.from_text(f"{name}.", 60, "IN", "A", A))
        question = query.question[0]
        received = dns.message.from_wire(response.to_wire())
        return dns.resolver.Answer(question.name, question.rdtype, question.rdclass, received)

    monkeypatch.setattr("dns.asyncresolver.default_resolver", SimpleNamespace(resolve=resolve))
    monkeypatch.setattr("federation.controllers.dns.controller.PLAIN_PROVIDERS", (EMBEDDED,))
    async with probed(tmp_path, monkeypatch) as (names, probers):
        member = names.world.members["m0"]
        [service] = member.objects(resources.SERVICES, "shop")
        status = {"loadBalancer": {"ingress": [{"hostname": "lb.test"}]}}
        member.put_status(resources.SERVICES, {**service, "status": status})
        await probers.permit()
        probers.blocked = {(host, A) for host in HOSTS}
        await names.until([B])

        await names.world.stop_manager()
        await names.world.start_manager()
        for _ in range(10):
            await asyncio.sleep(1)
            assert await names.ask() == [B]
        assert f"{A} (m0) fails its probe" in await probers.condition()
