"""
Start one container of a pod: image, environment, mounts, create, start and postStart hook.

The result is a running container or `StartFailed`, whose reason appears in the container status.
"""

import asyncio
import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cluster.api import resources
from cluster.kubelet.containers.env_files import read_files
from cluster.kubelet.containers.environment import (
    Files,
    MissingReference,
    PodFacts,
    container_environment,
    service_variables,
)
from cluster.kubelet.containers.handlers import HandlerFailed, hook_failure
from cluster.kubelet.containers.log_links import link_log
from cluster.kubelet.containers.specs import (
    ConfigurationError,
    ContainerInputs,
    container_spec,
)
from cluster.kubelet.containers.stop import stop_container
from cluster.kubelet.images.manager import ImageError
from cluster.kubelet.network.name_resolution import hosts_file
from cluster.kubelet.pods.accessors import (
    ContainerKind,
    full_name,
    grace_period,
    log_directory,
    uid_of,
    uses_host_network,
)
from cluster.kubelet.pods.api_objects import Reference
from cluster.kubelet.pods.plan import Observation, Start
from cluster.kubelet.pods.worker_context import NodeContext
from cluster.kubelet.resources.device_allocation import ContainerDevices, DevicesUnavailable
from cluster.kubelet.resources.resource_claims import DevicesMissing
from cluster.kubelet.runtime.interface import ContainerRuntimeError, ContainerSpec, ContainerState, Mount, SandboxSpec
from cluster.kubelet.volumes.container_mounts import container_devices, container_mounts
from cluster.kubelet.volumes.image_volumes import mount_image
from cluster.kubelet.volumes.volume import Volume, VolumeError
from cluster.machinery.objects import Object
from cluster.process.cancellation import run_uninterrupted

RETRY_SECONDS = 10.0
"""Delay before retrying a container that could not be configured or created."""
FENCED_SECONDS = 2.0
PULL_ERROR_SECONDS = 5.0
"""How long the status shows ErrImagePull. For the rest of the back-off it shows ImagePullBackOff."""


class StartFailed(Exception):
    """
    The container failed to start. Its status shows the reason and message.

    `retry_in` is the retry delay in seconds, or None if the container did run and the crash backoff applies.
    """

    def __init__(self, reason: str, message: str, retry_in: float | None = RETRY_SECONDS) -> None:
        super().__init__(message)
        self.reason, self.message, self.retry_in = reason, message, retry_in


@dataclass(frozen=True, slots=True)
class PodResources:
    """The sandbox, volumes and API objects that a pod's containers share. Built once per sync."""

    sandbox_id: str
    sandbox: SandboxSpec
    ips: tuple[str, ...]
    volumes: Mapping[str, Volume]
    snapshot: Mapping[Reference, Object | None]
    facts: PodFacts


def field_path(start: Start) -> str:
    """Return the fieldPath by which an Event refers to the container, such as `spec.containers{web}`."""
    field = {ContainerKind.APP: "containers", ContainerKind.EPHEMERAL: "ephemeralContainers"}
    return f"spec.{field.get(start.container.kind, 'initContainers')}{{{start.container.name}}}"


