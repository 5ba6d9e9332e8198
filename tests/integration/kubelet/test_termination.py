"""Pod termination at unusual times, kubelet restarts and static pods, on a real containerd."""

import asyncio
import contextlib
import time
from typing import TYPE_CHECKING, Any

import pytest
import yaml

from cluster.api import resources
from cluster.kubelet import kubelet as kubelet_module
from cluster.kubelet.node import registration
from cluster.kubelet.pods import replacements
from cluster.kubelet.server.spdy_status import CUT_OFF_MESSAGE
from cluster.machinery.status_errors import NotFound
from tests.integration.conftest import TOKEN
from tests.integration.kubelet.containerd_host import SHELL_IMAGE, ContainerdHost
from tests.integration.kubelet.node import (
    ENDLESS_GRACE,
    NodeUnderTest,
    condition,
    is_ready,
    is_running,
    running_node,
    state,
    statuses,
    waits_for,
)
from tests.kubectl import KUBECTL
from tests.waiting import TIMEOUT, until

if TYPE_CHECKING:
    from tests.integration.conftest import Api


async def nothing_left(node: NodeUnderTest, uid: str) -> None:
    async with asyncio.timeout(TIMEOUT):
        while True:
            directories = await asyncio.to_thread(_directories, node, uid)
            if not directories and not await node.kubelet.runtime.list_sandboxes(uid):
                break
            await asyncio.sleep(0.1)
    assert not await node.kubelet.runtime.list_containers(uid)


def _directories(node: NodeUnderTest, uid: str) -> list[str]:
    logs = node.host.directory / "logs"
    directories = [p for p in logs.iterdir() if uid in p.name] if logs.exists() else []
    return [str(p) for p in (*directories, node.kubelet.settings.pods_dir / uid) if p.exists()]


async def test_deletion_resumes_after_kubelet_restart(api: "Api", host: ContainerdHost) -> None:
    await api.namespace("end-restart")
    async with running_node(api, host, "end-restart") as node:
        await node.create(
            "slow",
            """
            terminationGracePeriodSeconds: 3
            containers: [{name: main, command: [sh, -c, "trap '' TERM; while :; do sleep 0.2; done"]}]
            """,
        )
        await node.create("stays", "containers: [{name: main, command: [sleep, '1000']}]")
        uid = (await node.until("slow", is_running))["metadata"]["uid"]
        before = statuses(await node.until("stays", is_ready))
        await node.delete("slow")
        await node.until_event("slow", "Killing")
    async with running_node(api, host, "end-restart") as node:
        await node.until_gone("slow")
        await nothing_left(node, uid)
        assert statuses(await node.get("stays")) == before


async def test_pod_deleted_while_kubelet_was_down_is_cleaned_up(api: "Api", host: ContainerdHost) -> None:
    await api.namespace("end-orphan")
    async with running_node(api, host, "end-orphan") as node:
        await node.create("lost", "containers: [{name: main, command: [sleep, '1000']}]")
        uid = (await node.until("lost", is_running))["metadata"]["uid"]
    async with running_node(api, host, "end-other") as other:
        other.namespace = "end-orphan"
        await other.delete("lost", gracePeriodSeconds=0)
    async with running_node(api, host, "end-orphan") as node:
        await nothing_left(node, uid)


async def test_pod_can_be_deleted_while_pulling_or_crashing(api: "Api", host: ContainerdHost) -> None:
    await api.namespace("end-pull")
    connected = asyncio.Event()

    async def say_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connected.set()
        await reader.read()
        with contextlib.suppress(ConnectionError):
            writer.close()

    registry = await asyncio.start_server(say_nothing, "127.0.0.1", 0)
    port = registry.sockets[0].getsockname()[1]
    async with running_node(api, host, "end-pull") as node:
        container = {"name": "main", "image": f"127.0.0.1:{port}/never:1"}
        grace = {"terminationGracePeriodSeconds": ENDLESS_GRACE}
        pulling = await node.create("pulls", {"containers": [container], **grace})
        crashing = await node.create("crashes", {"containers": [{"name": "main", "command": ["false"]}], **grace})
        await asyncio.wait_for(connected.wait(), TIMEOUT)
        await node.until("crashes", waits_for("CrashLoopBackOff"))
        await node.delete("pulls")
        await node.delete("crashes")
        await node.until_gone("pulls")
        await node.until_gone("crashes")
        for pod in (pulling, crashing):
            await nothing_left(node, pod["metadata"]["uid"])
    registry.close()


