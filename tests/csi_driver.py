"""
A CSI driver for tests, built on grpcio. Its volumes are directories or loop devices.

Like real drivers, it accepts repeated calls and rejects calls in the wrong order.
"""

import asyncio
import contextlib
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc

from cluster.kubelet.csi.driver import NodeCapability
from cluster.kubelet.generated import csi_pb2 as csi, dra_pb2 as registration
from cluster.kubelet.volumes.mounts import bind, is_mount_point, unmount

NAME = "directories.csi.test"
LOOP_BYTES = 1 << 20

Hook = Callable[[str], Awaitable[None]]


async def _nothing(_: str) -> None:
    return


@dataclass
class DirectoryDriver:
    root: Path
    """The kubelet's root directory."""
    abilities: tuple[NodeCapability, ...] = (NodeCapability.STAGE, NodeCapability.EXPAND)
    mounts: bool = True
    """If False, mounts are only recorded, so tests need no root."""
    hook: Hook = _nothing
    """Called with `before METHOD` and `after METHOD`."""
    failures: dict[str, grpc.StatusCode] = field(default_factory=dict)
    """The status code that each of these methods fails with."""
    place: str = "rack"
    """The topology key that the driver reports for the node."""
    node: str = "node-1"
    """The node ID that the driver reports."""
    most: int = 7
    """The maximum number of volumes per node; 0 means unlimited."""
    calls: list[str] = field(default_factory=list)
    requests: list[Any] = field(default_factory=list)
    staged: dict[str, str] = field(default_factory=dict)
    """Volume handles by staging path."""
    published: dict[str, str] = field(default_factory=dict)
    refusals: list[str] = field(default_factory=list)
    """Calls that came in the wrong order. A correct kubelet makes none."""
    told: list[str] = field(default_factory=list)
    """The error of each registration status that the kubelet sent; empty on success."""

    @property
    def socket(self) -> Path:
        return self.root / "plugins" / NAME / "csi.sock"

    @property
    def registration_socket(self) -> Path:
        return self.root / "plugins_registry" / f"{NAME}-reg.sock"

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator["DirectoryDriver"]:
        unary = grpc.unary_unary_rpc_method_handler
        node = {
            "NodeGetInfo": unary(self._info),
            "NodeGetCapabilities": unary(self._capabilities),
            "NodeStageVolume": unary(self._handler("NodeStageVolume", csi.StageRequest, self._stage)),
            "NodeUnstageVolume": unary(self._handler("NodeUnstageVolume", csi.UnstageRequest, self._unstage)),
            "NodePublishVolume": unary(self._handler("NodePublishVolume", csi.PublishRequest, self._publish)),
            "NodeUnpublishVolume": unary(self._handler("NodeUnpublishVolume", csi.UnpublishRequest, self._unpublish)),
            "NodeExpandVolume": unary(self._handler("NodeExpandVolume", csi.ExpandRequest, self._expand)),
        }
        known = {"GetInfo": unary(self._plugin), "NotifyRegistrationStatus": unary(self._registration_status)}
        servers = []
        for socket, service, methods in (
            (self.socket, "csi.v1.Node", node),
            (self.registration_socket, "pluginregistration.Registration", known),
        ):
            socket.parent.mkdir(parents=True, exist_ok=True)
            server = grpc.aio.server()
            server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service, methods)])
            server.add_insecure_port(f"unix://{socket}")
            await server.start()
            servers.append(server)
        try:
            yield self
        finally:
            for server in servers:
                await server.stop(0)
            for socket in (self.registration_socket, self.socket):
                socket.unlink(missing_ok=True)

    # --- registration --------------------------------------------------------------------------------------

    async def _plugin(self, *_: object) -> bytes:
        info = registration.PluginInfo(
            type="CSIPlugin", name=NAME, endpoint=str(self.socket), supported_versions=["1.0.0"]
        )
        return info.SerializeToString()

    async def _registration_status(self, request: bytes, _: object) -> bytes:
        self.told.append(registration.RegistrationStatus.FromString(request).error)
        return b""

    async def _info(self, *_: object) -> bytes:
        topology = csi.Topology(segments={f"topology.{NAME}/{self.place}": "r1"})
        return csi.InfoResponse(
            node_id=self.node, max_volumes_per_node=self.most, accessible_topology=topology
        ).SerializeToString()

    async def _capabilities(self, *_: object) -> bytes:
        one = csi.ServiceCapability
        found = [one(rpc=one.Rpc(type=int(ability))) for ability in self.abilities]
        return csi.CapabilitiesResponse(capabilities=found).SerializeToString()

    # --- volumes -------------------------------------------------------------------------------------------

    def _handler(self, method: str, kind: Any, act: Callable[[Any], str]) -> Callable[..., Awaitable[bytes]]:
        async def answer(request: bytes, context: grpc.aio.ServicerContext) -> bytes:
            self.calls.append(method.removeprefix("Node").removesuffix("Volume"))
            self.requests.append(kind.FromString(request))
            await self.hook(f"before {method}")
            if method in self.failures:
                await context.abort(self.failures[method], "not today")
            refusal = await asyncio.to_thread(act, self.requests[-1])
            await self.hook(f"after {method}")
            if refusal:
                self.refusals.append(f"{method}: {refusal}")
                await context.abort(grpc.StatusCode.FAILED_PRECONDITION, refusal)
            return b""

        return answer

    def _stage(self, request: csi.StageRequest) -> str:
        path = Path(request.staging_target_path)
        if not path.is_dir():
            return f"{path} is no directory"
        if str(path) not in self.staged and self.mounts and not request.volume_capability.HasField("block"):
            bind(self._directory(request.volume_id), path)
        self.staged[str(path)] = request.volume_id
        return ""

    def _unstage(self, request: csi.UnstageRequest) -> str:
        if request.volume_id in self.published.values():
            return f"{request.volume_id} is still published"
        if self.staged.pop(request.staging_target_path, None) and is_mount_point(Path(request.staging_target_path)):
            unmount(Path(request.staging_target_path))
        return ""

    def _publish(self, request: csi.PublishRequest) -> str:
        target, staging = Path(request.target_path), request.staging_target_path
        if staging and staging not in self.staged:
            return f"{request.volume_id} is not staged"
        if not target.parent.is_dir():
            return f"{target.parent} is no directory"
        if str(target) not in self.published:
            if request.volume_capability.HasField("block"):
                self._publish_device(request.volume_id, target)
            else:
                target.mkdir(exist_ok=True)
                if self.mounts:
                    source = Path(staging) if staging else self._directory(request.volume_id)
                    bind(source, target, ["ro"] if request.readonly else [])
        self.published[str(target)] = request.volume_id
        return ""

    def _unpublish(self, request: csi.UnpublishRequest) -> str:
        target = Path(request.target_path)
        if self.published.pop(str(target), None):
            device = self.root.parent / "devices" / request.volume_id
            if is_mount_point(target):
                unmount(target)
            if target.is_dir():
                target.rmdir()
            else:
                target.unlink()
            if device.exists():
                subprocess.run(["losetup", "--detach", device.read_text()], check=True)
                device.unlink()
        return ""

    def _expand(self, request: csi.ExpandRequest) -> str:
        return "" if request.volume_path in self.published else f"{request.volume_path} is not published"

    def _directory(self, handle: str) -> Path:
        """Return the directory that holds a volume's data."""
        found = self.root.parent / "volumes-of-driver" / handle
        found.mkdir(parents=True, exist_ok=True)
        return found

    def _publish_device(self, handle: str, target: Path) -> None:
        if not self.mounts:
            target.touch()
            return
        file = self._directory(handle) / "disk"
        if not file.exists():
            file.write_bytes(bytes(LOOP_BYTES))
        command = ["losetup", "--find", "--show", str(file)]
        device = subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()
        note = self.root.parent / "devices" / handle
        note.parent.mkdir(exist_ok=True)
        note.write_text(device)
        target.touch()
        bind(Path(device), target)
