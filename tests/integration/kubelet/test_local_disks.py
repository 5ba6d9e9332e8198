"""Disk-backed `local` volumes: size limits, expansion and raw block devices."""

from pathlib import Path

import pytest

from cluster.kubelet.volumes.loop_devices import device_of
from tests.integration.kubelet.claims import bound_claim, local
from tests.integration.kubelet.node import NodeUnderTest, is_running

MIB = 2**20
WRITER = """
securityContext: {runAsUser: 1001, runAsGroup: 1001, fsGroup: 2002}
volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
containers:
- name: main
  command: [sleep, "1000"]
  volumeMounts: [{name: data, mountPath: /data}]
"""
RAW = """
volumes: [{name: data, persistentVolumeClaim: {claimName: raw}}]
containers:
- name: main
  command: [sleep, "1000"]
  volumeDevices: [{name: data, devicePath: /dev/data}]
"""


async def _make_image(node: NodeUnderTest, name: str, size: int) -> Path:
    async with node.session.put(f"{node.url}/hanse/volumes/{name}?bytes={size}&backing=image") as response:
        assert response.status == 200, await response.text()
        return Path((await response.json())["path"])


@pytest.mark.timeout(180)
async def test_disk_image_volume_enforces_its_size_and_grows(node: NodeUnderTest) -> None:
    name = f"pvc-{node.namespace}"
    image = await _make_image(node, name, 16 * MIB)
    await bound_claim(node.client, node.namespace, "data", local(image, node.namespace))
    await node.create("db", WRITER)
    await node.until("db", is_running)
    write = ["dd", "if=/dev/zero", "of=/data/file", "bs=1M", "count=20"]
    code, message = await node.run("db", write)
    assert code != 0
    assert "No space left" in message
    await node.delete("db")
    await node.until_gone("db")
    assert device_of(image) is None

    await _make_image(node, name, 48 * MIB)

    await node.create("larger", WRITER)
    await node.until("larger", is_running)
    assert (await node.run("larger", write))[0] == 0


@pytest.mark.timeout(180)
async def test_disk_image_as_block_device(node: NodeUnderTest) -> None:
    image = await _make_image(node, f"pvc-raw-{node.namespace}", 4 * MIB)
    volume = {**local(image, node.namespace), "volumeMode": "Block"}
    await bound_claim(node.client, node.namespace, "raw", volume)
    await node.create("db", RAW)
    await node.until("db", is_running)
    written = "echo row | dd of=/dev/data conv=notrunc && dd if=/dev/data bs=1M | wc -c"
    assert await node.run("db", ["sh", "-c", f"({written}) 2>/dev/null"]) == (0, f"{4 * MIB}\n")
    async with node.session.get(f"{node.url}/metrics") as response:
        (series,) = [line for line in (await response.text()).splitlines() if 'persistentvolumeclaim="raw"' in line]
    assert series.startswith("kubelet_volume_stats_capacity_bytes{")
    assert float(series.split()[-1]) == 4 * MIB
    await node.delete("db")
    await node.until_gone("db")
    assert device_of(image) is None
    assert image.read_bytes()[:4] == b"row\n"
