"""DRA driver registration and claim preparation, tested with a driver built on the standard gRPC library."""

import asyncio
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.kubelet.resources.resource_claims import DevicesMissing
from tests.unit.kubelet.resources.dra_driver import DRIVER, Api, Driver, kubelet, pod


@pytest.fixture
def directory() -> Iterator[Path]:
    """A short temporary path, because socket paths are limited to 107 characters."""
    with tempfile.TemporaryDirectory(prefix="hanse-") as temporary:
        yield Path(temporary)


async def test_claim_is_prepared_once_and_unprepared_after_last_pod(directory: Path) -> None:
    driver, client = Driver(directory), Api()
    async with kubelet(directory, client) as claims:
        with pytest.raises(DevicesMissing, match=f"DRA driver {DRIVER} is not registered"):
            await claims.prepare(pod("p1"))
        await driver.server.start()
        async with asyncio.timeout(60):
            assert (await driver.told).plugin_registered
        await claims.prepare(pod("p1"))
        await claims.prepare(pod("p2"))
        with pytest.raises(DevicesMissing, match="is not allowed to use ResourceClaim shared"):
            await claims.prepare(pod("p3"))
        assert claims.given(pod("p2"), pod("p2")["spec"]["containers"][0]) == (f"{DRIVER}/gpu=0",)
        await claims.release("p1")
    assert driver.calls == ["prepare shared"]
    assert client.withdrawn == ["spec.nodeName=n1"], "ResourceSlices are deleted until a driver registers again"

    driver.told = asyncio.get_running_loop().create_future()
    async with kubelet(directory, client) as claims:  # the kubelet restarts
        async with asyncio.timeout(60):
            await driver.told
        assert claims.given(pod("p2"), pod("p2")["spec"]["containers"][0]) == (f"{DRIVER}/gpu=0",)
        await claims.release("p2")
        await claims.release("p2")
    assert driver.calls == ["prepare shared", "unprepare shared"]
    await driver.server.stop(None)


async def test_driver_with_unsupported_version_receives_the_reason(directory: Path) -> None:
    driver = Driver(directory, "v1alpha3.DRAPlugin")
    await driver.server.start()
    async with kubelet(directory, Api()):
        async with asyncio.timeout(60):
            reported = await driver.told
        assert not reported.plugin_registered
        assert "v1.DRAPlugin, v1beta1.DRAPlugin" in reported.error
    await driver.server.stop(None)
