"""
The store's client against real etcd servers: TLS with client certificates, large pages, long watches, restarts.

The tests also run against Debian 12's etcd 3.4, or the program in HANSE_ETCD_34, because adopted clusters may use it.
"""

import asyncio
import contextlib
import datetime as dt
import os
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from cluster.store import etcd_client
from cluster.store.backend import compare_mod, get, put, range_end
from cluster.store.cacher import Cacher
from cluster.store.etcd_client import EtcdClient, EtcdError, EtcdTLS
from cluster.store.paging import read_pages
from tests.integration.conftest import etcd_program
from tests.integration.etcd.older import older_etcd
from tests.ports import free_ports
from tests.waiting import TIMEOUT, cancel_and_wait, until


@dataclass
class Server:
    argv: list[str]
    url: str
    identity: Path
    process: asyncio.subprocess.Process | None = None

    async def start(self) -> None:
        with (self.identity / "log").open("ab") as log:
            self.process = await asyncio.create_subprocess_exec(*self.argv, stdout=log, stderr=log)

    async def stop(self, *, kill: bool = False) -> None:
        assert self.process is not None
        if kill:
            self.process.kill()
        else:
            self.process.terminate()
        await self.process.wait()

    def client(self, name: str = "client") -> EtcdClient:
        return EtcdClient(
            [self.url], EtcdTLS(*(str(self.identity / f) for f in ("ca.crt", f"{name}.crt", f"{name}.key")))
        )


@pytest.fixture(params=["default", "3.4"])
async def server(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Server]:
    program = etcd_program() if request.param == "default" else os.environ.get("HANSE_ETCD_34") or older_etcd()
    now = dt.datetime.now(dt.UTC)
    authority, stranger = (make_authority(name, now=now) for name in ("etcd-ca", "another-ca"))
    (tmp_path / "ca.crt").write_bytes(authority.certificate_pem)
    for name, signer in (("server", authority), ("client", authority), ("stranger", stranger)):
        content = CertificateContent(name, ip_addresses=("127.0.0.1",), usages=(Usage.SERVER, Usage.CLIENT))
        pair = issue_key_pair(signer, content, now=now)
        (tmp_path / f"{name}.crt").write_bytes(pair.certificate_pem)
        (tmp_path / f"{name}.key").write_bytes(pair.key_pem)
    client, peer = free_ports(2)
    url, peer_url = f"https://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
    argv = [
        program, f"--data-dir={tmp_path / 'data'}", f"--listen-client-urls={url}", f"--advertise-client-urls={url}",
        f"--listen-peer-urls={peer_url}", f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster=default={peer_url}", "--log-level=error", f"--trusted-ca-file={tmp_path / 'ca.crt'}",
        "--client-cert-auth", f"--cert-file={tmp_path / 'server.crt'}", f"--key-file={tmp_path / 'server.key'}",
    ]  # fmt: skip
    running = Server(argv, url, tmp_path)
    await running.start()
    try:
        yield running
    finally:
        if running.process is not None and running.process.returncode is None:
            await running.stop(kill=True)


async def until_served(client: EtcdClient) -> None:
    async with asyncio.timeout(TIMEOUT):
        while True:
            try:
                await client.status()
            except EtcdError:
                await asyncio.sleep(0.05)
            else:
                return


async def test_writes_reads_and_a_watch_over_tls(server: Server) -> None:
    client = server.client()
    await until_served(client)
    big = bytes(1_000_000)
    keys = [b"/t/%03d" % at for at in range(40)]
    responses = await asyncio.gather(
        *(client.commit([compare_mod(key, 0)], [put(key, big)], [get(key)]) for key in keys)
    )
    assert all(response.succeeded for response, _ in responses)

    taken, _ = await client.commit([compare_mod(keys[0], 0)], [put(keys[0], b"")], [get(keys[0])])
    assert not taken.succeeded
    assert taken.responses[0].response_range.kvs[0].value == big

    # 40 MB in one message, and again through a watch: both above every window of flow control.
    page = await client.range(b"/t/", range_end(b"/t/"))
    assert [kv.key for kv in page.kvs] == keys
    assert all(kv.value == big for kv in page.kvs)
    seen, revisions = 0, []
    async for response in client.watch(b"/t/", range_end(b"/t/"), 2, lambda _: None):
        revisions += [event.kv.mod_revision for event in response.events]
        seen += len(response.events)
        if seen == len(keys):
            break
    assert revisions == sorted(revisions)

    await client.compact(await client.current_revision())
    with pytest.raises(EtcdError) as raised:
        async for _ in client.watch(b"/t/", range_end(b"/t/"), 2, lambda _: None):
            pass
    assert raised.value.compacted
    with pytest.raises(EtcdError) as raised:
        await client.range(b"/t/", revision=3)
    assert raised.value.compacted
    await client.close()


