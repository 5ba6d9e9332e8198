"""
CRI v1 client over gRPC on the runtime's Unix socket.

Only this module and cri_messages.py use CRI types. All other code uses the dataclasses of interface.py.
"""

import uuid
from collections.abc import AsyncIterator, Sequence
from typing import Any

import orjson
from google.protobuf.message import DecodeError

from cluster.kubelet import series
from cluster.kubelet.generated import cri_pb2 as cri
from cluster.kubelet.runtime.cri_messages import (
    container_config,
    linux_resources,
    read_container,
    read_image,
    read_sandbox,
    read_status,
    read_summary,
    sandbox_config,
)
from cluster.kubelet.runtime.interface import (
    POD_UID_LABEL,
    Container,
    ContainerRuntimeError,
    ContainerSpec,
    ContainerSummary,
    ContainerUsage,
    ExecResult,
    FilesystemUsage,
    HostMount,
    Image,
    LinuxResources,
    RegistryCredentials,
    RuntimeStatus,
    RuntimeVersion,
    Sandbox,
    SandboxSpec,
)
from cluster.net.grpc.channel import Channel
from cluster.net.grpc.errors import GrpcError
from cluster.process.cancellation import run_uninterrupted

_RUNTIME = "/runtime.v1.RuntimeService/"
_IMAGES = "/runtime.v1.ImageService/"
_EVENTS = "/containerd.services.events.v1.Events/Subscribe"
_SNAPSHOTS = "/containerd.services.snapshots.v1.Snapshots/"
_K8S_NAMESPACE = (("containerd-namespace", "k8s.io"),)

# With labels and annotations, a list of 500 containers exceeds gRPC's 4 MiB default. Upstream uses 16 MiB.
MAX_MESSAGE_BYTES = 16 * 1024 * 1024
CALL_SECONDS = 120.0
"""Matches upstream's --runtime-request-timeout. Pulls, stops and execs have their own timeouts."""
PULL_SECONDS = 30 * 60.0


