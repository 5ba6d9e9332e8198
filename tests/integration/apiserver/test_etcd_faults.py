"""Tests etcd member crashes, hangs and compaction: clients see a pause, but no lost or duplicate events."""

import asyncio
import contextlib
import shutil
import signal
import sys
import time
from pathlib import Path

import aiohttp
import pytest

from cluster.apiserver import app
from cluster.apiserver.flags.options import Options
from cluster.store.object_store import ObjectStore
from tests.integration.conftest import server_options
from tests.integration.etcd.older import older_etcd
from tests.integration.etcd.trio import CONFIG_MAPS, Etcd, Traffic, client, etcd as etcd, serving
from tests.long_runs import long_run
from tests.waiting import TIMEOUT, until, until_equal


async def writes_succeed(traffic: Traffic) -> None:
    """Wait until the watch has delivered a write that begins after this call."""
    last_begun = traffic.attempted
    await until(lambda: traffic.seen and int(traffic.seen[-1].removeprefix("n")) > last_begun, "a new write is seen")


async def test_each_member_can_crash_and_restart_during_writes_and_a_watch(etcd: Etcd, tmp_path: Path) -> None:
    async with serving(server_options(etcd.urls, tmp_path)) as server, client(server) as session:
        traffic = Traffic(session)
        await traffic.begin()
        await traffic.wait_for_event(time.monotonic(), TIMEOUT)
        for member in etcd.members:
            await member.kill()
            await writes_succeed(traffic)
            await member.start()
            await until(
                lambda: etcd.versions(session), "all members answer", ignore=(aiohttp.ClientError, TimeoutError)
            )
            await writes_succeed(traffic)
        await traffic.end_and_check()
        assert traffic.ended == 0, "the client's watch had to restart"


@long_run
async def test_etcd_is_upgraded_member_by_member_under_load(etcd: Etcd, tmp_path: Path) -> None:
    newer = etcd.members[0].argv[0]
    older = await asyncio.to_thread(older_etcd)
    for member in etcd.members:
        await member.kill()
        with contextlib.suppress(FileNotFoundError):  # it was killed before it created its directory
            await asyncio.to_thread(shutil.rmtree, member.log.parent / member.name)
        member.argv[0] = older
    for member in etcd.members:
        await member.start()
    async with serving(server_options(etcd.urls, tmp_path)) as server, client(server) as session:
        await etcd.leader(session)
        assert await etcd.versions(session) == {"3.4.23"}
        traffic = Traffic(session)
        await traffic.begin()
        await traffic.wait_for_event(time.monotonic(), TIMEOUT)
        for member in etcd.members:
            await member.kill()
            member.argv[0] = newer
            await member.start()
            await etcd.leader(session)
            await traffic.wait_for_event(time.monotonic(), TIMEOUT)
            await asyncio.sleep(1)
        await traffic.end_and_check()
        assert traffic.ended == 0, "the client's watch had to restart"
        assert "3.4.23" not in await etcd.versions(session)

        async def version_is_raised() -> bool:
            async with session.get(f"{etcd.members[0].url}/version") as response:
                return (await response.json())["etcdcluster"] != "3.4.0"

        await until(version_is_raised, "the leader raises the cluster's version")
        # Rollback needs a snapshot, because the older etcd cannot open the newer one's data.
        await etcd.members[0].kill()
        etcd.members[0].argv[0] = older
        await etcd.members[0].start()
        assert etcd.members[0].process is not None
        async with asyncio.timeout(TIMEOUT):
            assert await etcd.members[0].process.wait() != 0


async def test_server_fails_over_from_a_hung_leader(etcd: Etcd, tmp_path: Path) -> None:
    async with serving(server_options(etcd.urls, tmp_path)) as server, client(server) as session:
        leader = await etcd.leader(session)
        # The server is connected to this member.
        ordered = [leader.url, *(member.url for member in etcd.members if member is not leader)]
        async with serving(server_options(",".join(ordered), tmp_path)) as second, client(second) as direct:
            traffic = Traffic(direct)
            await traffic.begin()
            await traffic.wait_for_event(time.monotonic(), TIMEOUT)
            leader.signal(signal.SIGSTOP)
            await writes_succeed(traffic)
            leader.signal(signal.SIGCONT)
            await writes_succeed(traffic)
            await traffic.end_and_check()