async def test_untrusted_client_is_rejected_with_reason(server: Server) -> None:
    known = server.client()
    await until_served(known)
    await known.close()

    client = server.client("stranger")
    with pytest.raises(EtcdError) as raised:
        await client.txn([], [put(b"a", b"b")])
    assert not raised.value.ambiguous
    assert "UNKNOWN_CA" in str(raised.value) or "CERTIFICATE" in str(raised.value)
    await client.close()


async def test_cache_loads_a_resource_that_is_registered_between_two_pages(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = server.client()
    await until_served(client)
    value = b'{"kind":"Thing","apiVersion":"v1","metadata":{"name":"a"}}'
    values = {b"added/a": value, b"added/b": value, b"added/c": value, b"known/a": value, b"known/b": b"corrupt"}
    await client.txn([], [put(b"/paged/" + key, content) for key, content in values.items()])
    cache = Cacher(client, prefix="/paged/")
    known, read_page = cache.register("known"), client.range

    async def register_after_first_page(key: bytes, *arguments, **options):
        if key != b"/paged/":
            cache.register("added")
        return await read_page(key, *arguments, **options)

    monkeypatch.setattr("cluster.store.cacher.LOAD_PAGE", 2)
    monkeypatch.setattr(client, "range", register_after_first_page)
    running = asyncio.create_task(cache.run())
    await cache.wait_ready()
    await cancel_and_wait(running)
    await client.close()

    assert len(cache.register("added")) == 3
    assert (len(known), list(known.unreadable)) == (1, ["b"])


async def test_pages_are_read_at_one_revision_and_the_reader_can_stop_early(server: Server) -> None:
    client = server.client()
    await until_served(client)
    keys = [b"/pages/%d" % number for number in range(5)]
    await client.txn([], [put(key, b"old") for key in keys])

    pairs = []
    async for page in read_pages(client, b"/pages/", 2):
        pairs += [(kv.key, kv.value) for kv in page.kvs]
        await client.txn([], [put(keys[-1], b"new")])
    assert pairs == [(key, b"old") for key in keys]

    before = asyncio.all_tasks()
    async with contextlib.aclosing(read_pages(client, b"/pages/", 2)) as pages:
        await anext(pages)
        (reading,) = asyncio.all_tasks() - before
    await until(reading.cancelled, "the end of the request for the next page")
    await client.close()


async def test_calls_and_cache_survive_etcd_restart(server: Server) -> None:
    client = server.client()
    await until_served(client)
    cache = Cacher(client, prefix="/t/")
    things = cache.register("things")
    running = asyncio.create_task(cache.run())
    await cache.wait_ready()
    value = b'{"kind":"Thing","apiVersion":"v1","metadata":{"name":"%s"}}'
    await client.txn([], [put(b"/t/things/a", value % b"a")])
    await cache.catch_up()
    assert things.get("", "a") is not None
    for kill, name in ((False, b"b"), (True, b"c")):
        await server.stop(kill=kill)
        with pytest.raises(EtcdError):  # until the client has seen its connection close, a write is rightly ambiguous
            await client.status()
        with pytest.raises(EtcdError) as raised:
            await client.txn([], [put(b"/t/things/lost", value % b"lost")])
        assert not raised.value.ambiguous
        await server.start()
        await until_served(client)
        await client.txn([], [put(b"/t/things/" + name, value % name)])
        async with asyncio.timeout(TIMEOUT):
            while things.get("", name.decode()) is None:  # noqa: ASYNC110
                await asyncio.sleep(0.02)
    # Keys outside the cache's prefix move the store's revision; a consistent read waits for exactly that one.
    await client.txn([], [put(b"/elsewhere", b"")])
    assert await cache.catch_up() >= await client.current_revision()
    assert sorted(entry.name for entry in things.entries()) == ["a", "b", "c"]
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    await client.close()


async def test_idle_watch_stays_connected(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keepalive pings respect etcd's minimum interval. Three early pings would close the connection."""
    await server.stop()
    server.argv.append("--grpc-keepalive-min-time=1s")  # 5 s by default
    await server.start()
    monkeypatch.setattr(etcd_client, "KEEPALIVE", 1.2)
    client = server.client()
    await until_served(client)
    opened = asyncio.Event()

    async def watch() -> None:
        async for response in client.watch(b"/t/", range_end(b"/t/"), 0, lambda _: None):
            if response.created:
                opened.set()

    task = asyncio.create_task(watch())
    await opened.wait()
    await asyncio.sleep(6)  # four pings
    assert not task.done()
    assert await client.current_revision() > 0
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    await client.close()
