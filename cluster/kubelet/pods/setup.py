"""Prepare what a pod's containers need: API objects, volumes, cgroup, log directory and sandbox."""

import asyncio
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from cluster.api import resources
from cluster.kubelet.containers.environment import PodFacts
from cluster.kubelet.containers.specs import Isolation, sandbox_spec
from cluster.kubelet.containers.start import PodResources
from cluster.kubelet.network.name_resolution import HostnameTooLong, pod_dns
from cluster.kubelet.network.pod_starts import announce
from cluster.kubelet.pods.accessors import log_directory, uid_of, uses_host_network
from cluster.kubelet.pods.api_objects import Reference
from cluster.kubelet.pods.plan import Observation, PodPlan
from cluster.kubelet.pods.user_namespaces import NoUserNamespace, check_support, user_range
from cluster.kubelet.pods.worker_context import NodeContext
from cluster.kubelet.resources.huge_pages import limit_huge_pages
from cluster.kubelet.resources.pid_limits import limit_pids
from cluster.kubelet.resources.resource_claims import DevicesMissing
from cluster.kubelet.runtime.interface import ContainerRuntimeError, Sandbox, SandboxSpec
from cluster.kubelet.volumes.volume import NodeFull, VolumeError
from cluster.machinery.causes import Cause
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.net.grpc.errors import rpc_error

NETWORK_RETRY_SECONDS = 1.0
SETUP_RETRY_SECONDS = 5.0
RUNTIME_CLASSES = resources.named("runtimeclasses.node.k8s.io")
_FAULTS_OF_NODE = {
    "failed to setup network for sandbox": "NetworkSetupFailed",
    "sandbox image": "SandboxImageMissing",
    "failed to create containerd container": "RuntimeError",
}
"""The steps that fail because of the node, and not of a Pod's spec, as containerd names them. CRI has no codes."""


class SetupFailed(Exception):
    """The pod cannot start yet. An Event gives the reason, and setup is retried after `retry_in` seconds."""

    def __init__(self, message: str, retry_in: float = SETUP_RETRY_SECONDS) -> None:
        super().__init__(message)
        self.retry_in = retry_in


class UnknownRuntimeClass(Exception):
    """The pod's RuntimeClass does not exist. Setup is retried."""


