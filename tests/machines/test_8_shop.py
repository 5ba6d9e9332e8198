"""
A three-tier shop from one manifest, served with TLS through an Ingress and a Gateway during a rollout and a node
failure. A client with one retry loses no request, and only the shop's API can reach its database.
"""

import asyncio
import contextlib
import json
import pathlib
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass

import aiohttp
import pytest

from tests.machines import conftest
from tests.machines.conftest import KEEP, KubectlUser, Operator, long_run
from tests.machines.tls import certificate_for
from tests.waiting import eventually

pytestmark = long_run
NAME = f"{conftest.NAME}-shop"
STAYS, DIES = f"{NAME}-1", f"{NAME}-2"
HOST = "tiers.example.com"
CLIENTS = 12
GIVEN_UP = 70.0
"""Seconds after which all components have detected a dead node and rerouted."""
MANIFEST = pathlib.Path(__file__).with_name("three_tiers.yaml")


@dataclass
class Cluster(KubectlUser):
    person: Operator
    authority: pathlib.Path
    name: str = NAME

    @property
    def kubeconfig(self) -> pathlib.Path:
        return self.person.home / "clusters" / self.name / "kubeconfig"

    def roll(self, *what: str) -> None:
        for workload in what:
            assert self.try_kubectl("rollout", "restart", workload).code == 0
            done = self.try_kubectl("rollout", "status", workload, "--timeout=100s")
            assert done.code == 0, done.err

    def addresses(self) -> set[str]:
        """Return the addresses of the Ingress and the Gateway."""
        ingress = (self.get("ingress", "shop")["status"].get("loadBalancer") or {}).get("ingress") or ()
        gateway = (self.get("gateway", "shop").get("status") or {}).get("addresses") or ()
        return {entry["ip"] for entry in ingress} | {entry["value"] for entry in gateway}


@pytest.fixture(scope="module")
def nodes(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    if not KEEP:
        operator.provision("destroy", NAME, "--purge")
    done = operator.provision("cluster", NAME, "--nodes", "2", "--ingress", "--no-merge", timeout=900)
    assert done.code == 0, done.err
    folder = tmp_path_factory.mktemp("tls")
    cluster = Cluster(operator, folder / "ca.crt")
    network = cluster.get("nodes")["items"][0]["status"]["addresses"][0]["address"].rpartition(".")[0]
    pool = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "pool", "namespace": "kube-system", "labels": {"hanse.io/address-pool": ""}},
        "data": {"addresses": f"{network}.200-{network}.209"},
    }
    assert cluster.try_kubectl("apply", "-f", "-", stdin=json.dumps(pool)).code == 0
    cluster.try_kubectl("delete", "secret", "tiers-tls", "--ignore-not-found")
    assert cluster.try_kubectl("create", "secret", "tls", "tiers-tls", *certificate_for(folder, HOST)).code == 0
    # The master also runs Pods and initially gets all of them; the database stays there.
    cluster.try_kubectl("taint", "nodes", STAYS, "node-role.kubernetes.io/control-plane-")
    assert cluster.try_kubectl("cordon", DIES).code == 0
    yield cluster
    if not KEEP:
        operator.provision("destroy", NAME, "--purge")


@contextlib.asynccontextmanager
async def customers(addresses: Sequence[str], authority: pathlib.Path) -> AsyncIterator[Counter[str]]:
    """Run clients and yield their results after at most one retry each. Half of them use keep-alive."""
    results: Counter[str] = Counter()
    trusted = ssl.create_default_context(cafile=str(authority))
    began = time.monotonic()

    async def query(session: aiohttp.ClientSession, address: str) -> str:
        try:
            async with session.get(f"https://{address}/cgi-bin/index.cgi", server_hostname=HOST) as response:
                return f"{response.status} {(await response.text()).strip()}"
        except (aiohttp.ClientError, TimeoutError) as error:
            return type(error).__name__

    async def shop(address: str, keeps: bool) -> None:
        request_timeout = aiohttp.ClientTimeout(total=20)
        connector = aiohttp.TCPConnector(limit=1, force_close=not keeps, ssl=trusted)
        async with aiohttp.ClientSession(
            connector=connector, headers={"Host": HOST}, timeout=request_timeout
        ) as session:
            while True:
                if not (message := await query(session, address)).startswith("200"):
                    results[f"first try: {message}"] += 1
                    await asyncio.sleep(1)
                    message = await query(session, address)
                results[message] += 1
                if not message.startswith("200"):
                    print(f"{time.monotonic() - began:.1f} s: {address} says {message} to a client that keeps={keeps}")
                await asyncio.sleep(0.1)

    places = [(addresses[number % len(addresses)], number % 4 < 2) for number in range(CLIENTS)]
    tasks = [asyncio.create_task(shop(*location)) for location in places]
    try:
        yield results
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    print(dict(results))
    assert {message for message in results if not message.startswith("first try")} == {"200 In stock: 42 teapots"}


async def test_a_shop_of_three_tiers(nodes: Cluster) -> None:
    nodes.kubectl("apply", "-f", str(MANIFEST))
    for what in ("deployment/page", "deployment/api", "statefulset/database"):
        assert nodes.try_kubectl("rollout", "status", what, "--timeout=100s").code == 0
    assert nodes.try_kubectl("uncordon", DIES).code == 0
    eventually(lambda: len(nodes.addresses()) == 2, "both ways have an address", timeout=60)
    query = ("curl", "-sf", "--max-time", "3", "http://database/stock.txt")
    assert nodes.try_kubectl("exec", "deployment/api", "--", *query).out == "42 teapots"
    assert nodes.try_kubectl("exec", "deployment/page", "--", *query).code != 0
    addresses = sorted(nodes.addresses())

    async with customers(addresses, nodes.authority):
        await asyncio.to_thread(nodes.roll, "deployment/page", "deployment/api")
    pods = nodes.get("pods", "-l", "tier in (page, api)")["items"]
    assert {pod["metadata"]["labels"]["tier"] for pod in pods if pod["spec"]["nodeName"] == DIES} == {"page", "api"}

    async with customers(addresses, nodes.authority):
        await asyncio.sleep(3)
        assert (await asyncio.to_thread(nodes.person.provision, "machines", "kill", NAME, DIES)).code == 0
        await asyncio.sleep(GIVEN_UP)
    started = nodes.person.provision("machines", "start", NAME, DIES)
    assert started.code == 0, started.err
