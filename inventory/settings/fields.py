"""The inventory fields for registries, the control plane and nodes. `inventory.fields` includes them."""

import dataclasses
from collections.abc import Mapping
from typing import Final

from inventory.field import Change, Field, fields_of
from inventory.patterns import ENDPOINT, HOST_PATH, LABEL_PATTERN
from inventory.settings.service_flags import (
    CONTROL_PLANE_FLAGS,
    DEFAULT_ADMISSION_PLUGINS,
    FEATURE_GATES,
    NODE_FLAGS,
    OPTIONAL_ADMISSION_PLUGINS,
)
from inventory.settings_model import (
    Audit,
    ExtraFile,
    Oidc,
    OwnAuthority,
    PodSecurity,
    PullProxy,
    Registry,
    Runtime,
    ServiceAccounts,
)

Section = Mapping[str, Field]

_IMAGE_PART = r"[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*"
_SIGNALS = (
    "memory.available",
    "nodefs.available",
    "nodefs.inodesFree",
    "imagefs.available",
    "imagefs.inodesFree",
    "containerfs.available",
    "containerfs.inodesFree",
    "pid.available",
)
_RESOURCES = ("cpu", "memory", "ephemeral-storage")


def _host_path(description: str) -> Field:
    return Field(kind="string", description=description, **HOST_PATH)


def _duration(description: str) -> Field:
    return Field(
        kind="string",
        pattern=r"([0-9]+(\.[0-9]+)?(h|ms|m|s))+",
        pattern_help="a duration like 90s",
        description=description,
    )


def _integer(minimum: int, maximum: int, description: str, default: int | None = None) -> Field:
    return Field(kind="integer", minimum=minimum, maximum=maximum, default=default, description=description)


def _rolled_out(section: Section) -> Section:
    """Mark the fields as changing one host at a time, unless they say otherwise."""
    return {name: dataclasses.replace(f, change=f.change or Change.ROLLED_OUT) for name, f in section.items()}


def _extra_args(flags: Mapping[str, tuple[str, ...]]) -> Field:
    section = {
        service: Field(kind="values", choices=names, description="Flag names without dashes, and their values.")
        for service, names in flags.items()
    }
    return Field(kind="section", section=section, description="Additional command-line flags, by service.")


IMAGES: Final[Section] = _rolled_out(
    {
        "registries": Field(
            kind="map",
            section=fields_of(Registry),
            pattern=ENDPOINT,
            pattern_help="HOST or HOST:PORT as in image names, such as docker.io",
            description="Settings for pulling images, by registry.",
        ),
        "pull_proxy": Field(
            kind="section", section=fields_of(PullProxy), shorthand="url", description="Proxy for image pulls."
        ),
        "image_archives": Field(
            kind="words", description="Image archives (`docker save` or OCI) that every node keeps."
        ),
    }
)


ADMISSION: Final[Section] = {
    "enable": Field(
        kind="words",
        choices=(
            *OPTIONAL_ADMISSION_PLUGINS,
            "NodeRestriction",
            *DEFAULT_ADMISSION_PLUGINS,
        ),
        description="Plugins to enable in addition to the defaults.",
    ),
    "disable": Field(kind="words", choices=DEFAULT_ADMISSION_PLUGINS, description="Plugins to disable."),
}


CONTROL_PLANE: Final[Section] = _rolled_out(
    {
        "oidc": Field(
            kind="section", section=fields_of(Oidc), description="Accept ID tokens of an OpenID Connect provider."
        ),
        "service_accounts": Field(
            kind="section", section=fields_of(ServiceAccounts), description="ServiceAccount tokens."
        ),
        "feature_gates": Field(
            kind="section",
            section={
                name: Field(kind="boolean", description=description) for name, description in FEATURE_GATES.items()
            },
            description="Feature gates of the API server. New clusters default to `true` for each.",
        ),
        "audit": Field(
            kind="section",
            section=fields_of(Audit),
            switch=True,
            shorthand="policy",
            description="Write an audit log: `true`, `false`, a policy file or a section. "
            "New clusters default to `true`.",
        ),
        "admission": Field(kind="section", section=ADMISSION, description="Admission plugins."),
        "pod_security": Field(
            kind="section",
            section=fields_of(PodSecurity),
            shorthand="enforce",
            description="Pod Security Standards for namespaces without labels: the level to enforce, or a section.",
        ),
        "extra_args": _extra_args(CONTROL_PLANE_FLAGS),
        "ca": Field(
            kind="section",
            section=fields_of(OwnAuthority),
            change=Change.FIXED,
            description="Your own CA to create the cluster with.",
        ),
    }
)

