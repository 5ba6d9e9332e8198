"""
How one kubelet is set up: flags over the KubeletConfiguration file over defaults.

Pure but for `load_configuration`, which reads the file. Flag names and file fields are upstream's.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

import yaml

from cluster import settings as house, text_file
from cluster.kubelet.node.eviction_signals import DEFAULTS, Signal, Threshold, amount_of, thresholds_of
from cluster.kubelet.pods.sysctls import unnamespaced
from cluster.kubelet.resources.cpu_topology import parse_cpus
from cluster.machinery.patches import merge_patch
from cluster.process.flag_values import HIGHEST_PORT

MAX_CONFIGURATION_BYTES = 1024 * 1024
SYSTEM_CRITICAL = 2_000_000_000
"""Priorities from here on are the system's own."""


class SettingsError(Exception):
    """The flags or the configuration file are wrong. Remedy: correct the value that the message names."""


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
    """Where the volumes of the class `local` are; may be a disk of its own."""
    infra_image: str = house.PAUSE_IMAGE
    """Never pruned; the runtime's own configuration decides which image a sandbox uses."""
    cluster_dns: tuple[str, ...] = ()
    cluster_domain: str = house.CLUSTER_DOMAIN
    resolv_conf: str = "/etc/resolv.conf"
    tls_cert_file: str = ""
    tls_key_file: str = ""
    client_ca_file: str = ""
    rotate_certificates: bool = False
    """Renew the certificate of the kubeconfig, and those of the other services of this node beside it."""
    rotate_server_certificate: bool = False
    """Have the cluster sign the serving certificate, and renew it."""
    address: str = "0.0.0.0"  # noqa: S104  # the apiserver dials the node's address; clients are authenticated
    port: int = house.KUBELET_PORT
    healthz_address: str = "127.0.0.1"
    healthz_port: int = house.KUBELET_HEALTHZ_PORT
    """0 turns it off."""
    anonymous_auth: bool = False
    authorization_mode: str = "Webhook"
    serves_node_logs: bool = True
    """The files of /var/log, to whoever may read nodes/log."""
    serves_journal: bool = False
    """What its services have said, as well."""
    max_pods: int = 110
    shutdown_periods: tuple[tuple[int, int], ...] = ()
    """(priority, seconds) that pods have when the machine goes down; empty ends them with everything else."""
    allowed_unsafe_sysctls: tuple[str, ...] = ()
    """Names, or patterns that end in *, that pods may set besides the safe ones."""
    pod_manifest_path: str = ""
    """Directory of static pods; empty for none."""
    pod_cidr: str = ""
    pod_starts_socket: str = ""
    """Where kube-proxy hears of new Pods' addresses; empty for nowhere."""
    cgroup_root: str = ""
    cgroups_per_qos: bool = True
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
    """Seconds for which a soft threshold has to be crossed."""
    eviction_minimum_reclaim: Mapping[str, str] = field(default_factory=dict)
    eviction_max_grace: int = 0
    """Seconds that a pod has at most to end in when a soft threshold ends it."""
    eviction_transition: float = 0.0
    """Seconds for which the node keeps a pressure condition after its cause is gone."""
    cpu_policy: str = "none"
    """static gives containers of Guaranteed pods that ask for whole CPUs their own."""
    cpu_options: frozenset[str] = frozenset()
    """full-pcpus-only, strict-cpu-reservation."""
    cpu_reconcile_interval: float = 10.0
    reserved_cpus: str = ""
    """CPUs that no container has alone, like `0-1`; empty takes as many as are reserved."""
    memory_policy: str = "None"
    """Static takes the memory of Guaranteed pods near their CPUs."""
    reserved_memory: Mapping[int, int] = field(default_factory=dict)
    """Bytes that no pod has, by NUMA node."""
    topology_policy: str = "none"
    topology_scope: str = "container"
    credential_provider_config: str = ""
    """File or folder that says which plugins log in to which registries."""
    credential_provider_bin_dir: str = ""
    image_gc_high_percent: int = 85
    image_gc_low_percent: int = 80
    log_max_size: int = 10 * 1024 * 1024
    log_max_files: int = 5
    status_interval: float = 10.0
    """How often the node's status is worked out; it is written when it differs, or after `report_interval`."""
    report_interval: float = 300.0
    lease_seconds: int = 40
    lease_interval: float = 10.0
    relist_interval: float = 1.0
    """How often the runtime is listed though its events said nothing: they may come before it knows, or be lost."""
    volume_interval: float = 60.0
    """How often ConfigMaps, Secrets and tokens in running pods are looked at though no watch said anything."""
    max_restart_wait: float = 300.0

    @property
    def pods_dir(self) -> Path:
        return Path(self.root_dir) / "pods"

    @property
    def eviction_thresholds(self) -> tuple[Threshold, ...]:
        """Raises ValueError."""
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
    "staticPodPath": "pod_manifest_path",
    "podCIDR": "pod_cidr",
    "resolvConf": "resolv_conf",
    "cgroupRoot": "cgroup_root",
    "cgroupsPerQOS": "cgroups_per_qos",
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


