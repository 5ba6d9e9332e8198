"""Many volumes that are copied together on real Btrfs file systems."""

import asyncio
import os
import signal
from unittest import mock

import pytest

from cluster.data.copies.instant.exchanges import Exchanges
from cluster.data.copies.instant.relay import Relay
from cluster.data.errors import BackupError
from cluster.machinery.status_errors import BadRequest
from tests.copies.sites import MIB, Claims, running_site, sh, transfer
from tests.waiting import until

pytestmark = pytest.mark.timeout(300)

CLAIMS, DISK = ("one", "two", "three"), ("btrfs", "400M")


@pytest.fixture
async def sites(tmp_path):
    async with running_site(tmp_path / "east", disk=DISK) as east, running_site(tmp_path / "west", disk=DISK) as west:
        for claim in CLAIMS:
            sh("head -c 200k /dev/urandom > log", await east.make(claim, 16 * MIB))
            await west.make(claim, 16 * MIB)
        yield east, west


async def run_pass(east, west, name):
    """Change and copy each claim, and return the bytes that were sent."""
    exchanges = Exchanges()

    async def update(claim):
        source, target = (Claims(site.client, "default", exchanges) for site in (east, west))
        await source.take([claim], name)
        await (relay := Relay(source, target)).send(claim, claim, name)
        for end in (source, target):
            await end.prune([claim], "", [name])
        return relay.sent

    for claim in CLAIMS:
        sh(f"echo {claim} {name} >> log", east.files(claim))
    sent = sum(await asyncio.gather(*map(update, CLAIMS)))
    for claim in CLAIMS:
        assert (west.files(claim, name) / "log").read_bytes() == (east.files(claim) / "log").read_bytes()
        assert await east.names(claim) == await west.names(claim) == [name]
    return sent


async def test_passes_send_only_differences_also_after_a_restart_of_either_node(sites):
    assert await run_pass(*sites, "first") > 600_000
    for number, site in enumerate(sites):
        site.kill()
        site.start()
        assert await run_pass(*sites, f"copy-{number}") < 30_000


async def test_calls_share_a_request_and_fail_separately(sites):
    client = sites[0].client
    copies, calls = Claims(client, "default", Exchanges()), {"one": "a", "absent": "a", "two": "A", "three": "b"}
    with mock.patch.object(client, "request", wraps=client.request) as request:
        taking = (copies.take([claim], name) for claim, name in calls.items())
        first, absent, invalid, last = await asyncio.gather(*taking, return_exceptions=True)
    assert request.call_count == 1
    assert ("has no Btrfs volume" in str(absent), "lowercase" in str(invalid)) == (True, True)
    assert first.files["one"].bytes == last.files["three"].bytes == 200 * 1024
    assert [await copies.names(claim) for claim in CLAIMS] == [["a"], [], ["b"]]
    with pytest.raises(BadRequest, match="not a list of requests"):
        await client.request("PUT", "/hanse/batch", body=b"[1]")


async def test_copies_continue_after_a_receiver_and_its_launcher_are_killed(sites):
    east, west = sites

    def children(pid):
        return list(map(int, sh(f"pgrep --parent {pid} --runstates R,S,D || true").split()))

    async def killing(chunks):
        yield await anext(chunks)
        await until(lambda: children(launcher), "the receiver runs", timeout=60)
        for pid in (launcher, *children(launcher)):
            os.kill(pid, signal.SIGKILL)
        async for chunk in chunks:
            yield chunk

    await run_pass(east, west, "a")
    (launcher,) = children(west.process.pid)
    await east.take(["one"], "b")
    with pytest.raises(BackupError, match="the receiver was killed"):
        await transfer(east, west, "one", "b", "a", killing)
    assert await west.names("one") == ["a"]
    await run_pass(east, west, "c")
