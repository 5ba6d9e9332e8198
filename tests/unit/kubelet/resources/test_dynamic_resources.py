"""DRA driver registration and claim preparation, tested with a driver built on the standard gRPC library."""

import asyncio
import contextlib
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from cluster.kubelet.generated import dra_pb2 as api
from cluster.kubelet.resources.dynamic_resources import DynamicResources
from cluster.kubelet.resources.plugin_registry import PluginRegistry
from cluster.kubelet.resources.resource_claims import DevicesMissing
from cluster.machinery.objects import Object

DRIVER = "gpu.example.com"


@pytest.fixture
def directory() -> Iterator[Path]:
    """A short temporary path, because socket paths are limited to 107 characters."""
    with tempfile.TemporaryDirectory(prefix="hanse-") as made:
        yield Path(made)


def pod(uid: str) -> Object:
    container = {"name": "train", "resources": {"claims": [{"name": "gpu"}]}}
    spec = {"resourceClaims": [{"name": "gpu", "resourceClaimName": "shared"}], "containers": [container]}
    return {"metadata": {"namespace": "lab", "name": uid, "uid": uid}, "spec": spec}


class Api:
    """The apiserver, with one claim that p1 and p2 may use."""

    def __init__(self) -> None:
        self.withdrawn: list[str] = []

    async def get(self, *_: object, **__: object) -> Object:
        allocation = {"devices": {"results": [{"driver": DRIVER, "device": "gpu0"}]}}
        status = {"reservedFor": [{"uid": "p1"}, {"uid": "p2"}], "allocation": allocation}
        return {"metadata": {"namespace": "lab", "name": "shared", "uid": "c1"}, "status": status}

    async def delete_collection(self, *_: object, field_selector: str) -> None:
        self.withdrawn.append(field_selector)


class Driver:
    def __init__(self, directory: Path, version: str = "v1.DRAPlugin") -> None:
        self.version, self.calls = version, list[str]()
        self.told: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.server = grpc.aio.server()
        unary = grpc.unary_unary_rpc_method_handler
        registration = {"GetInfo": unary(self.info), "NotifyRegistrationStatus": unary(self.notify_status)}
        service = {"NodePrepareResources": unary(self.prepare), "NodeUnprepareResources": unary(self.unprepare)}
        self.server.add_generic_rpc_handlers(
            [
                grpc.method_handlers_generic_handler("pluginregistration.Registration", registration),
                grpc.method_handlers_generic_handler("k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin", service),
            ]
        )
        self.socket = directory / "plugins_registry" / f"{DRIVER}-reg.sock"
        self.socket.parent.mkdir(exist_ok=True)
        self.server.add_insecure_port(f"unix://{self.socket}")

    async def info(self, *_: object) -> bytes:
        return api.PluginInfo(type="DRAPlugin", name=DRIVER, supported_versions=[self.version]).SerializeToString()

    async def notify_status(self, request: bytes, _: object) -> bytes:
        self.told.set_result(api.RegistrationStatus.FromString(request))
        return b""

    async def prepare(self, request: bytes, _: object) -> bytes:
        claims = api.ClaimsRequest.FromString(request).claims
        self.calls.append("prepare " + " ".join(claim.name for claim in claims))
        device = api.PreparedDevice(request_names=["any"], device_name="gpu0", cdi_device_ids=[f"{DRIVER}/gpu=0"])
        return api.PrepareResponse(claims={c.uid: api.Prepared(devices=[device]) for c in claims}).SerializeToString()

    async def unprepare(self, request: bytes, _: object) -> bytes:
        claims = api.ClaimsRequest.FromString(request).claims
        self.calls.append("unprepare " + " ".join(claim.name for claim in claims))
        return api.UnprepareResponse(claims={c.uid: api.Unprepared() for c in claims}).SerializeToString()


@contextlib.asynccontextmanager
async def kubelet(directory: Path, client: Api) -> AsyncIterator[DynamicResources]:
    claims = DynamicResources(client, "n1", directory / "claims.json", lambda: None)  # type: ignore[arg-type]
    registry = PluginRegistry(directory / "plugins_registry", {"DRAPlugin": claims})
    tasks = [asyncio.create_task(claims.run()), asyncio.create_task(registry.run())]
    try:
        yield claims
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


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
