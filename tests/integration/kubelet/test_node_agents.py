"""What the kubelet reports to users and monitoring agents, and volume fields, on a real containerd."""

import asyncio
from pathlib import Path

import grpc
import pytest

from cluster.api import resources
from cluster.controller_manager.volumes.recycling import recycler_pod
from cluster.kube_proxy.pod_network.cni_configuration import configuration, write_configuration
from cluster.kubelet import kubelet
from cluster.kubelet.generated import pod_resources_pb2 as api
from cluster.kubelet.network import pod_range
from tests.integration.kubelet.claims import VOLUMES, bound_claim, local
from tests.integration.kubelet.node import NodeUnderTest, is_ready, is_running, statuses
from tests.waiting import until

pytestmark = pytest.mark.timeout(180)
PROBED = """
securityContext: {runAsUser: 1001, runAsGroup: 1002}
volumes:
- {name: data, persistentVolumeClaim: {claimName: data}}
- {name: memory, emptyDir: {medium: Memory}}
containers:
- name: main
  command: [sleep, "1000"]
  resources: {limits: {memory: 64Mi}}
  readinessProbe: {exec: {command: [sh, -c, "exit 0"]}, periodSeconds: 1, timeoutSeconds: 10}
  volumeMounts: [{name: data, mountPath: /data}, {name: memory, mountPath: /memory}]
"""


async def page(node: NodeUnderTest, path: str) -> str:
    async with node.session.get(f"{node.url}{path}") as response:
        assert response.status == 200
        return await response.text()


async def test_running_pod_is_reported_with_its_probes_and_resources(node: NodeUnderTest, tmp_path: Path) -> None:
    volume = await bound_claim(node.client, node.namespace, "data", local(tmp_path, node.namespace))
    notes = {"pv.beta.kubernetes.io/gid": "4242", "volume.beta.kubernetes.io/mount-options": "noexec"}
    await node.client.patch(VOLUMES, volume, {"metadata": {"annotations": notes}})
    await node.create("web", PROBED)
    await node.until("web", is_ready)
    assert await node.run("web", ["id", "-G"]) == (0, "1002 4242\n")
    mounts = {line.split()[1]: line for line in (await node.run("web", ["cat", "/proc/mounts"]))[1].splitlines()}
    assert "noexec" in mounts["/data"]
    assert "size=65536k" in mounts["/memory"]
    (series,) = [line for line in (await page(node, "/metrics/probes")).splitlines() if '"successful"' in line]
    assert series.startswith("prober_probe_total{")
    assert all(label in series for label in ('pod="web"', 'container="main"', 'probe_type="Readiness"'))
    assert 'kubernetes_healthcheck{name="ping",type="healthz"} 1' in await page(node, "/metrics/slis")
    socket = f"unix://{node.kubelet.settings.root_dir}/pod-resources/kubelet.sock"
    async with grpc.aio.insecure_channel(socket) as channel:
        listed = api.ListResponse.FromString(await channel.unary_unary("/v1.PodResourcesLister/List")(b"", timeout=30))
    assert [pod_resources.name for pod_resources in listed.pod_resources] == ["web"]
    await node.delete("web")
    await node.until_gone("web")
    await until(lambda: not node.kubelet.workers, "the pod's worker ends")
    assert 'pod="web"' not in await page(node, "/metrics/probes")


async def test_recycler_pod_empties_only_its_volume(node: NodeUnderTest, tmp_path: Path) -> None:
    root = tmp_path / "host"
    data, other = root / "data", root / "other"
    for file in (data / ".hidden", data / "deep" / "file", other / "kept"):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    (data / "link").symlink_to(other)
    name = await bound_claim(node.client, node.namespace, "data", {"hostPath": {"path": str(data)}})
    spec = recycler_pod(await node.client.get(VOLUMES, name), node.namespace)["spec"]
    del spec["containers"][0]["image"]  # the tests' image has the same busybox
    await node.create("recycler", spec)
    await node.until("recycler", lambda pod: pod["status"].get("phase") == "Succeeded")
    assert await asyncio.to_thread(lambda: sorted(root.rglob("*"))) == [data, other, other / "kept"]


async def test_pod_outside_the_nodes_range_gets_a_new_sandbox(
    node: NodeUnderTest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pod_range, "CNI_DIRECTORY", tmp_path)
    monkeypatch.setattr(kubelet, "HOUSEKEEPING_SECONDS", 0.2)
    await node.create("web", 'containers: [{name: main, command: [sleep, "1000"]}]')
    before = (await node.until("web", is_running))["status"]["podIP"]
    await node.client.patch(
        resources.NODES, node.namespace, {"spec": {"podCIDRs": ["10.99.0.0/24"], "podCIDR": "10.99.0.0/24"}}
    )
    write_configuration(tmp_path, configuration(["10.99.0.0/24"], 1500))
    await node.until_event("web", "SandboxChanged", f"Pod IP {before} is outside the node's Pod range 10.99.0.0/24")
    after = await node.until("web", lambda pod: is_running(pod) and pod["status"]["podIP"] != before)
    assert statuses(after)[0]["restartCount"] == 1
