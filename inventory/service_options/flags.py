"""
The flags and admission plugins that an inventory may name.

Flags that Hanse needs to manage a cluster, such as addresses and certificate files, are left out, and so are flags
that have an inventory field. A test checks these lists against the services.
"""

from collections.abc import Mapping
from typing import Final

from inventory import meanings
from inventory.field import Field, setting

_LEADER_ELECTION = ("leader-elect-lease-duration", "leader-elect-renew-deadline", "leader-elect-retry-period")
_AUDIT_BACKEND = (
    "mode",
    "batch-buffer-size",
    "batch-max-size",
    "batch-max-wait",
    "batch-throttle-enable",
    "batch-throttle-qps",
    "batch-throttle-burst",
    "truncate-enabled",
    "truncate-max-event-size",
    "truncate-max-batch-size",
)
_AUTOSCALER = (
    "sync-period",
    "downscale-stabilization",
    "tolerance",
    "cpu-initialization-period",
    "initial-readiness-delay",
)

CONTROL_PLANE_FLAGS: Final[Mapping[str, tuple[str, ...]]] = {
    "apiserver": (
        "admission-control-config-file",
        "anonymous-auth",
        "api-audiences",
        "audit-log-compress",
        "audit-webhook-config-file",
        "audit-webhook-initial-backoff",
        *(f"audit-{backend}-{name}" for backend in ("log", "webhook") for name in _AUDIT_BACKEND),
        "authentication-config",
        "authentication-token-webhook-cache-ttl",
        "authentication-token-webhook-config-file",
        "authentication-token-webhook-version",
        "authorization-mode",
        "authorization-webhook-cache-authorized-ttl",
        "authorization-webhook-cache-unauthorized-ttl",
        "authorization-webhook-config-file",
        "authorization-webhook-version",
        "enable-aggregator-routing",
        "enable-bootstrap-token-auth",
        "enable-priority-and-fairness",
        "etcd-compaction-interval",
        "event-ttl",
        "kubelet-preferred-address-types",
        "max-mutating-requests-inflight",
        "max-requests-inflight",
        "request-timeout",
        "service-account-extend-token-expiration",
        "service-account-jwks-uri",
        "service-account-max-token-expiration",
        "service-node-port-range",
        "shutdown-delay-duration",
        "token-auth-file",
        "v",
        "worker-stall-timeout",
        "workers",
    ),
    "controller_manager": (
        "bind-address",
        "cluster-signing-duration",
        "controllers",
        *(f"horizontal-pod-autoscaler-{name}" for name in _AUTOSCALER),
        *_LEADER_ELECTION,
        "legacy-service-account-token-clean-up-period",
        "node-eviction-rate",
        "node-monitor-grace-period",
        "node-monitor-period",
        "node-startup-grace-period",
        "terminated-pod-gc-threshold",
        "v",
    ),
    "scheduler": ("bind-address", "config", *_LEADER_ELECTION, "v"),
    "etcd": (
        "auto-compaction-mode",
        "auto-compaction-retention",
        "cipher-suites",
        "log-level",
        "max-request-bytes",
        "max-txn-ops",
        "max-wals",
        "metrics",
        "snapshot-count",
    ),
}

NODE_FLAGS: Final[Mapping[str, tuple[str, ...]]] = {
    "kubelet": (
        "image-credential-provider-bin-dir",
        "image-credential-provider-config",
        "node-status-update-frequency",
        "sync-frequency",
        "v",
    ),
    "kube_proxy": ("metrics-bind-address", "nodeport-addresses", "v"),
}

FEATURE_GATES: Final = {
    "ConstrainedImpersonation": "Allow impersonation that is limited to certain requests.",
    "ServiceAccountNodeAudienceRestriction": "Give nodes tokens only for the audiences that their Pods need.",
}
"""The apiserver's feature gates that can be changed, and what they do."""

OPTIONAL_ADMISSION_PLUGINS: Final = ("AlwaysPullImages", "DenyServiceExternalIPs", "EventRateLimit")
"""Off unless the inventory enables them."""

DEFAULT_ADMISSION_PLUGINS: Final = (
    "CertificateApproval",
    "CertificateSigning",
    "CertificateSubjectRestriction",
    "DefaultIngressClass",
    "DefaultStorageClass",
    "DefaultTolerationSeconds",
    "LimitRanger",
    "NamespaceLifecycle",
    "PersistentVolumeClaimResize",
    "PodResizeValidator",
    "PodSecurity",
    "PodTopologyLabels",
    "Priority",
    "ResourceQuota",
    "RuntimeClass",
    "ServiceAccount",
    "StorageObjectInUseProtection",
    "TaintNodesByCondition",
)
"""On unless the inventory disables them. NodeRestriction is always on, because node certificates depend on it."""


def extra_args_setting(flags: Mapping[str, tuple[str, ...]], within: str = "") -> Field:
    section = {
        service: Field(
            kind="values",
            choices=names,
            description="Flag names without dashes, and their values.",
            meaning=meanings.duration,
        )
        for service, names in flags.items()
    }
    return setting("Additional command-line flags, by service.", kind="section", section=section, within=within)