KUBELET: Final[Section] = {
    "maxPods": _integer(1, 10_000, "Maximum number of Pods.", 110),
    "podPidsLimit": _integer(-1, 4_194_304, "Maximum processes and threads per Pod; -1 for no limit. See `hardening`."),
    "seccompDefault": Field(kind="boolean", description="Whether Pods get the runtime's seccomp profile by default."),
    "systemReserved": Field(kind="values", choices=_RESOURCES, description="Resources reserved for the system."),
    "kubeReserved": Field(kind="values", choices=_RESOURCES, description="Resources reserved for Kubernetes services."),
    "reservedSystemCPUs": Field(
        kind="string",
        pattern=r"[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*",
        pattern_help="a CPU list such as 0-1,4",
        description="CPUs reserved for the system.",
    ),
    "evictionHard": Field(kind="values", choices=_SIGNALS, description="Thresholds for immediate eviction."),
    "evictionSoft": Field(kind="values", choices=_SIGNALS, description="Thresholds for eviction after a grace period."),
    "evictionSoftGracePeriod": Field(kind="values", choices=_SIGNALS, description="Grace periods of soft thresholds."),
    "evictionMinimumReclaim": Field(
        kind="values", choices=_SIGNALS, description="Amounts to reclaim beyond a threshold."
    ),
    "evictionMaxPodGracePeriod": _integer(0, 86_400, "Seconds that a Pod gets to stop in a soft eviction."),
    "evictionPressureTransitionPeriod": _duration("How long a pressure condition outlasts its cause."),
    "imageGCHighThresholdPercent": _integer(1, 100, "Disk usage at which unused images are removed.", 85),
    "imageGCLowThresholdPercent": _integer(0, 99, "Disk usage at which the removal stops.", 80),
    "imagePullCredentialsVerificationPolicy": Field(
        kind="string",
        choices=("NeverVerify", "NeverVerifyPreloadedImages", "NeverVerifyAllowlistedImages", "AlwaysVerify"),
        description="Which images on the node need no credentials. New clusters default to "
        "`NeverVerifyPreloadedImages`.",
    ),
    "preloadedImagesVerificationAllowlist": Field(
        kind="words",
        pattern=rf"{ENDPOINT}(/{_IMAGE_PART})*/\*|({ENDPOINT}/)?{_IMAGE_PART}(/{_IMAGE_PART})*",
        pattern_help="an image name without a tag, or a prefix that ends with /*",
        description="The images for `NeverVerifyAllowlistedImages`.",
    ),
    "containerLogMaxFiles": _integer(2, 1000, "Number of log files for each container.", 5),
    "allowedUnsafeSysctls": Field(kind="words", description="Unsafe sysctls that Pods may set, such as `net.core.*`."),
    "shutdownGracePeriod": _duration("How long the node delays a shutdown to stop its Pods."),
    "shutdownGracePeriodCriticalPods": _duration("The part of that period for critical Pods."),
    "cpuManagerPolicy": Field(
        kind="string", choices=("none", "static"), description="`static` assigns exclusive CPUs."
    ),
    "topologyManagerPolicy": Field(
        kind="string",
        choices=("none", "best-effort", "restricted", "single-numa-node"),
        description="How resources are aligned to NUMA nodes.",
    ),
    "topologyManagerScope": Field(kind="string", choices=("container", "pod"), description="What is aligned together."),
    "nodeLeaseDurationSeconds": _integer(10, 3600, "Duration of the node's Lease.", 40),
    "staticPodPath": _host_path("Directory of static Pods."),
    "resolvConf": _host_path("The resolver configuration that Pods inherit."),
}

DATA_DIRECTORIES: Final[Section] = {
    name: _host_path(f"Empty directory to mount at /var/lib/{name}.") for name in ("containerd", "kubelet", "etcd")
}


NODE: Final[Section] = _rolled_out(
    {
        "kubelet": Field(kind="section", section=KUBELET, description="Fields of the KubeletConfiguration."),
        "extra_args": _extra_args(NODE_FLAGS),
        "data_directories": Field(
            kind="section",
            section=DATA_DIRECTORIES,
            change=Change.FIXED,
            description="Where services store data. Fixed once a host is installed.",
        ),
        "runtimes": Field(
            kind="map",
            section=fields_of(Runtime),
            pattern=LABEL_PATTERN,
            pattern_help="a DNS label",
            description="Additional container runtimes by name. Each gets a RuntimeClass with that name.",
        ),
        "sysctls": Field(
            kind="values",
            pattern=r"[a-z0-9_]+(\.[-A-Za-z0-9_]+)+",
            pattern_help="a name such as vm.max_map_count",
            description="Kernel parameters of the host.",
        ),
        "files": Field(kind="sections", section=fields_of(ExtraFile), description="Additional files on the host."),
    }
)

LABELS_AND_TAINTS: Final[Section] = _rolled_out(
    {
        "labels": Field(kind="labels", description="Labels of the Node."),
        "taints": Field(kind="words", description="Taints of the Node: key=value:Effect."),
    }
)

GROUPS: Final = Field(
    kind="map",
    section={**LABELS_AND_TAINTS, **NODE},
    pattern=r"[A-Za-z0-9][-A-Za-z0-9_]*",
    pattern_help="letters, digits, hyphens and underscores",
    description="Settings for the hosts that list the group in their `groups`, by name. With `machines`, the name "
    "selects the hosts: `masters`, `workers`, a pool or a machine.",
)
