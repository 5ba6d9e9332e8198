"""
The pod resources API, which tells monitoring agents which devices, CPUs and memory each container has.

It is served on a Unix socket that only root can reach. Source: upstream pkg/kubelet/apis/podresources.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from google.protobuf.message import DecodeError

from cluster.kubelet.generated import pod_resources_pb2 as api
from cluster.kubelet.pods.accessors import ContainerKind, all_containers, uid_of
from cluster.kubelet.resources.device_plugins import DevicePlugins
from cluster.kubelet.resources.dynamic_resources import DynamicResources
from cluster.kubelet.resources.exclusive_resources import ExclusiveResources
from cluster.kubelet.resources.numa_hints import Nodes
from cluster.machinery.objects import Object, key_of
from cluster.net.grpc.errors import GrpcError
from cluster.net.grpc.server import serving_unix

log = logging.getLogger(__name__)

_SERVICE = "/v1.PodResourcesLister/"


class PodResourcesServer:
    def __init__(
        self,
        directory: Path,
        active_pods: Callable[[], Iterable[Object]],
        devices: DevicePlugins,
        exclusive: ExclusiveResources,
        claims: DynamicResources,
    ) -> None:
        self._directory, self._active_pods = directory, active_pods
        self._devices, self._exclusive, self._claims = devices, exclusive, claims

    async def run(self) -> None:
        """Serve until cancelled."""
        handlers = {
            f"{_SERVICE}List": self._list,
            f"{_SERVICE}Get": self._get,
            f"{_SERVICE}GetAllocatableResources": self._allocatable,
        }
        try:
            await asyncio.to_thread(self._directory.mkdir, mode=0o750, parents=True, exist_ok=True)
            async with serving_unix(self._directory / "kubelet.sock", handlers):
                await asyncio.get_running_loop().create_future()
        except OSError as error:
            log.warning("cannot serve the pod resources API: %s: %s", self._directory, error)

    async def _list(self, _: bytes) -> bytes:
        return bytes(api.ListResponse(pod_resources=map(self._of_pod, self._active_pods())).SerializeToString())

    async def _get(self, message: bytes) -> bytes:
        try:
            request = api.GetRequest.FromString(message)
        except DecodeError as error:
            raise GrpcError("INVALID_ARGUMENT", str(error)) from error
        for pod in self._active_pods():
            if key_of(pod) == (request.pod_namespace, request.pod_name):
                return bytes(api.GetResponse(pod_resources=self._of_pod(pod)).SerializeToString())
        raise GrpcError("UNKNOWN", f"pod {request.pod_name} in namespace {request.pod_namespace} not found")

    async def _allocatable(self, _: bytes) -> bytes:
        cpus, memory = self._exclusive.allocatable()
        response = api.AllocatableResponse(
            devices=_devices(self._devices.healthy()),
            cpu_ids=sorted(cpus),
            memory=[_memory(size, frozenset({node})) for node, size in sorted(memory.items())],
        )
        return bytes(response.SerializeToString())

    def _of_pod(self, pod: Object) -> Any:
        lasting = (
            container
            for container in all_containers(pod)
            if container.kind in (ContainerKind.SIDECAR, ContainerKind.APP)
        )
        namespace, name = key_of(pod)
        containers = [self._of_container(pod, container.spec) for container in lasting]
        return api.PodResources(name=name, namespace=namespace, containers=containers)

    def _of_container(self, pod: Object, container: Object) -> Any:
        uid, name = uid_of(pod), container["name"]
        cpus, block = self._exclusive.assigned(uid, name)
        dynamic = [
            api.DynamicResource(
                claim_name=claim.name,
                claim_namespace=claim.namespace,
                claim_resources=[
                    api.ClaimResource(
                        cdi_devices=[api.CdiDevice(name=cdi) for cdi in device.cdi],
                        driver_name=device.driver,
                        pool_name=device.pool,
                        device_name=device.name,
                    )
                    for device in devices
                ],
            )
            for claim, devices in self._claims.prepared_for(pod, container)
        ]
        return api.ContainerResources(
            name=name,
            devices=_devices(self._devices.assigned(uid, name)),
            cpu_ids=sorted(cpus),
            memory=[_memory(block.size, block.nodes)] if block is not None else [],
            dynamic_resources=dynamic,
        )


def _devices(assigned: Iterable[tuple[str, str, Nodes]]) -> list[Any]:
    return [
        api.Devices(resource_name=resource, device_ids=[device], topology=_topology(nodes))
        for resource, device, nodes in assigned
    ]


def _memory(size: int, nodes: Nodes) -> Any:
    return api.Memory(memory_type="memory", size=size, topology=_topology(nodes))


def _topology(nodes: Nodes) -> Any:
    return api.Topology(nodes=[api.NumaNode(id=node) for node in sorted(nodes)]) if nodes else None
