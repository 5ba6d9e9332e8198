"""
Kubelet settings. Flags override the KubeletConfiguration file, which overrides the defaults.

Flag names and file fields match upstream.
"""

import contextlib
import logging
from collections import UserDict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

import yaml

from cluster import settings as house, text_file
from cluster.durations import go_seconds
from cluster.kubelet.images import verification
from cluster.kubelet.node.eviction_signals import DEFAULTS, Signal, Threshold, amount_of, thresholds_of
from cluster.kubelet.pods.sysctls import unnamespaced
from cluster.kubelet.resources.cpu_topology import parse_cpus
from cluster.machinery.patches import merge_patch
from cluster.machinery.quantity import Quantity
from cluster.process.flag_values import HIGHEST_PORT

log = logging.getLogger(__name__)

MAX_CONFIGURATION_BYTES = 1024 * 1024
SYSTEM_CRITICAL = 2_000_000_000
"""The lowest system-critical priority."""


class SettingsError(Exception):
    """A flag or a field of the configuration file is invalid. The message names it."""


@dataclass(frozen=True, kw_only=True, slots=True)
class KubeletSettings:
    """All of a kubelet's settings; seconds for times, bytes for sizes."""

    node_name: str
    kubeconfig: str = ""
    """Empty runs static pods only, without an apiserver."""
    node_ips: tuple[str, ...] = ()
    node_labels: Mapping[str, str] = field(default_factory=dict)
    taints: tuple[Mapping[str, str], ...] = ()
    register_node: bool = True
    provider_id: str = ""
    runtime_endpoint: str = f"unix://{house.CONTAINERD_SOCKET}"
    root_dir: str = str(house.KUBELET_DIR)
    log_dir: str = str(house.POD_LOG_DIR)
    local_volumes_dir: str = str(house.LOCAL_VOLUMES_DIR)
    """Directory for volumes of the StorageClass `local`. It may be on a separate disk."""
    infra_image: str = house.PAUSE_IMAGE
    """Never pruned; the runtime's own configuration decides which image a sandbox uses."""
    release_images_unit: str = ""
    """The systemd unit that imports the release's images. If set, it is restarted when one of them is missing."""
    cluster_dns: tuple[str, ...] = ()
    cluster_domain: str = house.CLUSTER_DOMAIN
    resolv_conf: str = "/etc/resolv.conf"
    tls_cert_file: str = ""
    tls_key_file: str = ""
    client_ca_file: str = ""
    rotate_certificates: bool = False
    """Renew the kubeconfig's client certificate and those of the node's other services."""
    rotate_server_certificate: bool = False
    """Request the serving certificate from the cluster and renew it."""
    address: str = "0.0.0.0"  # noqa: S104  # the apiserver dials the node's address; clients are authenticated
    port: int = house.KUBELET_PORT
    healthz_address: str = "127.0.0.1"
    healthz_port: int = house.KUBELET_HEALTHZ_PORT
    """0 turns it off."""
    anonymous_auth: bool = False
    authorization_mode: str = "Webhook"
    serves_node_logs: bool = True
    """Serve the files in /var/log to clients authorized for nodes/log."""
    serves_journal: bool = False
    """Also serve the systemd journal."""
    max_pods: int = 110
    pod_pids_limit: int = -1
    """Maximum number of processes and threads in a pod; -1 or 0 for no limit."""
    seccomp_default: bool = False
    """Use the RuntimeDefault seccomp profile for containers that specify none."""
    shutdown_periods: tuple[tuple[int, int], ...] = ()
    """(priority, grace period in seconds) pairs for graceful node shutdown. Empty disables it."""
    allowed_unsafe_sysctls: tuple[str, ...] = ()
    """Names, or patterns that end in *, that pods may set besides the safe ones."""
    pod_manifest_path: str = ""
    """Directory of static pods; empty for none."""
    pod_cidr: str = ""
    pod_starts_socket: str = ""
    """The kube-proxy socket to notify of new Pod IPs. Empty disables notification."""
    cgroup_root: str = ""
    cgroup_driver: str = "cgroupfs"
    """cgroupfs or systemd; must be what the runtime uses."""
    system_reserved: Mapping[str, str] = field(default_factory=dict)
    kube_reserved: Mapping[str, str] = field(default_factory=dict)
    eviction_memory: str = "100Mi"
    """memory.available below this is MemoryPressure."""
    eviction_disk: str = "10%"
    """nodefs.available below this is DiskPressure: a quantity or a share of the capacity."""
    eviction_hard: Mapping[str, str] = field(default_factory=lambda: dict(DEFAULTS))
    """Thresholds of the other signals."""
    eviction_soft: Mapping[str, str] = field(default_factory=dict)
    eviction_soft_grace: Mapping[str, float] = field(default_factory=dict)
    """Seconds for which a soft threshold must be exceeded."""
    eviction_minimum_reclaim: Mapping[str, str] = field(default_factory=dict)
    eviction_max_grace: int = 0
    """Maximum grace period in seconds for a pod evicted by a soft threshold."""
    eviction_transition: float = 0.0
    """Seconds for which the node keeps a pressure condition after its cause is gone."""
    cpu_policy: str = "none"
    """`static` gives exclusive CPUs to containers of Guaranteed pods with integer CPU requests."""
    cpu_options: frozenset[str] = frozenset()
    """full-pcpus-only, strict-cpu-reservation."""
    cpu_reconcile_interval: float = 10.0
    reserved_cpus: str = ""
    """CPUs that are never assigned exclusively, such as `0-1`. If empty, derived from the reserved CPU amount."""
    memory_policy: str = "None"
    """`Static` allocates the memory of Guaranteed pods on the NUMA nodes of their CPUs."""
    reserved_memory: Mapping[int, int] = field(default_factory=dict)
    """Bytes reserved for the system, by NUMA node."""
    topology_policy: str = "none"
    topology_scope: str = "container"
    credential_provider_config: str = ""
    """File or directory that maps registries to credential provider plugins."""
    credential_provider_bin_dir: str = ""
    image_verification_policy: str = verification.PRELOADED
    """Which images on the node a pod may use without credentials that pull them."""
    image_verification_allowlist: tuple[str, ...] = ()
    image_gc_high_percent: int = 85
    image_gc_low_percent: int = 80
    log_max_size: int = 10 * 1024 * 1024
    log_max_files: int = 5
    status_interval: float = 10.0
    """How often the node status is computed. It is written when it changes, or after `report_interval`."""
    report_interval: float = 300.0
    lease_seconds: int = 40
    lease_interval: float = 10.0
    relist_interval: float = 1.0
    """How often the runtime is relisted without an event, because events can be lost or arrive early."""
    volume_interval: float = 60.0
    """How often ConfigMap, Secret and token volumes are refreshed without a watch event."""
    max_restart_wait: float = 300.0

    @property
    def pods_dir(self) -> Path:
        return Path(self.root_dir) / "pods"

    @property
    def eviction_thresholds(self) -> tuple[Threshold, ...]:
        """The parsed eviction thresholds. Raises ValueError."""
        own: dict[str, str] = {Signal.MEMORY: self.eviction_memory, Signal.NODEFS: self.eviction_disk}
        return thresholds_of(
            {**own, **self.eviction_hard}, self.eviction_soft, self.eviction_soft_grace, self.eviction_minimum_reclaim
        )


