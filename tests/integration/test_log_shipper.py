"""The log shipper process loses no lines when it is killed or its receiver fails."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import orjson
import pytest
from aiohttp import web

from cluster.api import resources
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.single_process.control_plane import Settings, running

LINES = 3000


class Receiver:
    """Receives JSON lines, and fails intermittently."""

    def __init__(self) -> None:
        self.got: list[dict[str, Any]] = []
        self.requests = 0
        self.changed = asyncio.Condition()

    async def take(self, request: web.Request) -> web.Response:
        body = await request.read()  # aiohttp decompresses the body
        self.requests += 1
        if self.requests % 3 == 1:
            return web.Response(status=503)
        async with self.changed:
            self.got += [orjson.loads(line) for line in body.splitlines()]
            self.changed.notify_all()
        return web.Response()

    async def wait_for(self, lines: int) -> None:
        async with asyncio.timeout(60), self.changed:
            await self.changed.wait_for(lambda: len({line["message"] for line in self.got}) >= lines)


@pytest.fixture
async def receiver() -> AsyncIterator[tuple[Receiver, int]]:
    collector, app = Receiver(), web.Application()
    app.router.add_post("/logs", collector.take)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    yield collector, runner.addresses[0][1]
    await runner.cleanup()


@contextlib.asynccontextmanager
async def shipping(*flags: str) -> AsyncIterator[asyncio.subprocess.Process]:
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", "cluster.log_shipper", *flags)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


@pytest.mark.timeout(300)
async def test_lines_arrive_with_pod_metadata_after_the_shipper_is_killed(
    receiver: tuple[Receiver, int], tmp_path: Path
) -> None:
    collector, port = receiver
    async with running(Settings(secure_port=0)) as plane, ApiClient(load_kubeconfig(plane.kubeconfig)) as client:
        spec = {"nodeName": "n1", "containers": [{"name": "main", "image": "web:1"}]}
        metadata = {"name": "web", "namespace": "default", "labels": {"app": "shop", "hash": "x"}}
        account = {
            "apiVersion": "v1",
            "kind": "ServiceAccount",
            "metadata": {"name": "default", "namespace": "default"},
        }
        await client.create(resources.SERVICE_ACCOUNTS, account)
        pod = await client.create(
            resources.PODS, {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        )
        folder = tmp_path / "pods" / f"default_web_{pod['metadata']['uid']}" / "main"
        folder.mkdir(parents=True)
        flags = (
            f"--to=http://127.0.0.1:{port}/logs", f"--kubeconfig={plane.kubeconfig}", "--hostname-override=n1",
            f"--pod-logs-dir={tmp_path / 'pods'}", f"--state-dir={tmp_path / 'state'}",
            "--metrics-bind-address=127.0.0.1:0", "--cluster-name=prod",
        )  # fmt: skip

        def write(first: int) -> None:
            lines = [f"2026-12-22T06:00:00.{n:09d}Z stdout F {n} Grüße\n" for n in range(first, first + LINES)]
            (folder / "0.log").write_text("".join(lines))

        write(0)
        async with shipping(*flags):
            await collector.wait_for(1)
        (folder / "0.log").rename(folder / "0.log.20261222-060000")
        write(LINES)
        async with shipping(*flags) as process:
            await collector.wait_for(2 * LINES)
            process.terminate()
            assert await process.wait() == 0
    assert {line["message"] for line in collector.got} == {f"{n} Grüße" for n in range(2 * LINES)}
    record = collector.got[0]
    assert (record["@timestamp"], record["cluster"]) == ("2026-12-22T06:00:00.000000000Z", "prod")
    assert record["kubernetes"] == {
        "namespace_name": "default",
        "pod_name": "web",
        "pod_id": pod["metadata"]["uid"],
        "container_name": "main",
        "container_image": "web:1",
        "host": "n1",
        "labels": {"app": "shop"},
    }