def from_configuration(document: Mapping[str, Any]) -> dict[str, Any]:
    """
    The settings that a KubeletConfiguration gives, by our names.

    Fields that tune what this kubelet does not have are left alone: a file written for upstream works here.
    Raises SettingsError for another kind or a value of a wrong type.
    """
    if document.get("kind") not in (None, "KubeletConfiguration"):
        raise SettingsError(
            f"the kubelet's configuration has kind {document.get('kind')!r}, not KubeletConfiguration:"
            " give --config a file of that kind"
        )
    found: dict[str, Any] = {}
    for theirs, ours in FILE_FIELDS.items():
        if document.get(theirs) is not None:
            found[ours] = document[theirs]
    if document.get("clusterDNS"):
        found["cluster_dns"] = tuple(document["clusterDNS"])
    if document.get("allowedUnsafeSysctls"):
        found["allowed_unsafe_sysctls"] = checked_sysctls(document["allowedUnsafeSysctls"])
    if periods := _shutdown_periods(document):
        found["shutdown_periods"] = periods
    if document.get("registerWithTaints"):
        found["taints"] = tuple(document["registerWithTaints"])
    authentication = document.get("authentication") or {}
    if ca := (authentication.get("x509") or {}).get("clientCAFile"):
        found["client_ca_file"] = ca
    if (anonymous := (authentication.get("anonymous") or {}).get("enabled")) is not None:
        found["anonymous_auth"] = anonymous
    if mode := (document.get("authorization") or {}).get("mode"):
        found["authorization_mode"] = mode
    found |= _eviction(document)
    found |= _managers(document)
    _check_types(found)
    return found


_CPU_OPTIONS = ("full-pcpus-only", "strict-cpu-reservation")
CHOICES: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "cpuManagerPolicy": ("cpu_policy", ("none", "static")),
    "memoryManagerPolicy": ("memory_policy", ("None", "Static")),
    "topologyManagerPolicy": ("topology_policy", ("none", "best-effort", "restricted", "single-numa-node")),
    "topologyManagerScope": ("topology_scope", ("container", "pod")),
}