FILE_FIELDS: Mapping[str, str] = {
    "address": "address",
    "port": "port",
    "healthzBindAddress": "healthz_address",
    "healthzPort": "healthz_port",
    "clusterDomain": "cluster_domain",
    "tlsCertFile": "tls_cert_file",
    "tlsPrivateKeyFile": "tls_key_file",
    "rotateCertificates": "rotate_certificates",
    "serverTLSBootstrap": "rotate_server_certificate",
    "enableSystemLogHandler": "serves_node_logs",
    "enableSystemLogQuery": "serves_journal",
    "maxPods": "max_pods",
    "podPidsLimit": "pod_pids_limit",
    "seccompDefault": "seccomp_default",
    "staticPodPath": "pod_manifest_path",
    "podCIDR": "pod_cidr",
    "resolvConf": "resolv_conf",
    "cgroupRoot": "cgroup_root",
    "cgroupDriver": "cgroup_driver",
    "providerID": "provider_id",
    "registerNode": "register_node",
    "systemReserved": "system_reserved",
    "kubeReserved": "kube_reserved",
    "imageGCHighThresholdPercent": "image_gc_high_percent",
    "imageGCLowThresholdPercent": "image_gc_low_percent",
    "containerLogMaxFiles": "log_max_files",
    "containerRuntimeEndpoint": "runtime_endpoint",
    "podLogsDir": "log_dir",
    "nodeLeaseDurationSeconds": "lease_seconds",
}
FILE_DURATIONS: Mapping[str, str] = {
    "syncFrequency": "volume_interval",
    "nodeStatusUpdateFrequency": "status_interval",
    "nodeStatusReportFrequency": "report_interval",
}


