"""The pod resources API, called with the standard gRPC library."""

import asyncio
import contextlib
import tempfile
from pathlib import Path

import grpc
import pytest

from cluster.kubelet.generated import pod_resources_pb2 as api
from cluster.kubelet.server.pod_resources import PodResourcesServer
from tests.unit.kubelet.resources import device_plugin as devices, dra_driver as dynamic
from tests.unit.kubelet.resources.numa_node import GI, admit, container, exclusive, pod
from tests.waiting import until


@contextlib.asynccontextmanager
async def serving(pods, **options):
    """Yield a function that calls the API, and the managers behind it."""
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hanse-")))
        plugins = await stack.enter_async_context(devices.running(folder / "devices", None))
        claims = await stack.enter_async_context(dynamic.kubelet(folder, dynamic.Api()))
        managers = exclusive(folder)
        task = asyncio.create_task(PodResourcesServer(folder / "api", lambda: pods, plugins, managers, claims).run())
        stack.push_async_callback(asyncio.wait, [task])
        stack.callback(task.cancel)
        await until((folder / "api" / "kubelet.sock").exists)
        channel = grpc.aio.insecure_channel(f"unix://{folder}/api/kubelet.sock", list(options.items()))
        await stack.enter_async_context(channel)

        async def call(method, response, request=b""):
            unary = channel.unary_unary(f"/v1.PodResourcesLister/{method}")
            return response.FromString(await unary(request, wait_for_ready=True, timeout=30))

        yield call, folder, plugins, managers, claims


async def test_container_has_its_devices_cpus_and_memory():
    train = container("train", "2")
    train["resources"]["limits"] = {**train["resources"]["limits"], devices.GPU: "1"}
    init = (container("first", "1"), container("sidecar", "500m", restartPolicy="Always"))
    trainer = pod("p", train, init=init)
    async with serving([trainer]) as (call, folder, plugins, managers, _):
        await until((folder / "devices" / "kubelet.sock").exists)
        plugin = devices.Plugin(folder / "devices")
        await plugin.server.start()
        await plugin.register()
        await until(lambda: plugins.capacity() == {devices.GPU: (3, 2)})
        await devices.allocate(plugins, trainer, frozenset({1}))
        admit(managers, trainer)
        (listed,) = (await call("List", api.ListResponse)).pod_resources
        got = await call("Get", api.GetResponse, api.GetRequest(pod_name="p", pod_namespace="n").SerializeToString())
        free = await call("GetAllocatableResources", api.AllocatableResponse)
        with pytest.raises(grpc.aio.AioRpcError, match="pod p in namespace other not found"):
            await call("Get", api.GetResponse, api.GetRequest(pod_name="p", pod_namespace="other").SerializeToString())
        await plugin.server.stop(0)
    assert got.pod_resources == listed
    sidecar, main = listed.containers
    assert (sidecar.name, list(sidecar.cpu_ids), len(main.cpu_ids)) == ("sidecar", [], 2)
    near = api.Topology(nodes=[api.NumaNode(id=1)])
    assert list(main.devices) == [api.Devices(resource_name=devices.GPU, device_ids=["gpu2"], topology=near)]
    assert [(block.memory_type, block.size) for block in main.memory] == [("memory", GI)]
    assert [device.device_ids[0] for device in free.devices] == ["gpu1", "gpu2"]
    assert (list(free.cpu_ids), [block.size for block in free.memory]) == ([1, 2, 3, 4, 5, 6, 7], [4 * GI, 4 * GI])


async def test_container_has_its_claims_once_they_are_prepared():
    async with serving([dynamic.pod("p1")]) as (call, folder, _, _, claims):
        (before,) = (await call("List", api.ListResponse)).pod_resources[0].containers
        driver = dynamic.Driver(folder)
        await driver.server.start()
        await driver.told
        await claims.prepare(dynamic.pod("p1"))
        (after,) = (await call("List", api.ListResponse)).pod_resources[0].containers
        await driver.server.stop(0)
    assert not before.dynamic_resources
    (claim,) = after.dynamic_resources
    (device,) = claim.claim_resources
    assert (claim.claim_name, device.driver_name, device.device_name) == ("shared", dynamic.DRIVER, "gpu0")
    assert [cdi.name for cdi in device.cdi_devices] == [f"{dynamic.DRIVER}/gpu=0"]


async def test_responses_larger_than_the_flow_control_windows_arrive():
    pods = [pod(f"{number:0250}", container("main", "1")) for number in range(500)]
    small_windows = {"grpc.http2.bdp_probe": 0, "grpc.http2.lookahead_bytes": 1024}
    async with serving(pods, **small_windows) as (call, *_):
        answers = await asyncio.gather(*(call("List", api.ListResponse) for _ in range(3)))
    assert [len(answer.pod_resources) for answer in answers] == [500] * 3
