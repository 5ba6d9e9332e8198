"""The watch cache notices that etcd went back to an earlier state, although its cluster ID is the same."""

import asyncio
import contextlib
import shutil
from pathlib import Path

import pytest

from cluster.store.backend import StoreError, put
from cluster.store.cacher import Cacher
from cluster.store.etcd_client import EtcdClient
from tests.integration.conftest import etcd_program
from tests.integration.etcd.trio import Member
from tests.ports import free_ports
from tests.waiting import cancel_and_wait, until, until_equal


@pytest.mark.parametrize("later_writes", [1, 30], ids=["lower revision", "the revision has passed the old one"])
async def test_the_cache_is_reloaded_after_a_restore(tmp_path: Path, later_writes: int) -> None:
    url, hidden_url, peer = (f"http://127.0.0.1:{port}" for port in free_ports(3))

    @contextlib.asynccontextmanager
    async def etcd(folder: str, address: str):
        argv = [
            etcd_program(), f"--data-dir={tmp_path / folder}", f"--listen-client-urls={address}",
            f"--advertise-client-urls={address}", f"--listen-peer-urls={peer}", f"--initial-cluster=default={peer}",
            f"--initial-advertise-peer-urls={peer}", "--heartbeat-interval=10", "--election-timeout=100",
        ]  # fmt: skip
        member = Member("default", address, argv, tmp_path / "log")
        await member.start()
        client = EtcdClient([address])
        try:
            await until(client.current_revision, "etcd", ignore=(StoreError,))
            yield client
        finally:
            await client.close()
            await member.kill()

    async def write(client: EtcdClient, name: bytes, times: int) -> None:
        for _ in range(times):
            await client.txn(
                [], [put(b"/t/things/" + name, b'{"kind":"T","apiVersion":"v1","metadata":{"name":"%s"}}' % name)]
            )

    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback((own := EtcdClient([url])).close)
        cache = Cacher(own, prefix="/t/")
        things = cache.register("things")
        async with etcd("original", url) as client:
            await write(client, b"kept", 1)
            await asyncio.to_thread(shutil.copytree, tmp_path / "original", tmp_path / "copy")
            stack.push_async_callback(cancel_and_wait, asyncio.create_task(cache.run()))
            await write(client, b"lost", 20)
            await until_equal(lambda: cache.revision, 22)
        async with etcd("copy", hidden_url) as client:
            await write(client, b"after", later_writes)
        async with etcd("copy", url):
            await until_equal(lambda: [entry.name for entry in things.entries()], ["after", "kept"])
            assert await cache.catch_up() == cache.revision == 2 + later_writes
