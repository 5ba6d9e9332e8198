"""Cross-field validation of the settings. Pure."""

import functools
import re
from itertools import permutations
from pathlib import PurePosixPath
from zoneinfo import available_timezones

from inventory.errors import Problems
from inventory.model import ClusterSpec, HostSpec, PodNetwork, Role
from inventory.node_settings_model import Runtime
from inventory.service_options.kubelet import VERIFICATION_POLICY
from inventory.settings.control_plane import audit_of
from inventory.settings.export import ALLOWLIST, ALLOWLISTED
from inventory.settings.service_accounts import accepted_issuers

_QUANTITY = r"[0-9]+(\.[0-9]+)?(m|[kMGTPE]|[KMGTPE]i)?"
_THRESHOLD = (rf"{_QUANTITY}|(100|[0-9]{{1,2}}(\.[0-9]+)?)%", "a quantity such as 500Mi, or a percentage")
_VALUE_FORMATS = {
    "systemReserved": (_QUANTITY, "a quantity such as 200m or 1Gi"),
    "kubeReserved": (_QUANTITY, "a quantity such as 200m or 1Gi"),
    "evictionHard": _THRESHOLD,
    "evictionSoft": _THRESHOLD,
    "evictionMinimumReclaim": _THRESHOLD,
    "evictionSoftGracePeriod": (r"([0-9]+(\.[0-9]+)?(h|ms|m|s))+", "a duration such as 90s"),
}
_REQUIRED_SYSCTLS = (
    "net.bridge.bridge-nf-call-iptables",
    "net.ipv4.conf.all.rp_filter",
    "net.ipv4.conf.default.rp_filter",
    "net.ipv4.ip_forward",
)
_MANAGED = (
    "/dev",
    "/etc/kubernetes/pki",
    "/opt/hanse",
    "/proc",
    "/sys",
    "/var/lib/containerd",
    "/var/lib/etcd",
    "/var/lib/hanse",
)


def validate_settings(spec: ClusterSpec) -> Problems:
    """An error that several hosts share is reported for the first of them."""
    yield from _control_plane(spec)
    yield from _network(spec)
    yield from _maintenance_window(spec)
    seen = set()
    for number, host in enumerate(spec.hosts):
        for path, why in (*_kubelet(spec, host), *_host(host)):
            if (path, why) not in seen:
                seen.add((path, why))
                yield ("hosts", number, *path), why


def _maintenance_window(spec: ClusterSpec) -> Problems:
    if (window := spec.settings.maintenance_window) is None:
        return
    if not window.days:
        yield ("maintenance_window", "days"), "must have at least one day"
    if window.time_zone not in _time_zones():
        yield ("maintenance_window", "time_zone"), "must be the name of a time zone, such as Europe/Berlin"


@functools.cache
def _time_zones() -> set[str]:
    """Listing them opens hundreds of files."""
    return available_timezones() - {"localtime"}


def _control_plane(spec: ClusterSpec) -> Problems:
    settings = spec.settings
    flags = settings.extra_args.get("apiserver", {})
    field_path = ("control_plane", "extra_args", "apiserver")
    for plugin in sorted(set(settings.enabled_admission_plugins) & set(settings.disabled_admission_plugins)):
        yield ("control_plane", "admission"), f"{plugin} is both enabled and disabled"
    if settings.pod_security and "PodSecurity" in settings.disabled_admission_plugins:
        yield ("control_plane", "pod_security"), "has no effect while the admission plugin PodSecurity is disabled"
    if "EventRateLimit" in settings.enabled_admission_plugins and "admission-control-config-file" not in flags:
        yield ("control_plane", "admission"), "EventRateLimit needs the flag admission-control-config-file"
    if settings.pod_security and "admission-control-config-file" in flags:
        yield (*field_path, "admission-control-config-file"), "cannot be combined with control_plane.pod_security"
    if settings.oidc and "authentication-config" in flags:
        yield (*field_path, "authentication-config"), "cannot be combined with control_plane.oidc"
    accounts = settings.service_accounts
    for name, flag in (("audiences", "api-audiences"), ("jwks_uri", "service-account-jwks-uri")):
        if getattr(accounts, name) and flag in flags:
            yield (*field_path, flag), f"cannot be combined with control_plane.service_accounts.{name}"
    if settings.oidc and settings.oidc.issuer_url in accepted_issuers(spec):
        yield ("control_plane", "oidc", "issuer_url"), "must differ from the issuers of ServiceAccount tokens"
    if settings.oidc and any("," in value for value in settings.oidc.required_claims.values()):
        yield ("control_plane", "oidc", "required_claims"), "a value cannot contain a comma"
    if not {"Node", "RBAC"} <= set(flags.get("authorization-mode", "Node,RBAC").split(",")):
        yield (*field_path, "authorization-mode"), "must include Node and RBAC, which the cluster's services rely on"
    if settings.abac_policy and "ABAC" not in flags.get("authorization-mode", "ABAC").split(","):
        yield (*field_path, "authorization-mode"), "must include ABAC, or control_plane.abac_policy has no effect"
    if settings.audit and not audit_of(spec):
        yield from (
            ((*field_path, flag), "has no effect with `audit: false`") for flag in flags if flag.startswith("audit-")
        )