async def test_an_open_watch_survives_compaction(etcd_url: str, tmp_path: Path) -> None:
    async with serving(server_options(etcd_url, tmp_path)) as server, client(server) as session:
        traffic = Traffic(session)
        await traffic.begin()
        for _ in range(3):
            await traffic.wait_for_event(time.monotonic(), TIMEOUT)
            await server.backend.compact(await server.backend.current_revision())
        await traffic.end_and_check()
        assert traffic.ended == 0


async def test_etcd_client_certificate_rotates_without_failed_requests(etcd: Etcd, tmp_path: Path) -> None:
    async with serving(server_options(etcd.urls, tmp_path)) as server, client(server) as session:
        traffic = Traffic(session)
        await traffic.begin()
        for _ in range(5):
            await traffic.wait_for_event(time.monotonic(), TIMEOUT)
            await server.backend.use_new_certificate()
        await traffic.end_and_check()
        assert traffic.attempted == len(traffic.acknowledged)
        assert traffic.ended == 0


async def test_shutdown_does_not_wait_for_watches_or_idle_connections(
    etcd_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(app, "DRAIN_SECONDS", 3600.0)
    async with contextlib.AsyncExitStack() as stack:
        running = serving(server_options(etcd_url, tmp_path, "--request-timeout=1h"))
        server = await running.__aenter__()
        session = await stack.enter_async_context(client(server))
        path, timeout = f"{CONFIG_MAPS}?watch=1&timeoutSeconds=300", aiohttp.ClientTimeout(total=None)
        watches = [await stack.enter_async_context(session.get(path, timeout=timeout)) for _ in range(50)]
        others = [await stack.enter_async_context(client(server)) for _ in range(10)]
        for other in others:
            async with other.get("/version") as response:
                await response.read()
        async with asyncio.timeout(TIMEOUT):
            await running.__aexit__(None, None, None)
        for watch in watches:
            await watch.read()  # each watch ends cleanly, not with a broken connection


async def test_three_servers_start_concurrently_and_a_crashed_one_leaves_the_endpoints(
    etcd: Etcd, tmp_path: Path
) -> None:
    async def options(number: int) -> Options:
        directory = tmp_path / str(number)
        await asyncio.to_thread(directory.mkdir)
        return server_options(
            etcd.urls, directory, "--endpoint-reconciler-type=lease", f"--advertise-address=192.0.2.{number}"
        )

    async def addresses(session: aiohttp.ClientSession) -> list[str]:
        async with session.get("/api/v1/namespaces/default/endpoints/kubernetes") as response:
            endpoints = await response.json()
        return [address["ip"] for subset in endpoints.get("subsets") or [] for address in subset["addresses"]]

    async with contextlib.AsyncExitStack() as stack:
        third = await options(3)
        doomed = await asyncio.create_subprocess_exec(
            sys.executable,
            "-m",
            "cluster.apiserver",
            f"--etcd-servers={etcd.urls}",
            "--secure-port=0",
            "--bind-address=127.0.0.1",
            f"--cert-dir={third.cert_dir}",
            f"--token-auth-file={third.token_auth_file}",
            "--authorization-mode=RBAC",
            f"--advertise-address={third.advertise_address}",
        )
        stack.callback(lambda: doomed.kill() if doomed.returncode is None else None)
        starting = [serving(await options(number)) for number in (1, 2)]
        servers = await asyncio.gather(*(stack.enter_async_context(context) for context in starting))
        session = await stack.enter_async_context(client(servers[0]))
        all_addresses = ["192.0.2.1", "192.0.2.2", "192.0.2.3"]
        await until_equal(lambda: addresses(session), all_addresses)
        async with session.get("/apis/rbac.authorization.k8s.io/v1/clusterroles/cluster-admin") as response:
            assert response.status == 200
        # The server crashes: its key is not renewed, and the expiry is noticed immediately.
        doomed.kill()
        await doomed.wait()
        await until_equal(lambda: addresses(session), all_addresses[:2])


async def test_unrenewed_key_expires_with_its_lease(etcd_url: str, tmp_path: Path) -> None:
    async with serving(server_options(etcd_url, tmp_path)) as server:
        store = ObjectStore(server.backend)
        await store.keep("trial", "192.0.2.9", 2)
        assert await store.names("trial") == ["192.0.2.9"]
        async with asyncio.timeout(TIMEOUT):
            while await store.names("trial"):  # noqa: ASYNC110
                await asyncio.sleep(0.2)
