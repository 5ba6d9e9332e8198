"""
Convert a Pod into sandbox and container specs for the runtime. No I/O.

Source: upstream kuberuntime, generatePodSandboxConfig, generateContainerConfig and security_context.go.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import PurePosixPath

import orjson

from cluster.kubelet.containers.environment import expand_all
from cluster.kubelet.network.name_resolution import sandbox_hostname
from cluster.kubelet.pods.accessors import (
    PodContainer,
    container_hash,
    full_name,
    grace_period,
    log_directory,
    uses_host_network,
)
from cluster.kubelet.pods.sysctls import normalized
from cluster.kubelet.resources.device_allocation import ContainerDevices
from cluster.kubelet.resources.requests_and_limits import container_resources, sandbox_resources
from cluster.kubelet.runtime.interface import (
    CONTAINER_NAME_LABEL,
    CONTAINER_TYPE_ANNOTATION,
    GRACE_PERIOD_ANNOTATION,
    HASH_ANNOTATION,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
    POD_UID_LABEL,
    PRE_STOP_ANNOTATION,
    RESTART_COUNT_ANNOTATION,
    TERMINATION_PATH_ANNOTATION,
    TERMINATION_POLICY_ANNOTATION,
    ContainerSecurity,
    ContainerSpec,
    DnsConfig,
    IdRange,
    Image,
    Mount,
    NamespaceMode,
    Namespaces,
    PortMapping,
    SandboxSpec,
    SecurityProfile,
)
from cluster.machinery.objects import Object

# Paths that are masked or read-only unless procMount is Unmasked. Source: upstream pkg/securitycontext.
MASKED_PATHS = (
    "/proc/asound", "/proc/acpi", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
    "/proc/timer_list", "/proc/timer_stats", "/proc/sched_debug", "/proc/scsi", "/sys/firmware",
    "/sys/devices/virtual/powercap",
)  # fmt: skip
READONLY_PATHS = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")


class ConfigurationError(Exception):
    """The container's configuration is invalid. Reported as CreateContainerConfigError."""


def pod_labels(pod: Object) -> dict[str, str]:
    metadata = pod["metadata"]
    return {
        POD_NAME_LABEL: metadata["name"],
        POD_NAMESPACE_LABEL: metadata["namespace"],
        POD_UID_LABEL: metadata["uid"],
    }


def namespaces(pod: Object, users: IdRange | None, target_id: str = "") -> Namespaces:
    spec = pod["spec"]
    pid = NamespaceMode.CONTAINER
    if spec.get("hostPID"):
        pid = NamespaceMode.NODE
    elif spec.get("shareProcessNamespace"):
        pid = NamespaceMode.POD
    elif target_id:
        pid = NamespaceMode.TARGET
    return Namespaces(
        network=NamespaceMode.NODE if spec.get("hostNetwork") else NamespaceMode.POD,
        pid=pid,
        ipc=NamespaceMode.NODE if spec.get("hostIPC") else NamespaceMode.POD,
        target_id=target_id if pid is NamespaceMode.TARGET else "",
        users=users,
    )


def port_mappings(pod: Object) -> tuple[PortMapping, ...]:
    if uses_host_network(pod):
        return ()
    containers = [*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]]
    return tuple(
        PortMapping(p.get("protocol") or "TCP", p["containerPort"], p["hostPort"], p.get("hostIP") or "")
        for c in containers
        for p in c.get("ports") or ()
        if p.get("hostPort")
    )


def _profile(profile: Mapping[str, str] | None, seccomp_root: str) -> SecurityProfile | None:
    if not profile:
        return None
    ref = profile.get("localhostProfile") or ""
    if profile["type"] == "Localhost" and seccomp_root:
        ref = str(PurePosixPath(seccomp_root) / ref)
    return SecurityProfile(profile["type"], ref)


def supplemental_groups(pod: Object, volume_groups: Sequence[int] = ()) -> tuple[int, ...]:
    context = pod["spec"].get("securityContext") or {}
    groups = [*(context.get("supplementalGroups") or ())]
    if context.get("fsGroup") is not None:
        groups.append(context["fsGroup"])
    return tuple(dict.fromkeys([*groups, *volume_groups]))


