"""CSI volumes on a real containerd: file system, raw block and inline volumes, and expansion."""

import asyncio
import contextlib
from pathlib import Path

import pytest

from cluster.api import resources
from cluster.api.storage.attachments import attachment_name, name_on_node
from cluster.kubelet.csi.attachments import ATTACHMENTS
from cluster.kubelet.csi.node_objects import CSI_NODES
from cluster.kubelet.csi.volumes import DRIVER_OBJECTS
from cluster.kubelet.volumes.mounts import mounts_below
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from tests.csi_driver import NAME, DirectoryDriver
from tests.integration.kubelet.claims import CLAIMS, VOLUMES, bound_claim
from tests.integration.kubelet.node import NodeUnderTest, is_running
from tests.waiting import TIMEOUT

POD = """
securityContext: {runAsUser: 1001, fsGroup: 2002}
volumes:
- {name: files, persistentVolumeClaim: {claimName: files}}
- {name: disk, persistentVolumeClaim: {claimName: disk}}
- {name: own, csi: {driver: directories.csi.test, volumeAttributes: {a: b}}}
containers:
- name: main
  command: [sleep, "1000"]
  volumeMounts: [{name: files, mountPath: /files, subPath: part}, {name: own, mountPath: /own}]
  volumeDevices: [{name: disk, devicePath: /dev/disk}]
"""


def _volume(handle: str) -> Object:
    return {"csi": {"driver": NAME, "volumeHandle": handle, "fsType": "ext4"}}


async def _registered(node: NodeUnderTest) -> list[Object]:
    async with asyncio.timeout(TIMEOUT):
        while True:
            with contextlib.suppress(NotFound):
                csi_node = await node.client.get(CSI_NODES, node.namespace)
                if drivers := csi_node["spec"].get("drivers"):
                    return list(drivers)
            await asyncio.sleep(0.1)


async def _attach(node: NodeUnderTest, handle: str, volume: str) -> None:
    """Attach a volume as the attach/detach controller and an external-attacher would."""
    name = attachment_name(handle, NAME, node.namespace)
    spec = {"attacher": NAME, "nodeName": node.namespace, "source": {"persistentVolumeName": volume}}
    await node.client.create(ATTACHMENTS, {"metadata": {"name": name}, "spec": spec})
    status = {"status": {"attached": True, "attachmentMetadata": {"disk": "sdb"}}}
    await node.client.patch(ATTACHMENTS, name, status, subresource="status")


@pytest.fixture
async def driver(node: NodeUnderTest):
    rules = {"podInfoOnMount": True, "fsGroupPolicy": "File", "volumeLifecycleModes": ["Persistent", "Ephemeral"]}
    await node.client.create(DRIVER_OBJECTS, {"metadata": {"name": NAME}, "spec": rules})
    async with DirectoryDriver(Path(node.kubelet.settings.root_dir)).running() as running:
        yield running
    await node.client.delete(DRIVER_OBJECTS, NAME)


@pytest.mark.timeout(180)
async def test_filesystem_block_and_expanded_volumes(node: NodeUnderTest, driver: DirectoryDriver) -> None:
    (entry,) = await _registered(node)
    assert (entry["nodeID"], entry["allocatable"]) == ("node-1", {"count": 7})
    files, disk = f"files-{node.namespace}", f"disk-{node.namespace}"
    volume = await bound_claim(node.client, node.namespace, "files", _volume(files))
    await bound_claim(node.client, node.namespace, "disk", _volume(disk), volumeMode="Block")
    await node.create("db", POD)
    for handle, name in ((files, volume), (disk, f"{node.namespace}-disk")):
        await _attach(node, handle, name)
    names = [name_on_node(NAME, handle) for handle in (disk, files)]
    attached = {"status": {"volumesAttached": [{"name": name, "devicePath": ""} for name in names]}}
    await node.client.patch(resources.NODES, node.namespace, attached, subresource="status")
    pod = await node.until("db", is_running)
    assert (await node.client.get(resources.NODES, node.namespace))["status"]["volumesInUse"] == names
    command = "echo row > /files/table && echo x > /own/file && test -b /dev/disk && id -G"
    assert await node.run("db", ["sh", "-c", command]) == (0, "0 2002\n")
    own = next(r for r in driver.requests if r.volume_id.startswith("csi-"))
    assert (own.volume_context["a"], own.volume_context["csi.storage.k8s.io/pod.name"]) == ("b", "db")

    await node.client.patch(VOLUMES, volume, {"spec": {"capacity": {"storage": "2Gi"}}})
    await node.worker("db").refresh_volumes()
    claim = await node.client.get(CLAIMS, "files", namespace=node.namespace)
    assert (claim["status"]["capacity"]["storage"], driver.calls[-1]) == ("2Gi", "Expand")

    await node.delete("db")
    await node.until_gone("db")
    assert (driver.published, driver.staged, driver.refusals) == ({}, {}, [])
    root = Path(node.kubelet.settings.root_dir)
    assert not [point for point in mounts_below(root) if "csi" in point]
    assert not (node.kubelet.settings.pods_dir / pod["metadata"]["uid"]).exists()
    assert not (await node.client.get(resources.NODES, node.namespace))["status"].get("volumesInUse")