def from_configuration(document: Mapping[str, Any]) -> dict[str, Any]:
    """
    Convert a KubeletConfiguration into KubeletSettings fields.

    Unsupported fields are skipped, so that a file written for upstream works. Raises SettingsError for a wrong kind or
    type.
    """
    if document.get("kind") not in (None, "KubeletConfiguration"):
        raise SettingsError(
            f"the kubelet's configuration has kind {document.get('kind')!r}, not KubeletConfiguration:"
            " give --config a file of that kind"
        )
    if document.get("cgroupsPerQOS") not in (None, True):
        raise SettingsError(
            "cgroupsPerQOS must be true, because this kubelet limits and measures each Pod through the Pod's cgroup:"
            " remove the field"
        )
    settings: dict[str, Any] = {}
    for file_field, setting in FILE_FIELDS.items():
        if document.get(file_field) is not None:
            settings[setting] = document[file_field]
    for file_field, setting in FILE_DURATIONS.items():
        if interval := seconds(str(document.get(file_field) or "0")):  # as upstream, 0 selects the default
            settings[setting] = interval
    if "status_interval" in settings:
        settings.setdefault("report_interval", settings["status_interval"])
    if document.get("containerLogMaxSize"):
        settings["log_max_size"] = _size("containerLogMaxSize", document["containerLogMaxSize"])
    if document.get("clusterDNS"):
        settings["cluster_dns"] = tuple(document["clusterDNS"])
    if document.get("allowedUnsafeSysctls"):
        settings["allowed_unsafe_sysctls"] = checked_sysctls(document["allowedUnsafeSysctls"])
    if periods := _shutdown_periods(document):
        settings["shutdown_periods"] = periods
    if document.get("registerWithTaints"):
        settings["taints"] = tuple(document["registerWithTaints"])
    authentication = document.get("authentication") or {}
    if ca := (authentication.get("x509") or {}).get("clientCAFile"):
        settings["client_ca_file"] = ca
    if (anonymous := (authentication.get("anonymous") or {}).get("enabled")) is not None:
        settings["anonymous_auth"] = anonymous
    if mode := (document.get("authorization") or {}).get("mode"):
        settings["authorization_mode"] = mode
    if period := (document.get("crashLoopBackOff") or {}).get("maxContainerRestartPeriod"):
        settings["max_restart_wait"] = seconds(str(period))
        if not 1 <= settings["max_restart_wait"] <= 300:
            raise SettingsError(f"crashLoopBackOff.maxContainerRestartPeriod {period} is not between 1s and 300s")
    settings |= _eviction(document)
    settings |= _managers(document)
    settings |= _image_verification(document)
    _check_types(settings)
    return settings


_CPU_OPTIONS = ("full-pcpus-only", "strict-cpu-reservation")
CHOICES: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "cpuManagerPolicy": ("cpu_policy", ("none", "static")),
    "memoryManagerPolicy": ("memory_policy", ("None", "Static")),
    "topologyManagerPolicy": ("topology_policy", ("none", "best-effort", "restricted", "single-numa-node")),
    "topologyManagerScope": ("topology_scope", ("container", "pod")),
}


def _managers(document: Mapping[str, Any]) -> dict[str, Any]:
    """Parse the CPU, memory and topology manager settings. Raises SettingsError."""
    settings: dict[str, Any] = {}
    for file_field, (setting, choices) in CHOICES.items():
        if (value := document.get(file_field)) is not None:
            if value not in choices:
                raise SettingsError(f"{file_field} {value!r} is not one of {', '.join(choices)}")
            settings[setting] = value
    options = {str(name) for name, on in (document.get("cpuManagerPolicyOptions") or {}).items() if str(on) == "true"}
    if unknown := options.difference(_CPU_OPTIONS):
        raise SettingsError(
            f"cpuManagerPolicyOptions {', '.join(unknown)}: supported options are {', '.join(_CPU_OPTIONS)}"
        )
    if document.get("topologyManagerPolicyOptions"):
        raise SettingsError("topologyManagerPolicyOptions is not supported")
    settings |= {"cpu_options": frozenset(options)} if options else {}
    if document.get("cpuManagerReconcilePeriod"):
        settings["cpu_reconcile_interval"] = seconds(str(document["cpuManagerReconcilePeriod"]))
    if reserved := document.get("reservedSystemCPUs"):
        count = len(_cpus(str(reserved)))
        settings["reserved_cpus"] = str(reserved)
        settings["system_reserved"] = {**(document.get("systemReserved") or {}), "cpu": str(count)}
        settings["kube_reserved"] = {n: q for n, q in (document.get("kubeReserved") or {}).items() if n != "cpu"}
    if memory := document.get("reservedMemory"):
        settings["reserved_memory"] = {
            int(reservation["numaNode"]): amount_of(str(reservation["limits"].get("memory") or "0"), 0)
            for reservation in memory
        }
    return settings


