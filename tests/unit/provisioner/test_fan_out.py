"""Hosts submitted while a batch is running are processed once, in the next batch."""

import asyncio
from collections.abc import Sequence

from inventory.model import HostSpec
from provisioner.errors import HostUnfitError, ProvisionError
from provisioner.execution.fan_out import Batcher

HOSTS = [HostSpec(name=name, address=f"10.0.0.{number}") for number, name in enumerate("abcd", 1)]


async def test_waiting_hosts_form_one_batch() -> None:
    parties: list[str] = []
    begun, all_there = asyncio.Event(), asyncio.Event()

    async def do(hosts: Sequence[HostSpec]) -> None:
        parties.append("".join(host.name for host in hosts))
        begun.set()
        await all_there.wait()

    async def come() -> None:
        await begun.wait()
        asyncio.get_running_loop().call_soon(all_there.set)

    work = Batcher(do)
    first = asyncio.create_task(work.take(HOSTS[0]))
    await begun.wait()
    await asyncio.gather(first, *(work.take(host) for host in HOSTS[1:]), come())

    assert parties == ["a", "bcd"]


async def test_a_host_that_fails_stops_no_other() -> None:
    async def do(hosts: Sequence[HostSpec]) -> None:
        raise HostUnfitError("disk full", why="no space left", next_step="Free some space.", host="b")

    work = Batcher(do)
    results = await asyncio.gather(*(work.take(host) for host in HOSTS), return_exceptions=True)

    assert [type(result) for result in results] == [type(None), HostUnfitError, type(None), type(None)]


async def test_error_without_a_host_fails_all_hosts() -> None:
    async def do(hosts: Sequence[HostSpec]) -> None:
        raise ProvisionError("no Ansible", why="it is gone", next_step="Install it.")

    work = Batcher(do)
    results = await asyncio.gather(*(work.take(host) for host in HOSTS), return_exceptions=True)

    assert {type(result) for result in results} == {ProvisionError}
