"""
A CSI driver for tests, built on grpcio. Its volumes are directories or loop devices.

Like real drivers, it accepts repeated calls and rejects calls in the wrong order.
"""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc

from cluster.kubelet.csi.driver import NodeCapability
from cluster.kubelet.generated import csi_pb2 as csi, dra_pb2 as registration
from cluster.kubelet.volumes.mounts import bind, is_mount_point, read_mounts, unmount

NAME = "directories.csi.test"
LOOP_BYTES = 1 << 20

Hook = Callable[[str], Awaitable[None]]


async def _nothing(_: str) -> None:
    return


def _detach_loops_of(file: str) -> None:
    command = ["losetup", "--list", "--noheadings", "--output=NAME", "--associated", file]
    for device in subprocess.run(command, check=True, capture_output=True, text=True).stdout.split():
        subprocess.run(["losetup", "--detach", device], check=True)  # takes effect when the device is no longer open
        _detach_loops_of(device)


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
    name: str = NAME
    versions: tuple[str, ...] = ("1.0.0",)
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
        return self.root / "plugins" / self.name / "csi.sock"

    @property
    def registration_socket(self) -> Path:
        return self.root / "plugins_registry" / f"{self.name}-reg.sock"

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator["DirectoryDriver"]:
        unary = grpc.unary_unary_rpc_method_handler
        node = {
            "NodeGetInfo": unary(self._info),
            "NodeGetVolumeStats": unary(self._usage),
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
            type="CSIPlugin", name=self.name, endpoint=str(self.socket), supported_versions=self.versions
        )
        return info.SerializeToString()

    async def _registration_status(self, request: bytes, _: object) -> bytes:
        self.told.append(registration.RegistrationStatus.FromString(request).error)
        return b""

    async def _info(self, _: bytes, context: grpc.aio.ServicerContext) -> bytes:
        await self.before_call("NodeGetInfo", context)
        await self.after_call("NodeGetInfo", context)
        topology = csi.Topology(segments={f"topology.{self.name}/{self.place}": "r1"})
        return csi.InfoResponse(
            node_id=self.node, max_volumes_per_node=self.most, accessible_topology=topology
        ).SerializeToString()

    async def _capabilities(self, *_: object) -> bytes:
        capability = csi.ServiceCapability
        capabilities = [capability(rpc=capability.Rpc(type=int(ability))) for ability in self.abilities]
        return csi.CapabilitiesResponse(capabilities=capabilities).SerializeToString()

    # --- volumes -------------------------------------------------------------------------------------------

    async def before_call(self, method: str, context: grpc.aio.ServicerContext) -> None:
        """Fail a call before it has any effect."""
        if method in self.failures:
            await context.abort(self.failures[method], "not today")

    async def after_call(self, method: str, context: grpc.aio.ServicerContext) -> None:
        """A subclass can delay or fail a call here, after it has taken effect."""

    async def _usage(self, request: bytes, context: grpc.aio.ServicerContext) -> bytes:
        await self.before_call("NodeGetVolumeStats", context)
        await self.after_call("NodeGetVolumeStats", context)
        asked = csi.StatsRequest.FromString(request)
        exists = await asyncio.to_thread(os.path.lexists, asked.volume_path)
        if not exists or asked.volume_id not in self.published.values():
            await context.abort(grpc.StatusCode.NOT_FOUND, f"{asked.volume_id} is not at {asked.volume_path}")
        usage = [
            csi.Usage(unit=1, total=1000, used=300, available=600),
            csi.Usage(unit=2, total=9, used=2, available=7),
        ]
        return csi.StatsResponse(usage=usage).SerializeToString()

    def _handler(self, method: str, kind: Any, act: Callable[[Any], str]) -> Callable[..., Awaitable[bytes]]:
        async def answer(request: bytes, context: grpc.aio.ServicerContext) -> bytes:
            self.calls.append(method.removeprefix("Node").removesuffix("Volume"))
            self.requests.append(kind.FromString(request))
            await self.hook(f"before {method}")
            await self.before_call(method, context)
            refusal = await asyncio.to_thread(act, kind.FromString(request))
            await self.hook(f"after {method}")
            await self.after_call(method, context)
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
        if self.mounts and (others := self._mounts_of(request.volume_id) - {request.staging_target_path}):
            return f"{request.volume_id} is still mounted at {sorted(others)}"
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

    def detach_devices(self) -> None:
        """Detach the loop devices that remain, and those that upstream's kubelet has put on top of them."""
        for disk in self.root.parent.glob(f"volumes-of-driver/{self.name}-*/disk"):
            _detach_loops_of(str(disk))

    def _mounts_of(self, handle: str) -> set[str]:
        """Return the mount points of a volume's directory and of anything in it."""
        below = (mount for mount in read_mounts() if mount.point.startswith(f"{self.root}/"))
        return {mount.point for mount in below if f"/volumes-of-driver/{handle}/" in f"{mount.root}/"}

    def _directory(self, handle: str) -> Path:
        """Return the directory that holds a volume's data."""
        directory = self.root.parent / "volumes-of-driver" / handle
        directory.mkdir(parents=True, exist_ok=True)
        return directory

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