def _image_verification(document: Mapping[str, Any]) -> dict[str, Any]:
    """Parse the settings that restrict the use of images on the node. Raises SettingsError."""
    policy = document.get("imagePullCredentialsVerificationPolicy")
    allowlist = document.get("preloadedImagesVerificationAllowlist") or []
    if (document.get("featureGates") or {}).get("KubeletEnsureSecretPulledImages") is False:
        if policy:
            raise SettingsError("imagePullCredentialsVerificationPolicy needs KubeletEnsureSecretPulledImages")
        policy = verification.NEVER
    if policy and policy not in verification.POLICIES:
        choices = ", ".join(verification.POLICIES)
        raise SettingsError(f"imagePullCredentialsVerificationPolicy {policy!r} is not one of {choices}")
    if not isinstance(allowlist, list) or (allowlist and policy != verification.ALLOWLISTED):
        raise SettingsError(f"preloadedImagesVerificationAllowlist is a list for the policy {verification.ALLOWLISTED}")
    patterns = tuple(map(str, allowlist))
    for pattern in patterns:
        if problem := verification.allowlist_error(pattern):
            raise SettingsError(f"preloadedImagesVerificationAllowlist: {pattern!r}: {problem}")
    return {"image_verification_policy": policy, "image_verification_allowlist": patterns} if policy else {}


def _size(file_field: str, value: object) -> int:
    """Parse a quantity into bytes. Raises SettingsError."""
    with contextlib.suppress(ValueError):
        if (size := Quantity.parse(str(value)).decimal) > 0:
            return int(size)
    raise SettingsError(f"{file_field} {value!r} is not a size such as 10Mi")


def _cpus(text: str) -> frozenset[int]:
    """Parse reservedSystemCPUs. Raises SettingsError."""
    try:
        return parse_cpus(text)
    except ValueError as error:
        raise SettingsError(f"reservedSystemCPUs {text!r} is not a CPU list such as 0-1,4") from error


def _eviction(document: Mapping[str, Any]) -> dict[str, Any]:
    """Parse the eviction settings. Raises SettingsError."""
    hard = {name: str(amount) for name, amount in (document.get("evictionHard") or {}).items()}
    soft = {name: str(amount) for name, amount in (document.get("evictionSoft") or {}).items()}
    grace = {name: seconds(str(text)) for name, text in (document.get("evictionSoftGracePeriod") or {}).items()}
    reclaim = {name: str(amount) for name, amount in (document.get("evictionMinimumReclaim") or {}).items()}
    try:
        thresholds_of(hard, soft, grace, reclaim)
    except ValueError as error:
        raise SettingsError(f"the kubelet's configuration: {error}") from error
    settings: dict[str, Any] = {}
    for signal, setting in ((Signal.MEMORY, "eviction_memory"), (Signal.NODEFS, "eviction_disk")):
        if signal in hard:
            amount = hard.pop(signal)
            settings[setting] = "0" if amount in ("0%", "100%") else amount
    if hard:
        settings["eviction_hard"] = {**DEFAULTS, **hard}
    settings |= {"eviction_soft": soft, "eviction_soft_grace": grace, "eviction_minimum_reclaim": reclaim}
    if document.get("evictionMaxPodGracePeriod") is not None:
        settings["eviction_max_grace"] = document["evictionMaxPodGracePeriod"]
    if document.get("evictionPressureTransitionPeriod") is not None:
        settings["eviction_transition"] = seconds(str(document["evictionPressureTransitionPeriod"]))
    return settings


def _shutdown_periods(document: Mapping[str, Any]) -> tuple[tuple[int, int], ...]:
    """Parse the shutdown grace periods. Raises SettingsError."""
    periods = document.get("shutdownGracePeriodByPodPriority")
    if periods:
        return tuple(sorted((int(p["priority"]), int(p["shutdownGracePeriodSeconds"])) for p in periods))
    total = seconds(document.get("shutdownGracePeriod") or "0s")
    critical = seconds(document.get("shutdownGracePeriodCriticalPods") or "0s")
    if critical > total:
        raise SettingsError("shutdownGracePeriodCriticalPods is a part of shutdownGracePeriod and cannot be longer")
    return ((0, int(total - critical)), (SYSTEM_CRITICAL, int(critical))) if total else ()


