"""A complete kubelet on a real containerd: a static pod runs, is queried, survives a restart and is removed."""

import asyncio
import contextlib
import json
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp

from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.kubelet import Kubelet
from cluster.kubelet.runtime.cri import CriRuntime
from cluster.kubelet.server.app import serving
from tests.integration.kubelet.containerd_host import ContainerdHost
from tests.waiting import until, until_equal

PORT = 31787
POD = """
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: default}
spec:
  terminationGracePeriodSeconds: 1
  volumes:
  - {name: scratch, emptyDir: {medium: Memory}}
  initContainers:
  - name: prepare
    image: hanse.local/busybox:1
    command: [sh, -c, "echo prepared > /scratch/file"]
    volumeMounts: [{name: scratch, mountPath: /scratch}]
  containers:
  - name: main
    image: hanse.local/busybox:1
    command: [sh, -c, "cat /scratch/file; sleep 1000"]
    readinessProbe: {exec: {command: ["true"]}, periodSeconds: 1}
    volumeMounts: [{name: scratch, mountPath: /scratch}]
"""


@contextlib.asynccontextmanager
async def running_kubelet(host: ContainerdHost) -> AsyncIterator[Kubelet]:
    directory = host.directory
    settings = KubeletSettings(
        node_name="n1",
        runtime_endpoint=host.endpoint,
        root_dir=f"{directory}/kubelet",
        log_dir=f"{directory}/logs",
        pod_manifest_path=f"{directory}/static",
        address="127.0.0.1",
        port=PORT,
        healthz_port=0,
        anonymous_auth=True,
        authorization_mode="AlwaysAllow",
    )
    async with CriRuntime(host.endpoint) as runtime:
        kubelet = Kubelet(settings, runtime, None)
        async with serving(kubelet):
            task = asyncio.create_task(kubelet.run())
            try:
                yield kubelet
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)


def is_ready(kubelet: Kubelet) -> bool:
    return any(
        c["type"] == "Ready" and c["status"] == "True"
        for worker in kubelet.workers.values()
        for c in worker.last_status.get("conditions") or ()
    )


async def run_command(session: aiohttp.ClientSession, pod: str, query: str, stdin: bytes) -> dict[int, bytes]:
    """Run a command and return the data received on each channel."""
    url = f"https://127.0.0.1:{PORT}/exec/default/{pod}/main?{query}&input=1&output=1&error=1"
    streams: dict[int, bytes] = {}
    async with session.ws_connect(url, protocols=["v5.channel.k8s.io"]) as socket:
        if stdin:
            await socket.send_bytes(b"\x00" + stdin)
        await socket.send_bytes(bytes([255, 0]))
        async for message in socket:
            streams[message.data[0]] = streams.get(message.data[0], b"") + message.data[1:]
    return streams


async def test_static_pod_lifecycle(host: ContainerdHost) -> None:
    manifest = host.directory / "static" / "web.yaml"
    await asyncio.to_thread(manifest.parent.mkdir)
    await asyncio.to_thread(manifest.write_text, POD)
    async with running_kubelet(host) as kubelet:
        await until(lambda: is_ready(kubelet))
        await _ask(kubelet)
        (worker,) = kubelet.workers.values()
        before = worker.observed.latest("main")
    async with running_kubelet(host) as kubelet:
        await until(lambda: is_ready(kubelet))
        (worker,) = kubelet.workers.values()
        assert worker.observed.latest("main") == before
        await asyncio.to_thread(manifest.unlink)
        await until(lambda: not kubelet.workers)
        assert not await kubelet.runtime.list_sandboxes()
        assert not await asyncio.to_thread(_left, host.directory / "kubelet" / "pods")


def _left(directory: Path) -> list[Path]:
    return list(directory.iterdir())


async def _ask(kubelet: Kubelet) -> None:
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    connector = aiohttp.TCPConnector(ssl=context)
    async with aiohttp.ClientSession(connector=connector) as session:

        async def log() -> str:
            async with session.get(f"https://127.0.0.1:{PORT}/containerLogs/default/web-n1/main") as response:
                return await response.text()

        await until_equal(log, "prepared\n")
        streams = await run_command(session, "web-n1", "command=sh&command=-c&command=echo+e+>%262%3Bexit+7", b"")
        assert streams[2] == b"e\n"
        verdict = json.loads(streams[3])
        assert verdict["details"]["causes"] == [{"reason": "ExitCode", "message": "7"}]
        piped = bytes(range(256)) * 2000
        streams = await run_command(session, "web-n1", "command=cat", piped)
        assert streams[1] == piped
        assert json.loads(streams[3])["status"] == "Success"
        async with session.get(f"https://127.0.0.1:{PORT}/stats/summary") as response:
            pods = (await response.json())["pods"]
        assert [c["name"] for c in pods[0]["containers"]] == ["main"]
