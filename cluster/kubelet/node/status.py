"""Build the Node's labels, capacity, conditions and image list from the facts in machine_info.py. No I/O."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api import versions
from cluster.api.versions import Gate, enabled
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.eviction_signals import amount_of
from cluster.kubelet.resources.requests_and_limits import amounts, is_extended
from cluster.kubelet.runtime.interface import Image, RuntimeCondition, RuntimeStatus, RuntimeVersion
from cluster.machinery.objects import Object
from cluster.net.node_addresses import PROVIDED_IPS
from cluster.version import NODE_ANNOTATION, VERSION

DECLARED_FEATURES = (
    "ExtendWebSocketsToKubelet",
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
)
"""Features that the scheduler and apiserver check before they send a pod or request that needs them."""
MAX_IMAGES = 50
"""More would make every Node object large. Source: upstream --node-status-max-images."""


@dataclass(frozen=True, slots=True)
class MachineFacts:
    """Machine properties that do not change while the kubelet runs. Sizes are in bytes."""

    cpus: int
    memory_bytes: int
    disk_bytes: int
    hugepages: Mapping[str, int] = field(default_factory=dict)
    """Page size, such as `2Mi` -> bytes reserved."""
    swap_bytes: int = 0
    architecture: str = "amd64"
    kernel: str = ""
    os_image: str = ""
    machine_id: str = ""
    system_uuid: str = ""
    boot_id: str = ""
    addresses: tuple[str, ...] = ()
    apparmor: bool = False
    """The kernel enforces AppArmor profiles."""
    has_btrfs: bool = False
    """Whether it can mount a Btrfs image."""
    in_user_namespace: bool = False


@dataclass(frozen=True, slots=True)
class Pressure:
    """The machine's currently available memory, disk space, inodes and PIDs."""

    memory_available: int
    disk_available: int
    disk_capacity: int
    pids_used: int
    pids_max: int
    inodes_free: int = 0
    inodes: int = 0
    """0 where the file system has no limit."""


@dataclass(frozen=True, slots=True)
class Disk:
    """Available and total bytes and inodes of a file system."""

    available: int
    capacity: int
    inodes_free: int = 0
    inodes: int = 0


def default_labels(name: str, architecture: str) -> dict[str, str]:
    return {
        "beta.kubernetes.io/arch": architecture,
        "beta.kubernetes.io/os": "linux",
        "kubernetes.io/arch": architecture,
        "kubernetes.io/hostname": name,
        "kubernetes.io/os": "linux",
    }


def initial_node(settings: KubeletSettings, machine: MachineFacts) -> Object:
    """Build the Node object to create on registration."""
    spec: Object = {}
    if settings.taints:
        spec["taints"] = [dict(t) for t in settings.taints]
    if settings.provider_id:
        spec["providerID"] = settings.provider_id
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": settings.node_name,
            "labels": {**default_labels(settings.node_name, machine.architecture), **settings.node_labels},
            "annotations": {
                "volumes.kubernetes.io/controller-managed-attach-detach": "true",
                NODE_ANNOTATION: VERSION,
                **({PROVIDED_IPS: ",".join(settings.node_ips)} if settings.node_ips else {}),
            },
        },
        "spec": spec,
    }


def capacity(machine: MachineFacts, max_pods: int) -> Object:
    return {
        "cpu": str(machine.cpus),
        "memory": f"{machine.memory_bytes // 1024}Ki",
        "ephemeral-storage": f"{machine.disk_bytes // 1024}Ki",
        "pods": str(max_pods),
        **{f"hugepages-{size}": str(total) for size, total in machine.hugepages.items()},
    }


