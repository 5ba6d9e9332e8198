"""Volumes that the driver no longer knows, such as inline volumes after they were unpublished."""

import tempfile
from pathlib import Path

import grpc
import pytest

from cluster.kubelet.volumes.volume import MountError
from tests.csi_driver import DirectoryDriver
from tests.unit.kubelet.csi.kubelet_side import Api, claim, kubelet, pod


def left(root: Path) -> list[Path]:
    """Return the records that the kubelet would still have to clean up."""
    return list(root.rglob("vol_data.json"))


@pytest.mark.parametrize("method", ["NodeUnpublishVolume", "NodeUnstageVolume"])
async def test_teardown_succeeds_when_driver_returns_not_found(method: str) -> None:
    api = Api()
    with tempfile.TemporaryDirectory(prefix="hanse-") as temporary:
        root = Path(temporary)
        async with DirectoryDriver(root, mounts=False).running() as driver, kubelet(root, api, driver) as service:
            await service.volumes.claimed(pod("p1"), claim("Filesystem"))
            driver.failures[method] = grpc.StatusCode.INTERNAL
            with pytest.raises(MountError, match="not today"):
                await service.volumes.tear_down("p1")
            driver.failures[method] = grpc.StatusCode.NOT_FOUND
            driver.published.clear()
            await service.volumes.tear_down("p1")
            await service.sweep()
        assert api.in_use == []
        assert not left(root)


@pytest.mark.parametrize("code", [grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.INVALID_ARGUMENT])
async def test_volume_is_staged_again_after_a_failed_unstage(code: grpc.StatusCode) -> None:
    api = Api()
    with tempfile.TemporaryDirectory(prefix="hanse-") as temporary:
        root = Path(temporary)
        async with DirectoryDriver(root, mounts=False).running() as driver, kubelet(root, api, driver) as service:
            await service.volumes.claimed(pod("p1"), claim("Filesystem"))
            driver.failures["NodeUnstageVolume"] = code
            with pytest.raises(MountError, match="not today"):
                await service.volumes.tear_down("p1")
            driver.staged.clear()  # the driver unmounted the volume before the call failed
            driver.calls.clear()
            await service.volumes.claimed(pod("p2"), claim("Filesystem"))
        assert driver.calls[:2] == ["Stage", "Publish"]
        assert driver.refusals == []