def _managers(document: Mapping[str, Any]) -> dict[str, Any]:
    """What containers have for themselves. Raises SettingsError."""
    found: dict[str, Any] = {}
    for theirs, (ours, choices) in CHOICES.items():
        if (value := document.get(theirs)) is not None:
            if value not in choices:
                raise SettingsError(f"{theirs} {value!r} is not one of {', '.join(choices)}")
            found[ours] = value
    options = {str(name) for name, on in (document.get("cpuManagerPolicyOptions") or {}).items() if str(on) == "true"}
    if unknown := options.difference(_CPU_OPTIONS):
        raise SettingsError(f"cpuManagerPolicyOptions {', '.join(unknown)}: there are {', '.join(_CPU_OPTIONS)}")
    if document.get("topologyManagerPolicyOptions"):
        raise SettingsError("topologyManagerPolicyOptions: there are none here")
    found |= {"cpu_options": frozenset(options)} if options else {}
    if document.get("cpuManagerReconcilePeriod"):
        found["cpu_reconcile_interval"] = seconds(str(document["cpuManagerReconcilePeriod"]))
    if reserved := document.get("reservedSystemCPUs"):
        count = len(_cpus(str(reserved)))
        found["reserved_cpus"] = str(reserved)
        found["system_reserved"] = {**(document.get("systemReserved") or {}), "cpu": str(count)}
        found["kube_reserved"] = {n: q for n, q in (document.get("kubeReserved") or {}).items() if n != "cpu"}
    if memory := document.get("reservedMemory"):
        found["reserved_memory"] = {
            int(one["numaNode"]): amount_of(str(one["limits"].get("memory") or "0"), 0) for one in memory
        }
    return found


def _cpus(text: str) -> frozenset[int]:
    """Raises SettingsError."""
    try:
        return parse_cpus(text)
    except ValueError as error:
        raise SettingsError(f"reservedSystemCPUs {text!r} is no list of CPUs such as 0-1,4") from error


def _eviction(document: Mapping[str, Any]) -> dict[str, Any]:
    """Raises SettingsError."""
    hard = {name: str(amount) for name, amount in (document.get("evictionHard") or {}).items()}
    soft = {name: str(amount) for name, amount in (document.get("evictionSoft") or {}).items()}
    grace = {name: seconds(str(text)) for name, text in (document.get("evictionSoftGracePeriod") or {}).items()}
    reclaim = {name: str(amount) for name, amount in (document.get("evictionMinimumReclaim") or {}).items()}
    try:
        thresholds_of(hard, soft, grace, reclaim)
    except ValueError as error:
        raise SettingsError(f"the kubelet's configuration: {error}") from error
    found: dict[str, Any] = {}
    for signal, ours in ((Signal.MEMORY, "eviction_memory"), (Signal.NODEFS, "eviction_disk")):
        if signal in hard:
            amount = hard.pop(signal)
            found[ours] = "0" if amount in ("0%", "100%") else amount
    if hard:
        found["eviction_hard"] = {**DEFAULTS, **hard}
    found |= {"eviction_soft": soft, "eviction_soft_grace": grace, "eviction_minimum_reclaim": reclaim}
    if document.get("evictionMaxPodGracePeriod") is not None:
        found["eviction_max_grace"] = document["evictionMaxPodGracePeriod"]
    if document.get("evictionPressureTransitionPeriod") is not None:
        found["eviction_transition"] = seconds(str(document["evictionPressureTransitionPeriod"]))
    return found


def _shutdown_periods(document: Mapping[str, Any]) -> tuple[tuple[int, int], ...]:
    """Raises SettingsError."""
    given = document.get("shutdownGracePeriodByPodPriority")
    if given:
        return tuple(sorted((int(p["priority"]), int(p["shutdownGracePeriodSeconds"])) for p in given))
    whole = seconds(document.get("shutdownGracePeriod") or "0s")
    critical = seconds(document.get("shutdownGracePeriodCriticalPods") or "0s")
    if critical > whole:
        raise SettingsError("shutdownGracePeriodCriticalPods is a part of shutdownGracePeriod and cannot be longer")
    return ((0, int(whole - critical)), (SYSTEM_CRITICAL, int(critical))) if whole else ()


_DURATION = re.compile(r"(\d+(?:\.\d+)?)(h|ms|m|s)")
_UNITS = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}