def allocatable(machine: MachineFacts, settings: KubeletSettings) -> Object:
    """Capacity less what is reserved for the system and what eviction keeps free."""
    total = amounts(capacity(machine, settings.max_pods))
    for reserved in (settings.system_reserved, settings.kube_reserved):
        for name, amount in amounts(reserved).items():
            total[name] = max(0, total.get(name, 0) - amount)
    kept_free = amount_of(settings.eviction_memory, machine.memory_bytes) + sum(machine.hugepages.values())
    total["memory"] = max(0, total["memory"] - kept_free)
    total["ephemeral-storage"] -= amount_of(settings.eviction_disk, total["ephemeral-storage"])
    cpu = total.pop("cpu")
    shown = {name: str(amount) for name, amount in total.items()}
    shown["memory"] = f"{total['memory'] // 1024}Ki"
    return {"cpu": str(cpu // 1000) if cpu % 1000 == 0 else f"{cpu}m", **shown}


def capacity_and_allocatable(
    machine: MachineFacts, settings: KubeletSettings, old: Object, devices: Mapping[str, tuple[int, int]] | None = None
) -> Object:
    """
    Return the Node's capacity and allocatable. Extended resources patched into the capacity are kept.

    `devices` maps device plugin resources to (total, healthy) counts. `old` is the current status; extended resources
    no longer in its capacity are removed from allocatable by setting them to null.
    """
    kept = {name: amount for name, amount in (old.get("capacity") or {}).items() if is_extended(name)}
    gone = dict.fromkeys(n for n in old.get("allocatable") or {} if is_extended(n) and n not in kept)
    offered = (devices or {}).items()
    return {
        "capacity": {**capacity(machine, settings.max_pods), **kept, **{name: str(n) for name, (n, _) in offered}},
        "allocatable": {
            **allocatable(machine, settings),
            **kept,
            **gone,
            **{name: str(usable) for name, (_, usable) in offered},
        },
    }


def runtime_features(runtime: RuntimeStatus) -> Object:
    handlers = [
        {
            "name": h.name,
            "features": {
                "recursiveReadOnlyMounts": h.recursive_read_only_mounts,
                "userNamespaces": h.user_namespaces,
            },
        }
        for h in runtime.handlers
    ]
    return {
        "declaredFeatures": list(DECLARED_FEATURES),
        "features": {"supplementalGroupsPolicy": runtime.supplemental_groups_policy},
        **({"runtimeHandlers": handlers} if handlers else {}),
    }


def condition(kind: str, is_true: bool, reason: str, message: str, now: str, old: Mapping[str, Object]) -> Object:
    status = "True" if is_true else "False"
    before = old.get(kind)
    changed = before is None or before.get("status") != status
    return {
        "type": kind,
        "status": status,
        "reason": reason,
        "message": message,
        "lastHeartbeatTime": now,
        "lastTransitionTime": now if changed or before is None else before.get("lastTransitionTime", now),
    }


def conditions(
    runtime: Sequence[RuntimeCondition],
    runtime_error: str,
    shutting_down: bool,
    pressures: Collection[str],
    now: str,
    old: Iterable[Object],
) -> list[Object]:
    """
    MemoryPressure, DiskPressure, PIDPressure and Ready, in upstream's order.

    Args:
        pressures: the pressure conditions that are currently true.
    """
    before = {str(c["type"]): c for c in old}
    rows = [
        ("MemoryPressure", "KubeletHasInsufficientMemory", "KubeletHasSufficientMemory"),
        ("DiskPressure", "KubeletHasDiskPressure", "KubeletHasNoDiskPressure"),
        ("PIDPressure", "KubeletHasInsufficientPID", "KubeletHasSufficientPID"),
    ]
    texts = {
        ("MemoryPressure", True): "kubelet has insufficient memory available",
        ("MemoryPressure", False): "kubelet has sufficient memory available",
        ("DiskPressure", True): "kubelet has disk pressure",
        ("DiskPressure", False): "kubelet has no disk pressure",
        ("PIDPressure", True): "kubelet has insufficient PID available",
        ("PIDPressure", False): "kubelet has sufficient PID available",
    }
    reported = [
        condition(
            kind, kind in pressures, bad if kind in pressures else good, texts[kind, kind in pressures], now, before
        )
        for kind, bad, good in rows
    ]
    errors = [*runtime_errors(runtime, runtime_error), *(["node is shutting down"] if shutting_down else [])]
    if errors:
        reported.append(condition("Ready", False, "KubeletNotReady", "; ".join(errors), now, before))
    else:
        reported.append(condition("Ready", True, "KubeletReady", "kubelet is posting ready status", now, before))
    return reported


def status_events(name: str, old: Object, new: Object) -> Iterator[tuple[str, str, str]]:
    """Yield the type, reason and message of the Events for a change of the Node's status."""
    before = {row["type"]: row["status"] for row in old.get("conditions") or ()}
    for row in new["conditions"]:
        if before.get(row["type"], "False" if row["type"] == "Ready" else None) != row["status"]:
            reason = row["reason"].replace("Kubelet", "Node")
            yield "Normal", reason, f"Node {name} status is now: {reason}"
    boot = new["nodeInfo"]["bootID"]
    if ((old.get("nodeInfo") or {}).get("bootID") or boot) != boot:
        yield "Warning", "Rebooted", f"Node {name} has been rebooted, boot id: {boot}"


def why_not_ready(runtime: Sequence[RuntimeCondition], error: str, shutting_down: bool) -> str | None:
    """Return the cause of a false condition Ready. Its reason is upstream's, which is the same for every cause."""
    failing = {each.type for each in runtime if not each.status}
    if shutting_down:
        return "ShuttingDown"
    if error or "RuntimeReady" in failing:
        return "ContainerRuntimeDown"
    return "NetworkNotReady" if "NetworkReady" in failing else None


def runtime_errors(runtime: Sequence[RuntimeCondition], error: str) -> list[str]:
    if error:
        return [f"container runtime is down: {error}"]
    texts = {"RuntimeReady": "container runtime not ready", "NetworkReady": "container runtime network not ready"}
    return [
        f"{texts[c.type]}: {c.type}={str(c.status).lower()} reason:{c.reason} message:{c.message}"
        for c in runtime
        if c.type in texts and not c.status
    ]


def image_list(images: Iterable[Image]) -> list[Object]:
    rows = [{"names": [*image.digests[:5], *image.tags[:5]] or [image.id], "sizeBytes": image.size} for image in images]
    return sorted(rows, key=lambda row: (-int(str(row["sizeBytes"])), row["names"]))[:MAX_IMAGES]


def node_info(machine: MachineFacts, version: RuntimeVersion) -> Object:
    return {
        "architecture": machine.architecture,
        "bootID": machine.boot_id,
        "containerRuntimeVersion": f"{version.name}://{version.version}",
        "kernelVersion": machine.kernel,
        "kubeProxyVersion": "",
        "kubeletVersion": f"v{versions.full_version()}",
        "machineID": machine.machine_id,
        "operatingSystem": "linux",
        "osImage": machine.os_image,
        "systemUUID": machine.system_uuid,
        "swap": {"capacity": machine.swap_bytes} if machine.swap_bytes else None,
        **({"runningInUserNamespace": machine.in_user_namespace} if enabled(Gate.KUBELET_IN_USER_NAMESPACE) else {}),
    }


def node_addresses(settings: KubeletSettings, machine: MachineFacts) -> list[Object]:
    ips = settings.node_ips or machine.addresses
    return [
        *({"type": "InternalIP", "address": ip} for ip in ips),
        {"type": "Hostname", "address": settings.node_name},
    ]