@dataclass(frozen=True, slots=True)
class NodeView:
    """The node properties that specs depend on."""

    log_root: str
    cluster_domain: str
    memory_bytes: int
    seccomp_root: str
    cgroup_version: int = 1
    seccomp_default: bool = False
    """Whether containers without a seccomp profile get RuntimeDefault."""
    masked_paths: tuple[str, ...] = ()
    """Paths of this machine that are masked in addition to MASKED_PATHS."""


@dataclass(frozen=True, slots=True)
class Isolation:
    """The runtime handler and user namespace of a pod."""

    handler: str = ""
    """The RuntimeClass handler; empty for the runtime's default."""
    users: IdRange | None = None
    """The ID range of the pod's user namespace."""


def _selinux(context: Object) -> Mapping[str, str]:
    return {key: str(value) for key, value in (context.get("seLinuxOptions") or {}).items() if value}


def sandbox_spec(
    pod: Object, attempt: int, dns: DnsConfig, cgroup_parent: str, node: NodeView, isolation: Isolation
) -> SandboxSpec:
    context = pod["spec"].get("securityContext") or {}
    containers = [*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]]
    metadata, (resources, overhead) = pod["metadata"], sandbox_resources(pod)
    return SandboxSpec(
        name=metadata["name"],
        namespace=metadata["namespace"],
        uid=metadata["uid"],
        attempt=attempt,
        hostname="" if uses_host_network(pod) else sandbox_hostname(pod, node.cluster_domain),
        log_directory=log_directory(node.log_root, pod),
        dns=dns,
        cgroup_parent=cgroup_parent,
        namespaces=namespaces(pod, isolation.users),
        ports=port_mappings(pod),
        labels={**(metadata.get("labels") or {}), **pod_labels(pod)},
        annotations=metadata.get("annotations") or {},
        sysctls={normalized(s["name"]): s["value"] for s in context.get("sysctls") or ()},
        privileged=any((c.get("securityContext") or {}).get("privileged") for c in containers),
        run_as_user=context.get("runAsUser"),
        run_as_group=context.get("runAsGroup") if context.get("runAsUser") is not None else None,
        supplemental_groups=supplemental_groups(pod),
        strict_groups=context.get("supplementalGroupsPolicy") == "Strict",
        selinux=_selinux(context),
        seccomp=SecurityProfile("RuntimeDefault"),
        runtime_handler=isolation.handler,
        resources=resources,
        overhead=overhead,
    )


def security(
    pod: Object,
    container: Object,
    image: Image,
    node: NodeView,
    users: IdRange | None = None,
    target_id: str = "",
    volume_groups: Sequence[int] = (),
) -> ContainerSecurity:
    """Build the container's security settings. Raises ConfigurationError if runAsNonRoot is violated."""
    outer = pod["spec"].get("securityContext") or {}
    own = container.get("securityContext") or {}

    def chosen(field: str) -> object:
        return own[field] if own.get(field) is not None else outer.get(field)

    user = chosen("runAsUser")
    username = ""
    if user is None:
        user, username = image.uid, image.username
        if user is None and not username:
            user = 0
    if chosen("runAsNonRoot"):
        description = f'(pod: "{full_name(pod)}", container: {container["name"]})'
        _check_non_root(user if isinstance(user, int) else None, username, chosen("runAsUser") is not None, description)
    privileged = bool(own.get("privileged"))
    capabilities = own.get("capabilities") or {}
    unmasked = own.get("procMount") == "Unmasked" or privileged
    group = chosen("runAsGroup")
    seccomp = chosen("seccompProfile")
    apparmor = chosen("appArmorProfile")
    return ContainerSecurity(
        privileged=privileged,
        run_as_user=user if isinstance(user, int) else None,
        run_as_username=username,
        run_as_group=group if isinstance(group, int) else None,
        supplemental_groups=supplemental_groups(pod, volume_groups),
        strict_groups=outer.get("supplementalGroupsPolicy") == "Strict",
        selinux=_selinux(own if own.get("seLinuxOptions") else outer),
        add_capabilities=tuple(capabilities.get("add") or ()),
        drop_capabilities=tuple(capabilities.get("drop") or ()),
        read_only_root=bool(own.get("readOnlyRootFilesystem")),
        no_new_privileges=own.get("allowPrivilegeEscalation") is False and not privileged,
        seccomp=_profile(seccomp if isinstance(seccomp, dict) else None, node.seccomp_root)
        or SecurityProfile("RuntimeDefault" if node.seccomp_default else "Unconfined"),
        apparmor=_profile(apparmor if isinstance(apparmor, dict) else None, ""),
        masked_paths=() if unmasked else (*MASKED_PATHS, *node.masked_paths),
        readonly_paths=() if unmasked else READONLY_PATHS,
        namespaces=namespaces(pod, users, target_id),
    )


