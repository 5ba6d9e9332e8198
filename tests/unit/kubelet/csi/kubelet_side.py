"""The kubelet's CSI service on a fake API server, with a Pod and a claim."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

from cluster.kubelet.csi.service import CsiService
from cluster.kubelet.pods.api_objects import ApiObjects
from cluster.kubelet.volumes.claims import BoundVolume
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from tests.csi_driver import NAME, DirectoryDriver

HANDLE = "disk-1"
SMALLER = {"capacity": {"storage": "512Mi"}}


class Api:
    """A fake apiserver whose volume is attached as soon as the Node reports it in use."""

    def __init__(self) -> None:
        self.in_use: list[str] = []

    async def get(self, resource: Any, name: str, **_: object) -> Object:
        metadata = {"name": name, "uid": name}
        match resource.plural:
            case "nodes":
                attached = [{"name": entry} for entry in self.in_use]
                return {"metadata": metadata, "status": {"volumesInUse": self.in_use, "volumesAttached": attached}}
            case "csinodes":
                return {"metadata": metadata, "spec": {"drivers": []}}
            case "csidrivers":
                return {"metadata": metadata, "spec": {"volumeLifecycleModes": ["Persistent", "Ephemeral"]}}
            case "volumeattachments":
                return {"metadata": metadata, "status": {"attached": True}}
            case _:
                raise NotFound(name)

    async def patch(self, resource: Any, name: str, patch: Object, **_: object) -> Object:
        self.in_use = patch.get("status", {}).get("volumesInUse", self.in_use)
        return {}

    async def update(self, *_: object) -> Object:
        return {}


def pod(uid: str) -> Object:
    return {"metadata": {"name": uid, "namespace": "lab", "uid": uid}, "spec": {}}


def claim(mode: str) -> BoundVolume:
    """Return a bound volume that is larger than its claim's status shows."""
    csi = {"driver": NAME, "volumeHandle": HANDLE}
    volume = {"metadata": {"name": "pv-1"}, "spec": {"csi": csi, "volumeMode": mode, "capacity": {"storage": "1Gi"}}}
    return BoundVolume(volume, {"metadata": {"name": "c", "namespace": "lab"}, "status": SMALLER}, False)


@contextlib.asynccontextmanager
async def kubelet(root: Path, api: Api, driver: DirectoryDriver) -> AsyncIterator[CsiService]:
    service = CsiService(root, "n1", api, ApiObjects(api), lambda *_: None)  # type: ignore[arg-type]
    await service.drivers.register(NAME, str(driver.socket), ["1.0.0"])
    try:
        yield service
    finally:
        await service.drivers.close()
