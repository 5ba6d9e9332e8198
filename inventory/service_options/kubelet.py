"""The fields of the KubeletConfiguration that an inventory may set. Each is written to the kubelet's file as it is."""

from collections.abc import Mapping
from typing import Final

from inventory import meanings
from inventory.field import Field
from inventory.patterns import ENDPOINT, HOST_PATH

_IMAGE_PART = r"[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*"
SHUTDOWN_PERIOD = "shutdownGracePeriod"
VERIFICATION_POLICY = "imagePullCredentialsVerificationPolicy"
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
_HARD_THRESHOLDS = {
    "memory.available": "100Mi",
    "nodefs.available": "10%",
    "nodefs.inodesFree": "5%",
    "imagefs.available": "10%",
    "imagefs.inodesFree": "5%",
}
_RESOURCES = ("cpu", "memory", "ephemeral-storage")


def _host_path(description: str) -> Field:
    return Field(kind="string", description=description, **HOST_PATH)


def _duration(description: str, default: str | None = None) -> Field:
    return Field(
        kind="string",
        pattern=r"([0-9]+(\.[0-9]+)?(h|ms|m|s))+",
        pattern_help="a duration like 90s",
        meaning=meanings.duration,
        default=default,
        description=description,
    )


def _amounts(names: tuple[str, ...], description: str, defaults: Mapping[str, str] | None = None) -> Field:
    return Field(
        kind="values", choices=names, meaning=meanings.quantity, default_items=defaults, description=description
    )


def _integer(minimum: int, maximum: int, description: str, default: int | None = None) -> Field:
    return Field(kind="integer", minimum=minimum, maximum=maximum, default=default, description=description)


KUBELET: Final[Mapping[str, Field]] = {
    "maxPods": _integer(1, 10_000, "Maximum number of Pods.", 110),
    "podPidsLimit": _integer(-1, 4_194_304, "Maximum processes and threads per Pod; -1 for no limit. See `hardening`."),
    "seccompDefault": Field(
        kind="boolean", description="Whether containers without a seccomp profile get the runtime's.", default=True
    ),
    "systemReserved": _amounts(_RESOURCES, "Resources reserved for the system."),
    "kubeReserved": _amounts(_RESOURCES, "Resources reserved for Kubernetes services."),
    "reservedSystemCPUs": Field(
        kind="string",
        pattern=r"[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*",
        pattern_help="a CPU list such as 0-1,4",
        meaning=meanings.cpu_list,
        description="CPUs reserved for the system.",
    ),
    "evictionHard": _amounts(_SIGNALS, "Thresholds for immediate eviction.", _HARD_THRESHOLDS),
    "evictionSoft": _amounts(_SIGNALS, "Thresholds for eviction after a grace period."),
    "evictionSoftGracePeriod": Field(
        kind="values", choices=_SIGNALS, meaning=meanings.duration, description="Grace periods of soft thresholds."
    ),
    "evictionMinimumReclaim": _amounts(_SIGNALS, "Amounts to reclaim beyond a threshold."),
    "evictionMaxPodGracePeriod": _integer(0, 86_400, "Seconds that a Pod gets to stop in a soft eviction.", 0),
    "evictionPressureTransitionPeriod": _duration("How long a pressure condition outlasts its cause.", "0s"),
    "imageGCHighThresholdPercent": _integer(1, 100, "Disk usage at which unused images are removed.", 85),
    "imageGCLowThresholdPercent": _integer(0, 99, "Disk usage at which the removal stops.", 80),
    VERIFICATION_POLICY: Field(
        kind="string",
        choices=("NeverVerify", "NeverVerifyPreloadedImages", "NeverVerifyAllowlistedImages", "AlwaysVerify"),
        description="Which images on the node need no credentials.",
        default="NeverVerifyPreloadedImages",
    ),
    "preloadedImagesVerificationAllowlist": Field(
        kind="words",
        pattern=rf"{ENDPOINT}(/{_IMAGE_PART})*/\*|({ENDPOINT}/)?{_IMAGE_PART}(/{_IMAGE_PART})*",
        pattern_help="an image name without a tag, or a prefix that ends with /*",
        is_set=True,
        description="The images for `NeverVerifyAllowlistedImages`.",
    ),
    "containerLogMaxFiles": _integer(2, 1000, "Number of log files for each container.", 5),
    "allowedUnsafeSysctls": Field(
        kind="words", is_set=True, description="Unsafe sysctls that Pods may set, such as `net.core.*`."
    ),
    SHUTDOWN_PERIOD: _duration("How long the node delays a shutdown to stop its Pods.", "60s"),
    "shutdownGracePeriodCriticalPods": _duration(
        "The part of that period for critical Pods. Without it, they get the time that the others leave."
    ),
    "cpuManagerPolicy": Field(
        kind="string", choices=("none", "static"), default="none", description="`static` assigns exclusive CPUs."
    ),
    "topologyManagerPolicy": Field(
        kind="string",
        choices=("none", "best-effort", "restricted", "single-numa-node"),
        default="none",
        description="How resources are aligned to NUMA nodes.",
    ),
    "topologyManagerScope": Field(
        kind="string", choices=("container", "pod"), default="container", description="What is aligned together."
    ),
    "nodeLeaseDurationSeconds": _integer(10, 3600, "Duration of the node's Lease.", 40),
    "staticPodPath": _host_path("Directory of static Pods."),
    "resolvConf": _host_path("The resolver configuration that Pods inherit."),
}