STATIC = f"""
apiVersion: v1
kind: Pod
metadata: {{name: web, namespace: end-static, labels: {{v: "%s"}}}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{{name: main, image: "{SHELL_IMAGE}", command: [sleep, "1000"]}}]
"""


async def test_mirror_pod_follows_static_pod_manifest(
    api: "Api", host: ContainerdHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kubelet_module, "STATIC_SECONDS", 0.5)
    await api.namespace("end-static")
    manifest = host.directory / "static" / "web.yaml"
    await asyncio.to_thread(manifest.parent.mkdir)
    await asyncio.to_thread(manifest.write_text, STATIC % "1")
    name = "web-end-static"
    async with running_node(api, host, "end-static", pod_manifest_path=str(manifest.parent)) as node:
        await node.until_new(name, "")
        mirror = await node.until(name, is_ready)
        assert mirror["metadata"]["annotations"]["kubernetes.io/config.source"] == "file"
        assert mirror["metadata"]["ownerReferences"][0]["kind"] == "Node"
        first = statuses(mirror)[0]["containerID"]
        await node.delete(name, gracePeriodSeconds=0)  # deleting the mirror does not stop the pod
        await node.until_new(name, mirror["metadata"]["uid"])
        again = await node.until(name, is_ready)
        assert statuses(again)[0]["containerID"] == first
        await asyncio.to_thread(manifest.write_text, STATIC % "2")
        await node.until_new(name, again["metadata"]["uid"])
        changed = await node.until(name, lambda p: p["metadata"]["labels"]["v"] == "2" and is_ready(p))
        assert statuses(changed)[0]["containerID"] != first
        await asyncio.to_thread(manifest.unlink)
        await node.until_gone(name)
        await until(lambda: not node.kubelet.workers, "the Pod's worker to end")
        assert not await node.kubelet.runtime.list_sandboxes()
        with pytest.raises(NotFound):
            await node.get(name)


async def test_pod_copied_from_a_static_pod_is_an_ordinary_pod(api: "Api", host: ContainerdHost) -> None:
    await api.namespace("end-copied")
    async with running_node(api, host, "end-copied") as node:
        await node.create("web", yaml.safe_load(STATIC)["spec"], annotations={"kubernetes.io/config.source": "file"})
        await node.until("web", is_ready)
        await node.delete("web")
        await node.until_gone("web")


async def test_restarted_kubelet_sees_crashed_pod(api: "Api", host: ContainerdHost) -> None:
    await api.namespace("end-state")
    async with running_node(api, host, "end-state") as node:
        await node.create("once", "restartPolicy: Never\ncontainers: [{name: main, command: [sh, -c, 'exit 4']}]")
        pod = await node.until("once", lambda p: p["status"].get("phase") == "Failed")
    async with running_node(api, host, "end-state") as node:
        await until(lambda: node.worker("once").has_ended, "the kubelet to handle the Pod", ignore=(KeyError,))
        after: Any = await node.get("once")
        assert state(after)["terminated"] == state(pod)["terminated"]
        assert len(await node.kubelet.runtime.list_containers(pod["metadata"]["uid"])) == 1
        await node.client.delete(resources.PODS, "once", namespace=node.namespace)
        await node.until_gone("once")
        await nothing_left(node, pod["metadata"]["uid"])