def _check_non_root(user: int | None, username: str, set_by_pod: bool, description: str) -> None:
    if user == 0:
        violation = (
            "container's runAsUser breaks non-root policy"
            if set_by_pod
            else ("container has runAsNonRoot and image will run as root")
        )
        raise ConfigurationError(f"{violation} {description}")
    if user is None and username:
        raise ConfigurationError(
            f"container has runAsNonRoot and image has non-numeric user ({username}),"
            f" cannot verify user is non-root {description}"
        )


@dataclass(frozen=True, slots=True)
class ContainerInputs:
    """The inputs of a container spec other than the Pod, gathered by the worker."""

    attempt: int
    restart_count: int
    image: Image
    env: Mapping[str, str]
    mounts: tuple[Mount, ...]
    given: ContainerDevices = field(default_factory=ContainerDevices)
    volume_groups: tuple[int, ...] = ()
    """Supplemental groups from the annotations of the pod's PersistentVolumes."""
    target_id: str = ""
    users: IdRange | None = None
    placement: tuple[str, str] = ("", "")
    """The CPUs and NUMA nodes that the container is pinned to."""


def container_spec(pod: Object, item: PodContainer, inputs: ContainerInputs, node: NodeView) -> ContainerSpec:
    """Build the runtime spec of a container. Raises ConfigurationError."""
    container = item.spec
    annotations = {
        HASH_ANNOTATION: container_hash(container),
        RESTART_COUNT_ANNOTATION: str(inputs.restart_count),
        TERMINATION_PATH_ANNOTATION: container.get("terminationMessagePath") or "/dev/termination-log",
        TERMINATION_POLICY_ANNOTATION: container.get("terminationMessagePolicy") or "File",
        CONTAINER_TYPE_ANNOTATION: item.kind.value,
        GRACE_PERIOD_ANNOTATION: str(grace_period(pod)),
    }
    pre_stop = (container.get("lifecycle") or {}).get("preStop")
    if pre_stop:
        annotations[PRE_STOP_ANNOTATION] = orjson.dumps(pre_stop).decode()
    return ContainerSpec(
        name=item.name,
        attempt=inputs.attempt,
        image=inputs.image.id,
        command=tuple(expand_all(container.get("command") or (), inputs.env)),
        args=tuple(expand_all(container.get("args") or (), inputs.env)),
        working_dir=container.get("workingDir") or "",
        env=tuple(inputs.env.items()),
        mounts=inputs.mounts,
        devices=inputs.given.devices,
        cdi_devices=inputs.given.cdi,
        labels={**pod_labels(pod), CONTAINER_NAME_LABEL: item.name},
        annotations={**inputs.given.annotations, **annotations},
        log_path=f"{item.name}/{inputs.restart_count}.log",
        resources=replace(
            container_resources(pod, container, node.memory_bytes, cgroup_version=node.cgroup_version),
            cpuset_cpus=inputs.placement[0],
            cpuset_mems=inputs.placement[1],
        ),
        security=security(pod, container, inputs.image, node, inputs.users, inputs.target_id, inputs.volume_groups),
        stdin=bool(container.get("stdin")),
        stdin_once=bool(container.get("stdinOnce")),
        tty=bool(container.get("tty")),
    )
