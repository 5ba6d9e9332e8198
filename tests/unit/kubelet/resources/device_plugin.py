"""A device plugin, and the kubelet's manager that it registers with."""

import asyncio
import contextlib

import grpc

from cluster.kubelet.generated import device_plugin_pb2 as api
from cluster.kubelet.pods.accessors import app_containers
from cluster.kubelet.resources.device_plugins import DevicePlugins

GPU = "example.com/gpu"


class Plugin:
    """Offers gpu0 (unhealthy), gpu1 and gpu2."""

    def __init__(self, directory):
        self.directory = directory
        self.readied = []
        self.server = grpc.aio.server()
        handlers = {
            "ListAndWatch": grpc.unary_stream_rpc_method_handler(self.watch),
            "Allocate": grpc.unary_unary_rpc_method_handler(self.allocate),
            "PreStartContainer": grpc.unary_unary_rpc_method_handler(self.ready),
        }
        self.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("v1beta1.DevicePlugin", handlers)])
        self.server.add_insecure_port(f"unix://{directory}/gpu.sock")

    async def watch(self, request, context):
        states = {"gpu0": "Unhealthy", "gpu1": "Healthy", "gpu2": "Healthy"}
        near = api.TopologyInfo(nodes=[api.NUMANode(ID=1)])
        devices = [
            api.Device(ID=name, health=health, topology=near if name == "gpu2" else None)
            for name, health in states.items()
        ]
        yield api.ListAndWatchResponse(devices=devices).SerializeToString()
        await asyncio.sleep(60)

    async def allocate(self, request, context):
        ids = api.AllocateRequest.FromString(request).container_requests[0].devices_ids
        devices = [api.DeviceSpec(container_path=f"/dev/{i}", host_path=f"/dev/{i}", permissions="rw") for i in ids]
        response = api.ContainerAllocateResponse(envs={"GPUS": ",".join(ids)}, devices=devices)
        return api.AllocateResponse(container_responses=[response]).SerializeToString()

    async def ready(self, request, context):
        self.readied += api.PreStartContainerRequest.FromString(request).devices_ids
        return b""

    async def register(self, **changes):
        request = {"version": "v1beta1", "endpoint": "gpu.sock", "resource_name": GPU} | changes
        options = api.DevicePluginOptions(pre_start_required=True)
        async with grpc.aio.insecure_channel(f"unix://{self.directory}/kubelet.sock") as channel:
            call = channel.unary_unary("/v1beta1.Registration/Register")
            await call(
                api.RegisterRequest(**request, options=options).SerializeToString(), wait_for_ready=True, timeout=20
            )


async def allocate(plugins, pod, nodes=None):
    for item in app_containers(pod):
        await plugins.allocate(pod, item, nodes)


@contextlib.asynccontextmanager
async def running(directory, active):
    plugins = DevicePlugins(directory, lambda: active)
    task = asyncio.create_task(plugins.run())
    try:
        yield plugins
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
