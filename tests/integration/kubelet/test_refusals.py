"""Rejection of unsupported pods and enforcement of disk limits, on a real containerd."""

import asyncio

import aiohttp
import pytest

from cluster.api import resources
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest
from tests.integration.conftest import TOKEN
from tests.integration.kubelet.containerd_host import SHELL_IMAGE
from tests.integration.kubelet.node import NodeUnderTest, is_ready, state, statuses, waits_for
from tests.waiting import until_equal


async def test_unavailable_isolation_is_rejected(node: NodeUnderTest) -> None:
    runtime: Object = {"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": node.namespace}}
    await node.client.create(resources.named("runtimeclasses.node.k8s.io"), {**runtime, "handler": "gvisor"})
    containers = [{"name": "main", "command": ["sleep", "9"]}]
    await node.create("kernel", {"runtimeClassName": node.namespace, "containers": containers})
    await node.create("users", {"hostUsers": False, "containers": containers})
    await node.until_event("kernel", "FailedCreatePodSandBox", "gvisor")
    await node.until_event("users", "FailedCreatePodSandBox", "runtime does not support user namespaces")
    for name in ("kernel", "users"):
        assert (await node.get(name))["status"]["phase"] == "Pending"


async def test_pod_over_its_disk_limit_is_evicted(node: NodeUnderTest) -> None:
    await node.create(
        "cache-full",
        """
        containers:
        - name: main
          command: [sh, -c, "dd if=/dev/zero of=/cache/f bs=1M count=6; sleep 600"]
          volumeMounts: [{name: d, mountPath: /cache}]
        volumes: [{name: d, emptyDir: {sizeLimit: 2Mi}}]
        """,
    )
    pod = await node.until("cache-full", lambda p: p["status"].get("phase") == "Failed")
    assert pod["status"]["reason"] == "Evicted"
    assert pod["status"]["message"] == 'Usage of EmptyDir volume "d" exceeds the limit "2Mi". '


async def test_restarted_container_sees_changed_file(node: NodeUnderTest) -> None:
    maps = resources.named("configmaps")
    settings: Object = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "cfg"}, "data": {"db": "old\n"}}
    await node.client.create(maps, settings, namespace=node.namespace)
    await node.create(
        "reads",
        """
        containers:
        - name: main
          command: [sh, -c, "cat /etc/db; touch /tmp/read; until test -e /tmp/end; do sleep 0.1; done"]
          readinessProbe: {exec: {command: [test, -e, /tmp/read]}, periodSeconds: 1}
          volumeMounts: [{name: cfg, mountPath: /etc/db, subPath: db}]
        volumes: [{name: cfg, configMap: {name: cfg}}]
        """,
    )
    await node.until("reads", is_ready)
    await node.client.patch(maps, "cfg", {"data": {"db": "new\n"}}, namespace=node.namespace)
    await asyncio.sleep(5.1)  # ConfigMaps are cached for 5 s
    await node.run("reads", ["touch", "/tmp/end"])
    await node.until("reads", lambda p: is_ready(p) and statuses(p)[0]["restartCount"] == 1)
    await until_equal(lambda: node.log("reads"), "new\n")
    assert await node.log("reads", query="previous=true") == "old\n"


async def test_apiserver_explains_missing_log_and_serves_logs_over_websocket(node: NodeUnderTest) -> None:
    await node.create("absent", "containers: [{name: main, image: 'hanse.local/absent:1', imagePullPolicy: Never}]")
    await node.until("absent", waits_for("ErrImageNeverPull"))
    with pytest.raises(BadRequest, match='"main" in pod "absent" is waiting to start: ErrImageNeverPull'):
        await node.client.get(resources.PODS, "absent", namespace=node.namespace, subresource="log")
    await node.create("talks", "containers: [{name: main, command: [sh, -c, 'echo alive; sleep 1000']}]")
    pod = await node.until("talks", is_ready)
    assert "running" in state(pod)
    await until_equal(lambda: node.log("talks"), "alive\n")
    url = f"{node.client.server}/api/v1/namespaces/{node.namespace}/pods/talks"
    headers = {"Authorization": f"Bearer {TOKEN}"}
    async with node.session.ws_connect(f"{url}/log?container=main", headers=headers) as socket:
        assert b"".join([m.data async for m in socket if m.type is aiohttp.WSMsgType.BINARY]) == b"alive\n"
    query = "command=echo&command=hi&stdout=true&stderr=true"
    async with node.session.ws_connect(f"{url}/exec?{query}", headers=headers, protocols=["channel.k8s.io"]) as socket:
        assert [m.data async for m in socket if len(m.data) > 1] == [b"\x01hi\n"]


async def test_image_volume(node: NodeUnderTest) -> None:
    volume = {"name": "files", "image": {"reference": SHELL_IMAGE, "pullPolicy": "IfNotPresent"}}
    mounts = [{"name": "files", "mountPath": "/image"}, {"name": "files", "mountPath": "/programs", "subPath": "bin"}]
    container = {"name": "main", "command": ["sleep", "1000"], "volumeMounts": mounts}
    await node.create("shows", {"containers": [container], "volumes": [volume]})
    await node.until("shows", is_ready)
    code, output = await node.run("shows", ["sh", "-c", "ls /image/bin/sh /programs/sh && ! touch /image/x"])
    assert (code, output.split()[:2]) == (0, ["/image/bin/sh", "/programs/sh"])