async def test_containers_survive_containerd_kill(
    api: "Api", host: ContainerdHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    await api.namespace("end-runtime")
    async with running_node(api, host, "end-runtime") as node:

        async def until_ready(status: str) -> None:
            async with asyncio.timeout(TIMEOUT):
                while True:
                    obj = await node.client.get(resources.NODES, node.kubelet.settings.node_name)
                    if condition(obj, "Ready") == status:
                        return
                    await asyncio.sleep(0.1)

        await node.create("through", "containers: [{name: main, command: [sleep, '1000']}]")
        before = await node.until("through", is_ready)
        await until_ready("True")

        monkeypatch.setattr(registration, "RUNTIME_RESTART_SECONDS", TIMEOUT)
        host.kill()
        try:
            await until(lambda: node.kubelet.registration.runtime_error, "the kubelet to notice")
        finally:
            host.start()
        await until(lambda: not node.kubelet.registration.runtime_error, "the runtime to respond")
        own = await node.client.get(resources.NODES, node.kubelet.settings.node_name)
        assert condition(own, "Ready") == "True"
        assert (await node.get("through"))["status"]["conditions"] == before["status"]["conditions"]

        monkeypatch.setattr(registration, "RUNTIME_RESTART_SECONDS", 0.0)
        host.kill()
        try:
            await until_ready("False")
        finally:
            host.start()

        began = time.monotonic()
        await until_ready("True")
        print(f"Ready {time.monotonic() - began:.1f} s after the runtime was back")
        assert await node.run("through", ["true"]) == (0, "")
        [now] = statuses(await node.get("through"))
        [was] = statuses(before)
        assert (now["containerID"], now["restartCount"]) == (was["containerID"], 0)


async def test_pod_stays_ready_during_image_change(node: NodeUnderTest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replacements, "MAX_DELAY", TIMEOUT)
    await node.create("changing", "containers: [{name: main, command: [sleep, '1000']}]")
    by_digest = (await node.until("changing", is_ready))["status"]["containerStatuses"][0]["imageID"]
    other = {"spec": {"containers": [{"name": "main", "image": by_digest}]}}
    changed = await node.client.patch(
        resources.PODS, "changing", other, namespace=node.namespace, patch_type="strategic"
    )
    since = changed["metadata"]["resourceVersion"]
    watch = node.client.watch(resources.PODS, namespace=node.namespace, resource_version=since)
    async with asyncio.timeout(TIMEOUT), contextlib.aclosing(watch):
        async for event in watch:
            if event.object["metadata"].get("name") == "changing":
                [main] = event.object["status"]["containerStatuses"]
                assert main["ready"], main
                if main["restartCount"]:
                    break


async def test_exec_that_is_cut_off_by_a_restart_of_containerd_fails(
    api: "Api", host: ContainerdHost, tmp_path
) -> None:
    await api.namespace("cut-off")
    async with running_node(api, host, "cut-off") as node:
        await node.create("box", "containers: [{name: main, command: [sleep, '1000']}]")
        await node.until("box", is_running)

        async def start(script: str, websockets: str) -> asyncio.subprocess.Process:
            login = f"--server={node.client.server}", f"--token={TOKEN}", "--insecure-skip-tls-verify"
            return await asyncio.create_subprocess_exec(
                *(KUBECTL, *login, "-n", node.namespace, "exec", "-i", "box", "--", "sh", "-c", script),
                env={"HOME": str(tmp_path), "KUBECTL_REMOTE_COMMAND_WEBSOCKETS": websockets},
                **dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE),
            )

        running = []
        for websockets in ("true", "false"):
            for code in (0, 9):
                counting = await start(f"sleep 1; wc -c; exit {code}", websockets)
                output, errors = await counting.communicate(bytes(20_000_000))
                assert (output, counting.returncode) == (b"20000000\n", code), errors
            running.append(await start("echo started; sleep 1000", websockets))
            assert await running[-1].stdout.readline() == b"started\n"
        host.kill()
        try:
            results = [((await kubectl.communicate())[1].decode(), kubectl.returncode) for kubectl in running]
        finally:
            host.start()
        assert [(CUT_OFF_MESSAGE in errors, code) for errors, code in results] == [(True, 1)] * 2, results
        await node.delete("box", gracePeriodSeconds=1)
        await node.until_gone("box")