class CriRuntime:
    """One connection to the runtime; `async with` closes it."""

    def __init__(self, endpoint: str) -> None:
        """`endpoint` is unix:///path."""
        self.endpoint = endpoint
        self._channel = Channel(endpoint, max_message=MAX_MESSAGE_BYTES)

    async def __aenter__(self) -> "CriRuntime":
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self._channel.close()

    async def _call(
        self,
        path: str,
        request: Any,
        response: Any,
        seconds: float | None = CALL_SECONDS,
        metadata: Sequence[tuple[str, str]] = (),
    ) -> Any:
        try:
            with series.runtime_operation(path):
                content = await self._channel.unary(path, request.SerializeToString(), seconds, metadata=metadata)
            return response.FromString(content)
        except GrpcError as error:
            raise ContainerRuntimeError(error.details or error.code, error.code) from error
        except DecodeError as error:
            raise ContainerRuntimeError(
                f"cannot decode the runtime's response to {path}: {error}", "INTERNAL"
            ) from error

    async def _call_to_end(self, path: str, request: Any, response: Any, seconds: float = CALL_SECONDS) -> Any:
        """Delay a cancellation. When a start is cancelled, containerd can leave processes that it no longer lists."""
        return await run_uninterrupted(self._call(path, request, response, seconds))

    async def version(self) -> RuntimeVersion:
        v = await self._call(_RUNTIME + "Version", cri.VersionRequest(version="0.1.0"), cri.VersionResponse)
        return RuntimeVersion(v.runtime_name, v.runtime_version, v.runtime_api_version)

    async def status(self) -> RuntimeStatus:
        return read_status(await self._call(_RUNTIME + "Status", cri.StatusRequest(), cri.StatusResponse))

    async def run_sandbox(self, spec: SandboxSpec) -> str:
        request = cri.RunPodSandboxRequest(config=sandbox_config(spec), runtime_handler=spec.runtime_handler)
        response = await self._call_to_end(_RUNTIME + "RunPodSandbox", request, cri.RunPodSandboxResponse, 4 * 60)
        return str(response.pod_sandbox_id)

    async def stop_sandbox(self, sandbox_id: str) -> None:
        request = cri.StopPodSandboxRequest(pod_sandbox_id=sandbox_id)
        await self._call_ignoring_not_found(_RUNTIME + "StopPodSandbox", request, cri.StopPodSandboxResponse)

    async def remove_sandbox(self, sandbox_id: str) -> None:
        request = cri.RemovePodSandboxRequest(pod_sandbox_id=sandbox_id)
        await self._call_ignoring_not_found(_RUNTIME + "RemovePodSandbox", request, cri.RemovePodSandboxResponse)

    async def sandbox_status(self, sandbox_id: str) -> Sandbox | None:
        request = cri.PodSandboxStatusRequest(pod_sandbox_id=sandbox_id)
        try:
            response = await self._call(_RUNTIME + "PodSandboxStatus", request, cri.PodSandboxStatusResponse)
        except ContainerRuntimeError as error:
            if error.code == "NOT_FOUND":
                return None
            raise
        status = response.status
        ips = (status.network.ip, *(ip.ip for ip in status.network.additional_ips)) if status.network.ip else ()
        return read_sandbox(status, ips)

    async def list_sandboxes(self, pod_uid: str = "") -> Sequence[Sandbox]:
        labels = {POD_UID_LABEL: pod_uid} if pod_uid else {}
        request = cri.ListPodSandboxRequest(filter=cri.PodSandboxFilter(label_selector=labels))
        response = await self._call(_RUNTIME + "ListPodSandbox", request, cri.ListPodSandboxResponse)
        return [read_sandbox(item, ()) for item in response.items]

    async def create_container(self, sandbox_id: str, spec: ContainerSpec, sandbox: SandboxSpec) -> str:
        request = cri.CreateContainerRequest(
            pod_sandbox_id=sandbox_id, config=container_config(spec), sandbox_config=sandbox_config(sandbox)
        )
        response = await self._call_to_end(_RUNTIME + "CreateContainer", request, cri.CreateContainerResponse)
        return str(response.container_id)

    async def start_container(self, container_id: str) -> None:
        request = cri.StartContainerRequest(container_id=container_id)
        await self._call_to_end(_RUNTIME + "StartContainer", request, cri.StartContainerResponse)

    async def stop_container(self, container_id: str, grace: int) -> None:
        request = cri.StopContainerRequest(container_id=container_id, timeout=grace)
        path = _RUNTIME + "StopContainer"
        await self._call_ignoring_not_found(path, request, cri.StopContainerResponse, grace + CALL_SECONDS)

    async def remove_container(self, container_id: str) -> None:
        request = cri.RemoveContainerRequest(container_id=container_id)
        await self._call_ignoring_not_found(_RUNTIME + "RemoveContainer", request, cri.RemoveContainerResponse)

    async def list_containers(self, pod_uid: str = "") -> Sequence[ContainerSummary]:
        labels = {POD_UID_LABEL: pod_uid} if pod_uid else {}
        request = cri.ListContainersRequest(filter=cri.ContainerFilter(label_selector=labels))
        response = await self._call(_RUNTIME + "ListContainers", request, cri.ListContainersResponse)
        return [read_summary(item) for item in response.containers]

    async def container_status(self, container_id: str) -> Container | None:
        request = cri.ContainerStatusRequest(container_id=container_id)
        try:
            response = await self._call(_RUNTIME + "ContainerStatus", request, cri.ContainerStatusResponse)
        except ContainerRuntimeError as error:
            if error.code == "NOT_FOUND":
                return None
            raise
        return read_container(response.status)

    async def update_resources(self, container_id: str, resources: LinuxResources) -> None:
        request = cri.UpdateContainerResourcesRequest(container_id=container_id, linux=linux_resources(resources))
        await self._call(_RUNTIME + "UpdateContainerResources", request, cri.UpdateContainerResourcesResponse)

    async def reopen_log(self, container_id: str) -> None:
        request = cri.ReopenContainerLogRequest(container_id=container_id)
        await self._call(_RUNTIME + "ReopenContainerLog", request, cri.ReopenContainerLogResponse)

    async def exec_sync(self, container_id: str, command: Sequence[str], seconds: int) -> ExecResult:
        request = cri.ExecSyncRequest(container_id=container_id, cmd=command, timeout=seconds)
        # The runtime enforces the timeout. This longer one applies if the runtime does not respond.
        limit = seconds + 10.0 if seconds else None
        response = await self._call(_RUNTIME + "ExecSync", request, cri.ExecSyncResponse, limit)
        return ExecResult(response.stdout, response.stderr, response.exit_code)

    async def exec_url(
        self, container_id: str, command: Sequence[str], *, stdin: bool, stdout: bool, stderr: bool, tty: bool
    ) -> str:
        request = cri.ExecRequest(
            container_id=container_id, cmd=command, stdin=stdin, stdout=stdout, stderr=stderr, tty=tty
        )
        return str((await self._call(_RUNTIME + "Exec", request, cri.StreamingResponse)).url)

    async def attach_url(self, container_id: str, *, stdin: bool, stdout: bool, stderr: bool, tty: bool) -> str:
        request = cri.AttachRequest(container_id=container_id, stdin=stdin, stdout=stdout, stderr=stderr, tty=tty)
        return str((await self._call(_RUNTIME + "Attach", request, cri.StreamingResponse)).url)

    async def port_forward_url(self, sandbox_id: str, ports: Sequence[int]) -> str:
        request = cri.PortForwardRequest(pod_sandbox_id=sandbox_id, port=ports)
        return str((await self._call(_RUNTIME + "PortForward", request, cri.StreamingResponse)).url)

    async def usage(self) -> Sequence[ContainerUsage]:
        request = cri.ListContainerStatsRequest()
        response = await self._call(_RUNTIME + "ListContainerStats", request, cri.ListContainerStatsResponse)
        return [
            ContainerUsage(
                container_id=s.attributes.id,
                timestamp=s.cpu.timestamp or s.memory.timestamp,
                cpu_nanoseconds=s.cpu.usage_core_nano_seconds.value,
                memory_working_set=s.memory.working_set_bytes.value,
                memory_usage=s.memory.usage_bytes.value,
                memory_rss=s.memory.rss_bytes.value,
                page_faults=s.memory.page_faults.value,
                major_page_faults=s.memory.major_page_faults.value,
                writable_layer_bytes=s.writable_layer.used_bytes.value,
                writable_layer_inodes=s.writable_layer.inodes_used.value,
                swap_usage=s.swap.swap_usage_bytes.value if s.HasField("swap") else None,
            )
            for s in response.stats
        ]

    async def list_images(self) -> Sequence[Image]:
        response = await self._call(_IMAGES + "ListImages", cri.ListImagesRequest(), cri.ListImagesResponse)
        return [read_image(image) for image in response.images]

    async def image_status(self, reference: str) -> Image | None:
        request = cri.ImageStatusRequest(image=cri.ImageSpec(image=reference))
        response = await self._call(_IMAGES + "ImageStatus", request, cri.ImageStatusResponse)
        return read_image(response.image) if response.HasField("image") else None

    async def pull_image(self, reference: str, credentials: RegistryCredentials | None) -> str:
        request = cri.PullImageRequest(image=cri.ImageSpec(image=reference))
        if credentials is not None:
            # Omit server_address: containerd ignores credentials unless it is exactly `https://` plus the queried host.
            request.auth.username, request.auth.password = credentials.username, credentials.password
        response = await self._call(_IMAGES + "PullImage", request, cri.PullImageResponse, PULL_SECONDS)
        return str(response.image_ref)

    async def remove_image(self, reference: str) -> None:
        request = cri.RemoveImageRequest(image=cri.ImageSpec(image=reference))
        await self._call(_IMAGES + "RemoveImage", request, cri.RemoveImageResponse)

    async def image_files(self, image_id: str) -> HostMount:
        request = cri.ImageStatusRequest(image=cri.ImageSpec(image=image_id), verbose=True)
        response = await self._call(_IMAGES + "ImageStatus", request, cri.ImageStatusResponse)
        layers = orjson.loads(response.info.get("info") or "{}").get("chainID")
        if not layers:
            raise ContainerRuntimeError("the runtime does not report the image's layers", "UNIMPLEMENTED")
        name, key = await self._snapshotter(), f"image-volume-{uuid.uuid4()}"
        view = cri.ViewSnapshotRequest(snapshotter=name, key=key, parent=layers)
        reply = await self._call(_SNAPSHOTS + "View", view, cri.ViewSnapshotResponse, metadata=_K8S_NAMESPACE)
        # The mount refers to the image's own layers. The view was needed only to find them.
        gone = cri.RemoveSnapshotRequest(snapshotter=name, key=key)
        await self._call(_SNAPSHOTS + "Remove", gone, cri.RemoveSnapshotResponse, metadata=_K8S_NAMESPACE)
        (mount,) = reply.mounts
        return HostMount(mount.type, mount.source, tuple(mount.options))

    async def _snapshotter(self) -> str:
        response = await self._call(_RUNTIME + "Status", cri.StatusRequest(verbose=True), cri.StatusResponse)
        settings = orjson.loads(response.info.get("config") or "{}").get("containerd") or {}
        return str(settings.get("snapshotter") or "overlayfs")

    async def image_filesystem(self) -> FilesystemUsage | None:
        response = await self._call(_IMAGES + "ImageFsInfo", cri.ImageFsInfoRequest(), cri.ImageFsInfoResponse)
        for usage in response.image_filesystems:
            return FilesystemUsage(usage.fs_id.mountpoint, usage.used_bytes.value, usage.inodes_used.value)
        return None

    async def events(self) -> AsyncIterator[None]:
        topics = ("/tasks/exit", "/tasks/oom", "/tasks/start", "/containers/delete")
        request = cri.SubscribeRequest(filters=[f'namespace==k8s.io,topic=="{topic}"' for topic in topics])
        try:
            stream = await self._channel.stream(_EVENTS, request.SerializeToString(), CALL_SECONDS, ends=True)
            try:
                async for _ in stream:
                    yield None
            finally:
                stream.cancel()
        except GrpcError as error:
            raise ContainerRuntimeError(error.details or error.code, error.code) from error

    async def _call_ignoring_not_found(
        self, path: str, request: Any, response: Any, seconds: float = CALL_SECONDS
    ) -> None:
        try:
            await self._call(path, request, response, seconds)
        except ContainerRuntimeError as error:
            if error.code != "NOT_FOUND":
                raise