def _network(spec: ClusterSpec) -> Problems:
    if spec.network.kube_proxy:
        return
    needs = {
        "Hanse's Pod network; set `pod_network: none`": spec.network.pod_network is not PodNetwork.NONE,
        "control_plane.virtual_address": spec.control_plane.virtual_address,
        "network.load_balancer_addresses": spec.network.load_balancer_addresses,
        "bgp": spec.bgp,
    }
    yield from (
        (("network", "kube_proxy"), f"kube-proxy is required for {feature}") for feature in needs if needs[feature]
    )


def _kubelet(spec: ClusterSpec, host: HostSpec) -> Problems:
    kubelet = host.settings.kubelet
    for name, (pattern, expected) in _VALUE_FORMATS.items():
        for key, value in kubelet.get(name, {}).items():
            if not re.fullmatch(pattern, value):
                yield ("kubelet", name, key), f'"{value}" is not {expected}'
    for signal in kubelet.get("evictionSoft", {}):
        if signal not in kubelet.get("evictionSoftGracePeriod", {}):
            yield ("kubelet", "evictionSoft", signal), "needs an entry in evictionSoftGracePeriod"
    if kubelet.get(ALLOWLIST) and kubelet.get(VERIFICATION_POLICY) != ALLOWLISTED:
        yield ("kubelet", ALLOWLIST), f"needs {VERIFICATION_POLICY}: {ALLOWLISTED}"
    if kubelet.get("imageGCLowThresholdPercent", 80) >= kubelet.get("imageGCHighThresholdPercent", 85):
        yield ("kubelet",), "imageGCLowThresholdPercent must be less than imageGCHighThresholdPercent"
    if "maxPods" in kubelet and host.has(Role.NODE) and spec.network.pod_network is not PodNetwork.NONE:
        pods = spec.network.pod_networks[0]
        size = spec.network.share_size(pods)
        if kubelet["maxPods"] > (addresses := 2 ** (pods.max_prefixlen - size) - 3):
            why = f"a node's /{size} subnet has only {addresses} Pod addresses; see network.node_mask_size"
            yield ("kubelet", "maxPods"), why


def _host(host: HostSpec) -> Problems:
    settings = host.settings
    for name in settings.sysctls:
        if name in _REQUIRED_SYSCTLS:
            yield ("sysctls", name), "the Pod network needs this parameter, so it cannot be changed"
    for name, runtime in settings.runtimes.items():
        if name == "runc":
            yield ("runtimes", name), "runc is the default runtime; choose another name"
        elif (runtime.type == Runtime().type) != bool(runtime.binary):
            yield ("runtimes", name), 'specify either "binary" or the "type" of a runtime with its own shim'
    for file in settings.files:
        if managed := _within(file.path, *_MANAGED):
            yield ("files",), f"{file.path} is in {managed}, where no files can be added"
    for name, path in settings.data_directories.items():
        if managed := _within(path, *_MANAGED, "/var/lib/kubelet"):
            yield ("data_directories", name), f"{path} is in {managed}; choose another directory"
    for (name, path), (other, outer) in permutations(settings.data_directories.items(), 2):
        if _within(path, outer):
            yield ("data_directories", name), f"{path} is in the directory of {other}; each service needs its own"


def _within(path: str, *directories: str) -> str:
    return next((directory for directory in directories if PurePosixPath(path).is_relative_to(directory)), "")
