"""The operator's settings for registries, the control plane and nodes. File names are as written in the inventory."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

Flags = Mapping[str, Mapping[str, str]]
"""Service -> flag name without dashes -> value."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Registry:
    mirrors: tuple[str, ...] = ()
    ca: str = ""
    credentials: str = ""
    insecure: bool = False


@dataclass(frozen=True, kw_only=True, slots=True)
class PullProxy:
    url: str
    no_proxy: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class Oidc:
    issuer_url: str
    client_id: str
    username_claim: str = "sub"
    username_prefix: str = ""
    groups_claim: str = ""
    groups_prefix: str = "oidc:"
    """Without a prefix, the provider could put a user in the group system:masters."""
    required_claims: Mapping[str, str] = field(default_factory=dict)
    signing_algorithms: tuple[str, ...] = ()
    ca: str = ""


@dataclass(frozen=True, kw_only=True, slots=True)
class Audit:
    enabled: bool = True
    policy: str = ""
    """Empty for the built-in policy."""
    max_age_days: int = 30
    max_backups: int = 5
    max_megabytes: int = 100


@dataclass(frozen=True, kw_only=True, slots=True)
class PodSecurity:
    enforce: str = "privileged"
    audit: str = "privileged"
    warn: str = "privileged"
    exempt_namespaces: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class ServiceAccounts:
    issuer: str = ""
    accepted_issuers: tuple[str, ...] | None = None
    """None if the inventory does not say, in which case the cluster's earlier issuers stay accepted."""
    jwks_uri: str = ""
    audiences: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class OwnAuthority:
    certificate: str
    key: str


@dataclass(frozen=True, kw_only=True, slots=True)
class ClusterSettings:
    """The settings that are the same for all hosts."""

    directory: str = ""
    """The directory against which file names are resolved."""
    registries: Mapping[str, Registry] = field(default_factory=dict)
    pull_proxy: PullProxy | None = None
    image_archives: tuple[str, ...] = ()
    oidc: Oidc | None = None
    service_accounts: ServiceAccounts = field(default_factory=ServiceAccounts)
    feature_gates: Mapping[str, bool] = field(default_factory=dict)
    audit: Audit | None = None
    """None if the inventory does not say, in which case the cluster's defaults decide."""
    enabled_admission_plugins: tuple[str, ...] = ()
    disabled_admission_plugins: tuple[str, ...] = ()
    pod_security: PodSecurity | None = None
    limits_event_rate: bool = False
    """Whether Hanse configures the admission plugin EventRateLimit. Set by the hardening profile."""
    extra_args: Flags = field(default_factory=dict)
    ca: OwnAuthority | None = None


@dataclass(frozen=True, kw_only=True, slots=True)
class Runtime:
    type: str = "io.containerd.runc.v2"
    binary: str = ""


@dataclass(frozen=True, kw_only=True, slots=True)
class ExtraFile:
    path: str
    source: str = ""
    content: str | None = None
    mode: str = "0644"
    owner: str = "root"


@dataclass(frozen=True, kw_only=True, slots=True)
class NodeSettings:
    """The settings that can differ between hosts."""

    kubelet: Mapping[str, Any] = field(default_factory=dict)
    """Fields of a KubeletConfiguration."""
    extra_args: Flags = field(default_factory=dict)
    data_directories: Mapping[str, str] = field(default_factory=dict)
    runtimes: Mapping[str, Runtime] = field(default_factory=dict)
    sysctls: Mapping[str, str] = field(default_factory=dict)
    files: tuple[ExtraFile, ...] = ()