class ContainerStart:
    def __init__(self, node: NodeContext, pod: Object, pod_resources: PodResources) -> None:
        self.node, self.pod, self.pod_resources = node, pod, pod_resources

    def _event(self, start: Start, kind: str, reason: str, message: str) -> None:
        self.node.recorder.record(self.pod, kind, reason, message, field_path=field_path(start))

    async def run(self, start: Start, observed: Observation) -> None:
        """Start the container. Raises StartFailed, or ContainerRuntimeError if the runtime is unavailable."""
        self._require_permission()
        container = start.container.spec
        secrets = self._pull_secrets()
        try:
            image = await self.node.images.ensure(
                container,
                uid_of(self.pod),
                secrets,
                lambda k, r, m: self._event(start, k, r, m),
                partial(self.node.credentials.logins, self.pod),
            )
            images = await self._image_volumes(start, secrets)
            files = await asyncio.to_thread(
                read_files, container, {n: v.path for n, v in self.pod_resources.volumes.items()}
            )
            allocated = await self._devices(start)
            disks = await asyncio.to_thread(container_devices, container, self.pod_resources.volumes)
            allocated = dataclasses.replace(allocated, devices=(*allocated.devices, *disks))
            env = {**allocated.env, **self._environment(container, files)}
            attempt = start.attempt or await asyncio.to_thread(self._attempt_by_logs, start.container.name)
            mounts = await run_uninterrupted(asyncio.to_thread(self._mounts, start, attempt, env, images))
            inputs = ContainerInputs(
                attempt=attempt,
                restart_count=attempt,
                image=image,
                env=env,
                mounts=(*allocated.mounts, *mounts),
                given=allocated,
                target_id=self._target(container, observed),
                users=self.pod_resources.sandbox.namespaces.users,
                placement=self.node.exclusive.placement(uid_of(self.pod), start.container.name),
                volume_groups=tuple(v.group for v in self.pod_resources.volumes.values() if v.group is not None),
            )
            spec = container_spec(self.pod, start.container, inputs, self.node.view)
        except ImageError as error:
            self._event(start, "Warning", "Failed", f"Error: {error.reason}")
            retry_in = PULL_ERROR_SECONDS if error.reason == "ErrImagePull" else error.retry_in or RETRY_SECONDS
            raise StartFailed(error.reason, error.message, retry_in) from error
        except (
            MissingReference, ConfigurationError, VolumeError, DevicesUnavailable, DevicesMissing, OSError, ValueError
        ) as error:  # fmt: skip
            self._event(start, "Warning", "Failed", f"Error: {error}")
            raise StartFailed("CreateContainerConfigError", str(error)) from error
        self._require_permission()  # a pull can take minutes
        await self._create(start, spec)

    def _require_permission(self) -> None:
        if refusal := self.node.refusal(self.pod):
            raise StartFailed(*refusal, FENCED_SECONDS)

    def _pull_secrets(self) -> list[Object | None]:
        """Return the pod's image pull Secrets, and record an Event if some do not exist."""
        namespace = self.pod["metadata"]["namespace"]
        secrets = {
            name: self.pod_resources.snapshot.get(Reference(resources.SECRETS, namespace, name))
            for reference in self.pod["spec"].get("imagePullSecrets") or ()
            if (name := reference.get("name"))
        }
        if missing := ", ".join(name for name, secret in secrets.items() if secret is None):
            text = (
                f"Unable to retrieve some image pull secrets ({missing}); attempting to pull the image may not succeed."
            )
            self.node.recorder.record(self.pod, "Warning", "FailedToRetrieveImagePullSecret", text)
        return list(secrets.values())

    async def _devices(self, start: Start) -> ContainerDevices:
        """Return the container's devices. Raises DevicesUnavailable or DevicesMissing."""
        plugins = self.node.devices
        allocated = await plugins.given(self.pod, start.container.name) if plugins is not None else ContainerDevices()
        claimed = self.node.claims.given(self.pod, start.container.spec)
        return dataclasses.replace(allocated, cdi=(*allocated.cdi, *claimed)) if claimed else allocated

    async def _create(self, start: Start, spec: ContainerSpec) -> None:
        logs = Path(log_directory(self.node.settings.log_dir, self.pod)) / spec.log_path
        await asyncio.to_thread(logs.parent.mkdir, parents=True, exist_ok=True)
        container_id = await run_uninterrupted(self._run(start, spec))
        await asyncio.to_thread(
            link_log, self.node.settings.log_dir, self.pod, start.container.name, container_id, logs
        )
        hook = (start.container.spec.get("lifecycle") or {}).get("postStart")
        if hook:
            await self._post_start(start, hook, container_id)

    async def _run(self, start: Start, spec: ContainerSpec) -> str:
        """Create and start the container and return its ID. Raises StartFailed."""
        runtime = self.node.runtime
        try:
            container_id = await runtime.create_container(
                self.pod_resources.sandbox_id, spec, self.pod_resources.sandbox
            )
        except ContainerRuntimeError as error:
            self._event(start, "Warning", "Failed", f"Error: {error.message}")
            raise StartFailed("CreateContainerError", error.message) from error
        self._event(start, "Normal", "Created", "Container created")
        try:
            await runtime.start_container(container_id)
        except ContainerRuntimeError as error:
            message = error.message.replace(container_id, start.container.name)  # so that repeated Events are merged
            self._event(start, "Warning", "Failed", f"Error: {message}")
            raise StartFailed("RunContainerError", error.message, await self._retry_after(container_id)) from error
        self._event(start, "Normal", "Started", "Container started")
        return container_id

    async def _retry_after(self, container_id: str) -> float | None:
        """Return the retry delay, or None if the runtime recorded an exit, so that the crash backoff applies."""
        run = await self.node.runtime.container_status(container_id)
        return None if run is not None and run.state is ContainerState.EXITED else RETRY_SECONDS

    async def _post_start(self, start: Start, hook: Object, container_id: str) -> None:
        ip = self.pod_resources.ips[0] if self.pod_resources.ips else "127.0.0.1"
        warn = partial(self.node.recorder.record, self.pod, "Warning")
        try:
            await self.node.handlers.hook(hook, start.container.spec, container_id, ip, warn)
        except HandlerFailed as failure:
            # Hook output may contain secrets and Events are widely readable, so only the pod status includes it.
            self._event(start, "Warning", "FailedPostStartHook", "PostStartHook failed")
            run = await self.node.runtime.container_status(container_id)
            if run is not None:
                await stop_container(
                    self.node,
                    self.pod,
                    run,
                    grace=grace_period(self.pod),
                    message="FailedPostStartHook",
                    ip=ip,
                    record=lambda _, kind, reason, text: self._event(start, kind, reason, text),
                )
            text = hook_failure(hook, start.container.name, full_name(self.pod), failure)
            raise StartFailed("PostStartHookError", text, None) from failure

    def _target(self, container: Object, observed: Observation) -> str:
        """Return the ID of the container whose PID namespace an ephemeral container joins."""
        name = container.get("targetContainerName")
        if not name:
            return ""
        run = observed.latest(name)
        if run is None:
            raise ConfigurationError(f"unable to find target container {name}")
        return run.id

    def _environment(self, container: Object, files: Files) -> dict[str, str]:
        services = self.node.services()
        if services is None:
            raise MissingReference("services have not yet been read at least once, cannot construct envvars")
        namespace = self.pod["metadata"]["namespace"]
        links = self.pod["spec"].get("enableServiceLinks")
        return container_environment(
            self.pod,
            container,
            self.pod_resources.facts,
            services=service_variables(services, namespace, links=links is None or bool(links)),
            config_maps=lambda name: self.pod_resources.snapshot.get(Reference(resources.CONFIG_MAPS, namespace, name)),
            secrets=lambda name: self.pod_resources.snapshot.get(Reference(resources.SECRETS, namespace, name)),
            files=files,
        )

    def _attempt_by_logs(self, name: str) -> int:
        """Derive the attempt number from log files, so that a runtime that lost its state overwrites none. Blocking."""
        directory = Path(log_directory(self.node.settings.log_dir, self.pod)) / name
        numbers = [
            int(f.name.partition(".")[0]) for f in directory.glob("*.log*") if f.name.partition(".")[0].isdigit()
        ]
        return max(numbers, default=-1) + 1

    async def _image_volumes(self, start: Start, secrets: list[Object | None]) -> dict[str, Volume]:
        """Mount the container's image volumes. Raises ImageError, ContainerRuntimeError or OSError."""
        used = {m["name"] for m in start.container.spec.get("volumeMounts") or ()}
        return {
            volume["name"]: await mount_image(
                self.node, self.pod, volume, secrets, lambda k, r, m: self._event(start, k, r, m)
            )
            for volume in self.pod["spec"].get("volumes") or ()
            if volume.get("image") is not None and volume["name"] in used
        }

    def _mounts(
        self, start: Start, attempt: int, env: Mapping[str, str], images: Mapping[str, Volume]
    ) -> tuple[Mount, ...]:
        """Return the mounts for volumes, /etc/hosts and the termination message file. Blocking."""
        container = start.container.spec
        pod_dir = self.node.volumes.pod_dir(uid_of(self.pod))
        recursive = self.node.runtime_status().recursive_read_only(self.pod_resources.sandbox.runtime_handler)
        volumes = {**self.pod_resources.volumes, **images}
        mounts = list(container_mounts(container, volumes, env, pod_dir, recursive=recursive))
        taken = {mount.container_path for mount in mounts}
        if "/etc/hosts" not in taken:
            mounts.append(Mount("/etc/hosts", str(self._hosts_file(pod_dir))))
        message_path = container.get("terminationMessagePath") or "/dev/termination-log"
        if message_path not in taken:
            file = pod_dir / "containers" / start.container.name / str(attempt)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(b"")
            file.chmod(0o666)  # any user in the container may write the message
            mounts.append(Mount(message_path, str(file)))
        return tuple(mounts)

    def _hosts_file(self, pod_dir: Path) -> Path:
        node_hosts = Path("/etc/hosts").read_text(errors="replace") if uses_host_network(self.pod) else ""
        text = hosts_file(self.pod, self.pod_resources.ips, self.node.settings.cluster_domain, node_hosts)
        file = pod_dir / "etc-hosts"
        wanted = text.encode()
        # A container can write anything to this file, so only the expected length is read.
        if not file.exists() or file.stat().st_size != len(wanted) or not _starts_with(file, wanted):
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(wanted)
            file.chmod(0o644)
        return file


def _starts_with(file: Path, content: bytes) -> bool:
    with file.open("rb") as opened:
        return opened.read(len(content)) == content