def seconds(text: str) -> float:
    """Parse a duration such as `1m30s` into seconds. Raises SettingsError."""
    try:
        return go_seconds(text)
    except ValueError as error:
        raise SettingsError(str(error)) from error


def _check_types(settings: Mapping[str, Any]) -> None:
    kinds = {f.name: f.type for f in fields(KubeletSettings)}
    for name, value in settings.items():
        wanted = kinds[name]
        if wanted in (int, str, bool) and (not isinstance(value, wanted) or (wanted is int and value is True)):
            raise SettingsError(f"kubelet setting {name}: {value!r} is not of type {wanted.__name__}")
        if name.endswith("port") and not 0 <= value <= HIGHEST_PORT:
            raise SettingsError(f"kubelet setting {name}: {value} is not a valid port; use 0 to {HIGHEST_PORT}")


def load_configuration(path: str, directory: str = "") -> dict[str, Any]:
    """
    Read a KubeletConfiguration file and convert it. Raises SettingsError.

    `directory` contains *.conf drop-in files, which override the file in alphabetical order.
    """
    document = _read(path, "--config") if path else {}
    if directory:
        if not Path(directory).is_dir():
            raise SettingsError(f"--config-dir {directory} is not a directory")
        for file in sorted(Path(directory).rglob("*.conf")):
            part = _read(str(file), "--config-dir")
            if part.get("kind") != "KubeletConfiguration":
                raise SettingsError(f"{file} in --config-dir must have kind: KubeletConfiguration")
            document = merge_patch.apply(document, part)
    tracked = _TrackedDocument(document)
    settings = from_configuration(tracked)
    # A readOnlyPort of 0 turns that port off, and this kubelet never opens it.
    implied = {"apiVersion"} if document.get("readOnlyPort") else {"apiVersion", "readOnlyPort"}
    if unused := document.keys() - tracked.read - implied:
        log.warning("these fields of the KubeletConfiguration have no effect: %s", ", ".join(sorted(map(str, unused))))
    return settings


class _TrackedDocument(UserDict[str, Any]):
    """A configuration that records which of its fields are read."""

    def __init__(self, document: Mapping[str, Any]) -> None:
        super().__init__(document)
        self.read: set[str] = set()

    def __getitem__(self, name: str) -> Any:
        self.read.add(name)
        return super().__getitem__(name)


def _read(path: str, flag: str) -> dict[str, Any]:
    """Read one YAML configuration file. Raises SettingsError."""
    file = Path(path)
    try:
        if file.stat().st_size > MAX_CONFIGURATION_BYTES:
            raise SettingsError(f"{path} is larger than {MAX_CONFIGURATION_BYTES} bytes, the limit for this file")
        document = yaml.load(text_file.read(file), Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))  # noqa: S506
    except OSError as error:
        raise SettingsError(f"cannot read {flag} {path}: {error.strerror}") from error
    except yaml.YAMLError as error:
        raise SettingsError(f"{flag} {path} is not YAML: {error}") from error
    except ValueError as error:
        raise SettingsError(f"{flag} {error}") from error
    if not isinstance(document, dict):
        raise SettingsError(f"{flag} {path} is not a YAML mapping: expected a KubeletConfiguration object")
    return document


def checked_sysctls(patterns: Sequence[str]) -> tuple[str, ...]:
    """Validate allowed unsafe sysctls. Raises SettingsError if one is not namespaced."""
    if invalid := unnamespaced(patterns):
        raise SettingsError(f"the sysctls {', '.join(invalid)} are not known to be namespaced: pods cannot set them")
    return tuple(patterns)


def parse_labels(text: str) -> dict[str, str]:
    """Parse `a=b,c=d`. Raises SettingsError."""
    labels = {}
    for part in filter(None, (p.strip() for p in text.split(","))):
        key, equals, value = part.partition("=")
        if not key or not equals:
            raise SettingsError(f"--node-labels: {part!r} is not key=value")
        labels[key] = value
    return labels


def parse_taints(text: str) -> tuple[Mapping[str, str], ...]:
    """Parse `key=value:Effect,key:Effect`. Raises SettingsError."""
    taints = []
    for part in filter(None, (p.strip() for p in text.split(","))):
        body, colon, effect = part.rpartition(":")
        key, _, value = body.partition("=")
        if not colon or not key or effect not in ("NoSchedule", "PreferNoSchedule", "NoExecute"):
            raise SettingsError(f"--register-with-taints: {part!r} is not key[=value]:Effect with a known effect")
        taints.append({"key": key, **({"value": value} if value else {}), "effect": effect})
    return tuple(taints)