def seconds(text: str) -> float:
    """`1m30s`. Raises SettingsError."""
    parts = _DURATION.findall(text)
    if text != "0" and (not parts or "".join(n + unit for n, unit in parts) != text):
        raise SettingsError(f"{text!r} is no duration such as 10s or 1m30s")
    return sum(float(number) * _UNITS[unit] for number, unit in parts)


def _check_types(found: Mapping[str, Any]) -> None:
    kinds = {f.name: f.type for f in fields(KubeletSettings)}
    for name, value in found.items():
        wanted = kinds[name]
        if wanted in (int, str, bool) and (not isinstance(value, wanted) or (wanted is int and value is True)):
            raise SettingsError(f"kubelet setting {name}: {value!r} is not of type {wanted.__name__}")
        if name.endswith("port") and not 0 <= value <= HIGHEST_PORT:
            raise SettingsError(f"kubelet setting {name}: {value} is no port; give a number from 0 to {HIGHEST_PORT}")


def load_configuration(path: str, directory: str = "") -> dict[str, Any]:
    """
    Read and translate a KubeletConfiguration file. Raises SettingsError.

    Args:
        directory: where files named *.conf say some things otherwise; those late in the alphabet win.
    """
    document = _read(path, "--config") if path else {}
    if directory:
        if not Path(directory).is_dir():
            raise SettingsError(f"--config-dir {directory} is no directory")
        for file in sorted(Path(directory).rglob("*.conf")):
            part = _read(str(file), "--config-dir")
            if part.get("kind") != "KubeletConfiguration":
                raise SettingsError(f"{file} says no kind: KubeletConfiguration, and is in --config-dir")
            document = merge_patch.apply(document, part)
    return from_configuration(document)


def _read(path: str, flag: str) -> dict[str, Any]:
    """Raises SettingsError."""
    file = Path(path)
    try:
        if file.stat().st_size > MAX_CONFIGURATION_BYTES:
            raise SettingsError(f"{path} is larger than {MAX_CONFIGURATION_BYTES} bytes: it is no KubeletConfiguration")
        document = yaml.load(text_file.read(file), Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))  # noqa: S506
    except OSError as error:
        raise SettingsError(f"cannot read {flag} {path}: {error.strerror}") from error
    except yaml.YAMLError as error:
        raise SettingsError(f"{flag} {path} is not YAML: {error}") from error
    except ValueError as error:
        raise SettingsError(f"{flag} {error}") from error
    if not isinstance(document, dict):
        raise SettingsError(f"{flag} {path} holds no mapping: write a KubeletConfiguration object there")
    return document


def checked_sysctls(patterns: Sequence[str]) -> tuple[str, ...]:
    """Raises SettingsError for what is not a pod's own."""
    if wrong := unnamespaced(patterns):
        raise SettingsError(f"the sysctls {', '.join(wrong)} are not known to be namespaced: pods cannot have them")
    return tuple(patterns)


def parse_labels(text: str) -> dict[str, str]:
    """`a=b,c=d`. Raises SettingsError."""
    labels = {}
    for part in filter(None, (p.strip() for p in text.split(","))):
        key, equals, value = part.partition("=")
        if not key or not equals:
            raise SettingsError(f"--node-labels: {part!r} is not key=value")
        labels[key] = value
    return labels


def parse_taints(text: str) -> tuple[Mapping[str, str], ...]:
    """`key=value:Effect,key:Effect`. Raises SettingsError."""
    taints = []
    for part in filter(None, (p.strip() for p in text.split(","))):
        body, colon, effect = part.rpartition(":")
        key, _, value = body.partition("=")
        if not colon or not key or effect not in ("NoSchedule", "PreferNoSchedule", "NoExecute"):
            raise SettingsError(f"--register-with-taints: {part!r} is not key[=value]:Effect with a known effect")
        taints.append({"key": key, **({"value": value} if value else {}), "effect": effect})
    return tuple(taints)


def parse_quantities(text: str) -> dict[str, str]:
    """`cpu=200m,memory=150Mi` of --system-reserved."""
    return parse_labels(text)
