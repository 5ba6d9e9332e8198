"""An in-tree cloud disk in a pod's spec is mounted by the corresponding CSI driver."""

import tempfile
from pathlib import Path
from typing import Any

from cluster.kubelet.pods.api_objects import ApiObjects
from cluster.kubelet.volumes.manager import Volumes
from tests.csi_driver import DirectoryDriver
from tests.unit.kubelet.csi.kubelet_side import Api, kubelet

DRIVER = "disk.csi.azure.com"
DISK = "/subscriptions/s/resourceGroups/g/providers/Microsoft.Compute/disks/d"
SOURCE = {"diskName": "d", "diskURI": DISK, "fsType": "ext4", "kind": "Managed"}
POD: Any = {
    "metadata": {"name": "old", "namespace": "lab", "uid": "p1"},
    "spec": {
        "containers": [{"name": "main", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
        "volumes": [{"name": "data", "azureDisk": SOURCE}],
    },
}


async def test_in_tree_disk_is_attached_staged_published_and_torn_down() -> None:
    with tempfile.TemporaryDirectory(prefix="hanse-") as temporary:
        root, api = Path(temporary), Api()
        async with DirectoryDriver(root, mounts=False).running() as driver, kubelet(root, api, driver) as service:
            await service.drivers.register(DRIVER, str(driver.socket), ["1.0.0"])
            volumes = Volumes(root / "pods", ApiObjects(api), csi=service.volumes)  # type: ignore[arg-type]
            mounted = (await volumes.set_up(POD, None, {}))["data"]  # type: ignore[arg-type]
            assert api.in_use == [f"kubernetes.io/csi/{DRIVER}^{DISK}"]
            stage, publish = driver.requests
            assert (stage.volume_id, stage.volume_capability.mount.fs_type) == (DISK, "ext4")
            assert publish.target_path == str(mounted.path)
            folder = mounted.path.parent
            assert folder == root / "pods/p1/volumes/kubernetes.io~csi" / DISK.replace("/", "~"), "as upstream names it"
            await volumes.tear_down("p1")
        assert driver.calls == ["Stage", "Publish", "Unpublish", "Unstage"]
        assert (driver.refusals, api.in_use, folder.exists()) == ([], [], False)
