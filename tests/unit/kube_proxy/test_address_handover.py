"""A master releases the API virtual IP only if another master can take it, and then waits for that one."""

import asyncio
import dataclasses
import ipaddress
import json
from pathlib import Path

import pytest

from cluster.api import resources
from cluster.kube_proxy import virtual_address
from cluster.kube_proxy.announced_address import VirtualAddress, VirtualAddressError
from cluster.settings import CONTROL_PLANE_LABEL
from tests.fakes import virtual_time
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.waiting import cancel_and_wait

WANTED = VirtualAddress(ipaddress.IPv4Interface("192.0.2.100/24"), "host0")
SERVER = "https://127.0.0.1:1"
FAILOVER = 8.0  # seconds: the promised maximum


@pytest.fixture
def kubeconfig(tmp_path: Path) -> str:
    file = tmp_path / "kubeconfig"
    clusters = [{"name": "c", "cluster": {"server": SERVER}}]
    contexts = [{"name": "c", "context": {"cluster": "c", "user": "u"}}]
    users = [{"name": "u", "user": {"token": "t"}}]
    file.write_text(json.dumps({"current-context": "c", "clusters": clusters, "contexts": contexts, "users": users}))
    return str(file)


class Cluster:
    """A fake client in which the master `next` acquires the Lease after two reads."""

    reads = 0

    async def get(self, resource: object, name: str, **_: object) -> dict:
        assert (resource, name) == (resources.LEASES, "api-virtual-address")
        self.reads += 1
        return {"spec": {"holderIdentity": "next" if self.reads > 2 else ""}}


@pytest.mark.parametrize(("is_alone", "reads"), [(True, 0), (False, 3)])
async def test_only_a_master_with_others_waits(is_alone: bool, reads: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual_address, "is_held", lambda _: True)
    monkeypatch.setattr(virtual_address, "PROPAGATION_DELAY", 0)
    cluster = Cluster()

    await virtual_address._hand_over(virtual_address._Claim(WANTED, "first", lambda: is_alone), cluster)

    assert cluster.reads == reads


@pytest.mark.parametrize(
    ("masters", "apiservers", "expected"),
    [
        (["first"], ["192.0.2.1"], True),
        (["first"], [], True),
        (["first", "down"], ["192.0.2.1"], False),
        (["first"], ["192.0.2.1", "192.0.2.2"], False),
        ([], [], False),
        ([], ["192.0.2.1"], True),
        ([], ["192.0.2.1", "192.0.2.2"], False),
        (["down"], ["192.0.2.1"], False),
    ],
)
def test_a_master_is_alone_without_other_nodes_and_apiservers(masters, apiservers, expected) -> None:
    nodes = [{"metadata": {"name": name, "labels": {CONTROL_PLANE_LABEL: ""}}} for name in masters]
    slices = [{"endpoints": [{"addresses": [address]} for address in apiservers]}]
    worker = {"metadata": {"name": "worker"}}
    assert virtual_address.is_only_master("first", ["192.0.2.1"], [*nodes, worker], slices) is expected


class LocalApiserver(MemoryClient):
    """A client whose /readyz or Lease requests can hang."""

    hanging = ""

    async def request(self, method, path, **_):
        assert (method, path) == ("GET", "/readyz")
        while self.hanging == "readyz":  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    async def get(self, *arguments, **options):
        while self.hanging == "lease":  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        return await super().get(*arguments, **options)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        pass


@pytest.mark.parametrize("hanging", ["readyz", "lease"])
def test_a_slow_master_keeps_the_address_only_while_it_is_alone(hanging, kubeconfig, monkeypatch) -> None:
    history, masters = [False], ["first"]

    def set_held(held: bool) -> bool:
        changed = history[-1] != held
        history.extend([held] * changed)
        return changed

    monkeypatch.setattr(virtual_address, "put", lambda _: set_held(True))
    monkeypatch.setattr(virtual_address, "remove", lambda _: set_held(False))
    monkeypatch.setattr(virtual_address, "is_held", lambda _: history[-1])
    monkeypatch.setattr(virtual_address, "announce", lambda _: None)

    async def play() -> None:
        client = LocalApiserver(MemoryApi())
        monkeypatch.setattr(virtual_address, "ApiClient", lambda *_, **__: client)
        holding = virtual_address.hold_virtual_address(WANTED, kubeconfig, SERVER, "first", lambda: len(masters) == 1)
        task = asyncio.create_task(holding)
        for state in ("", hanging, "", hanging):
            client.hanging = state
            await asyncio.sleep(60)
        assert history == [False, True]
        masters.append("second")
        await asyncio.sleep(2)
        assert history == [False, True, False]
        for state in ("", hanging):
            client.hanging = state
            await asyncio.sleep(60)
        assert history == [False, True, False, True, False]
        masters.pop()
        client.hanging = ""
        await asyncio.sleep(60)
        assert history[-1]
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
        assert not history[-1]

    virtual_time.run(play())


@pytest.mark.parametrize("hanging", ["readyz", "lease"])
def test_another_master_takes_over_in_time(hanging, kubeconfig, monkeypatch) -> None:
    holders = set()

    def put(address: VirtualAddress) -> None:
        assert holders <= {address}, "two masters hold the address"
        holders.add(address)

    def remove(address: VirtualAddress) -> bool:
        was_held = address in holders
        holders.discard(address)
        return was_held

    monkeypatch.setattr(virtual_address, "put", put)
    monkeypatch.setattr(virtual_address, "remove", remove)
    monkeypatch.setattr(virtual_address, "is_held", holders.__contains__)
    monkeypatch.setattr(virtual_address, "announce", lambda _: None)

    async def play() -> None:
        api, on_second = MemoryApi(), dataclasses.replace(WANTED, interface="host1")
        first, second, tasks = LocalApiserver(api), LocalApiserver(api), []
        for name, address, client in (("first", WANTED, first), ("second", on_second, second)):
            monkeypatch.setattr(virtual_address, "ApiClient", lambda *_, client=client, **__: client)
            tasks.append(asyncio.create_task(virtual_address.hold_virtual_address(address, kubeconfig, SERVER, name)))
            await asyncio.sleep(30)
        assert holders == {WANTED}
        first.hanging = hanging
        await asyncio.sleep(FAILOVER)
        assert holders == {on_second}
        for task in tasks:
            await cancel_and_wait(task)

    virtual_time.run(play())


async def test_task_stops_even_if_address_cannot_be_released(kubeconfig: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens when `ip` is killed together with the service."""
    competing = asyncio.Event()

    async def is_ready(_: object) -> str:
        return ""

    async def compete(*_: object) -> None:
        competing.set()
        try:
            await asyncio.sleep(60)
        finally:
            raise VirtualAddressError("`ip` failed")

    monkeypatch.setattr(virtual_address, "is_held", lambda _: False)
    monkeypatch.setattr(virtual_address, "release", lambda _: False)
    monkeypatch.setattr(virtual_address, "_readiness_error", is_ready)
    monkeypatch.setattr(virtual_address, "_compete", compete)
    task = asyncio.create_task(virtual_address.hold_virtual_address(WANTED, kubeconfig, SERVER, "lone"))
    await competing.wait()

    task.cancel()
    ended, _ = await asyncio.wait({task}, timeout=5)

    assert ended
    assert task.cancelled()