class PodSetup:
    def __init__(self, node: NodeContext) -> None:
        self._node = node

    def _event(self, pod: Object, kind: str, reason: str, message: str) -> None:
        self._node.recorder.record(pod, kind, reason, message)

    async def prepare(self, pod: Object, plan: PodPlan, observed: Observation) -> PodResources:
        """
        Create whatever is missing.

        Raises SetupFailed, NodeFull if the pod must be rejected, or ContainerRuntimeError or ApiError if
        the runtime or API is unavailable.
        """
        node = self._node
        snapshot: Mapping[Reference, Object | None] = {}
        if node.objects is not None:
            snapshot = await node.objects.snapshot(pod)
        fault = node.network_error()
        if fault and not uses_host_network(pod):
            self._event(pod, "Warning", "NetworkNotReady", f"network is not ready: {fault}")
            raise SetupFailed(f"network is not ready: {fault}", NETWORK_RETRY_SECONDS)
        sandbox = observed.sandbox
        ips = sandbox.ips if sandbox is not None and sandbox.ready else ()
        try:
            volumes = await node.volumes.set_up(pod, self._facts(pod, ips), snapshot)
        except NodeFull:
            raise
        except VolumeError as volume_fault:
            for reason, message in volume_fault.events():
                self._event(pod, "Warning", reason, message)
            raise SetupFailed(str(volume_fault)) from volume_fault
        except ApiError as volume_fault:
            self._event(pod, "Warning", "FailedMount", str(volume_fault))
            raise SetupFailed(str(volume_fault)) from volume_fault
        try:
            await node.claims.prepare(pod)
        except DevicesMissing as missing:
            message = f"Failed to prepare dynamic resources: prepare dynamic resources: {missing}"
            self._event(pod, "Warning", "FailedPrepareDynamicResources", message)
            raise SetupFailed(message) from missing
        isolation = await self._isolation(pod)
        try:
            spec = self._sandbox_spec(pod, plan.sandbox_attempt, isolation)
        except HostnameTooLong as error:
            self._event(pod, "Warning", "FailedCreatePodSandBox", f"Failed to create pod sandbox: {error}")
            raise SetupFailed(f"cannot create the sandbox: {error}") from error
        if plan.new_sandbox or sandbox is None:
            sandbox = await self._new_sandbox(pod, spec, observed)
            if not uses_host_network(pod):
                await announce(node.settings.pod_starts_socket, pod, *sandbox.ips)
            # Downward API files may contain the pod IP, which is known only now.
            await node.volumes.set_up(pod, self._facts(pod, sandbox.ips), snapshot)
        ips = node.host_ips if uses_host_network(pod) else sandbox.ips
        return PodResources(sandbox.id, spec, ips, volumes, snapshot, self._facts(pod, sandbox.ips))

    async def refresh_volumes(self, pod: Object, observed: Observation) -> None:
        """Bring the files of a running pod up to date. Raises ApiError, VolumeError, OSError, ValueError."""
        sandbox = observed.sandbox
        if sandbox is None or not sandbox.ready or self._node.objects is None:
            return
        snapshot = await self._node.objects.snapshot(pod)
        await self._node.volumes.refresh(pod, self._facts(pod, sandbox.ips), snapshot)

    def _facts(self, pod: Object, ips: tuple[str, ...]) -> PodFacts:
        own = self._node.host_ips if uses_host_network(pod) else ips
        return PodFacts(self._node.host_ips, own, self._node.settings.node_name, self._node.allocatable)

    async def _isolation(self, pod: Object) -> Isolation:
        """Resolve the runtime handler and user namespace. Raises SetupFailed instead of running with less isolation."""
        try:
            handler = await self._runtime_handler(pod["spec"].get("runtimeClassName") or "")
            if pod["spec"].get("hostUsers") is not False:
                return Isolation(handler)
            check_support(handler, self._node.runtime_status().handlers)
            return Isolation(handler, await asyncio.to_thread(user_range, self._node.settings.pods_dir, uid_of(pod)))
        except (UnknownRuntimeClass, NoUserNamespace) as error:
            self._event(pod, "Warning", "FailedCreatePodSandBox", f"Failed to create pod sandbox: {error}")
            raise SetupFailed(f"cannot create the sandbox: {error}") from error

    async def _runtime_handler(self, name: str) -> str:
        """Return the handler of a RuntimeClass. Raises UnknownRuntimeClass or ApiError."""
        if not name:
            return ""
        objects = self._node.objects
        runtime_class = await objects.get(Reference(RUNTIME_CLASSES, "", name)) if objects is not None else None
        if runtime_class is None:
            raise UnknownRuntimeClass(f'runtimeclass.node.k8s.io "{name}" not found')
        return str(runtime_class["handler"])

    def _sandbox_spec(self, pod: Object, attempt: int, isolation: Isolation) -> SandboxSpec:
        settings = self._node.settings
        warn = partial(self._event, pod, "Warning")
        dns = pod_dns(pod, self._node.node_dns(), settings.cluster_dns, settings.cluster_domain, warn)
        return sandbox_spec(pod, attempt, dns, self._node.cgroups.parent_of(pod), self._node.view, isolation)

    async def _new_sandbox(self, pod: Object, spec: SandboxSpec, observed: Observation) -> Sandbox:
        node = self._node
        if observed.sandboxes:
            message = "Pod sandbox changed, it will be killed and re-created."
            self._event(pod, "Normal", "SandboxChanged", message)
        for old in observed.sandboxes:
            await node.runtime.stop_sandbox(old.id)
        await asyncio.to_thread(node.cgroups.ensure, pod)
        await asyncio.to_thread(limit_pids, node.cgroups, pod, node.settings.pod_pids_limit)
        directory = Path(log_directory(node.settings.log_dir, pod))
        await asyncio.to_thread(directory.mkdir, parents=True, exist_ok=True)
        try:
            sandbox_id = await node.runtime.run_sandbox(spec)
        except ContainerRuntimeError as error:
            message = f"Failed to create pod sandbox: {rpc_error(error.code, error.message)}"
            cause = next((Cause(name) for step, name in _FAULTS_OF_NODE.items() if step in error.message), None)
            node.recorder.record(pod, "Warning", "FailedCreatePodSandBox", message, cause=cause)
            raise SetupFailed(f"cannot create the sandbox: {error.message}") from error
        # Only now, because with the systemd driver the cgroup appears with its first process.
        await asyncio.to_thread(limit_huge_pages, node.cgroups, pod)
        sandbox = await node.runtime.sandbox_status(sandbox_id)
        if sandbox is None:
            raise SetupFailed("the sandbox disappeared right after it was created", NETWORK_RETRY_SECONDS)
        return sandbox
