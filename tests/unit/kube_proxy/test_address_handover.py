"""A stopping master waits for another master, if there is one, to take over the API virtual IP."""

import asyncio
import ipaddress
import json
from pathlib import Path

import pytest

from cluster.api import resources
from cluster.kube_proxy import virtual_address
from cluster.kube_proxy.announced_address import VirtualAddress, VirtualAddressError

WANTED = VirtualAddress(ipaddress.IPv4Interface("192.0.2.100/24"), "host0")


class Cluster:
    """A fake client in which the master `next` acquires the Lease after two reads."""

    def __init__(self, *masters: str) -> None:
        self._masters = masters
        self.reads = 0

    async def list(self, resource: object, **_: object) -> dict:
        assert resource is resources.NODES
        return {"items": [{"metadata": {"name": name}} for name in self._masters]}

    async def get(self, resource: object, name: str, **_: object) -> dict:
        assert (resource, name) == (resources.LEASES, "api-virtual-address")
        self.reads += 1
        return {"spec": {"holderIdentity": "next" if self.reads > 2 else ""}}


@pytest.mark.parametrize(("masters", "reads"), [(["lone"], 0), (["lone", "next"], 3)])
async def test_only_a_master_with_others_waits(masters: list[str], reads: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(virtual_address, "is_held", lambda _: True)
    monkeypatch.setattr(virtual_address, "PROPAGATION_DELAY", 0)
    cluster = Cluster(*masters)

    await virtual_address._hand_over(WANTED, cluster, "lone")

    assert cluster.reads == reads


async def test_task_stops_even_if_address_cannot_be_released(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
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
    kubeconfig = tmp_path / "kubeconfig"
    named = {"name": "c", "cluster": {"server": "https://192.0.2.1"}}
    context = {"name": "c", "context": {"cluster": "c", "user": "u"}}
    users = [{"name": "u", "user": {"token": "t"}}]
    kubeconfig.write_text(
        json.dumps({"current-context": "c", "clusters": [named], "contexts": [context], "users": users})
    )
    server = "https://127.0.0.1:1"
    task = asyncio.create_task(virtual_address.hold_virtual_address(WANTED, str(kubeconfig), server, "lone"))
    await competing.wait()

    task.cancel()
    ended, _ = await asyncio.wait({task}, timeout=5)

    assert ended
    assert task.cancelled()
