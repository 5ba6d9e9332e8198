"""The operator's settings for registries and the control plane. File names are as written in the inventory."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated

from inventory import meanings
from inventory.field import Change, Field, setting
from inventory.patterns import ENDPOINT, FILE_NAME, HTTP_URL, ISSUER_URL, LABEL_PATTERN
from inventory.service_options.flags import (
    CONTROL_PLANE_FLAGS,
    DEFAULT_ADMISSION_PLUGINS,
    FEATURE_GATES,
    OPTIONAL_ADMISSION_PLUGINS,
    extra_args_setting,
)

PLANE = "control_plane"

_LEVELS = ("privileged", "baseline", "restricted")

Flags = Mapping[str, Mapping[str, str]]
"""Service -> flag name without dashes -> value."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Registry:
    mirrors: Annotated[
        tuple[str, ...],
        setting(
            "Mirrors to try, in order, before the registry. A mirror's `ca` and login are those of its own entry.",
            **HTTP_URL,
        ),
    ] = ()
    ca: Annotated[str, setting("File with the CA certificate that verifies the registry.", **FILE_NAME)] = ""
    credentials: Annotated[
        str, setting("File with `user:password`, used for Pods without an image pull Secret.", **FILE_NAME)
    ] = ""
    insecure: Annotated[bool, setting("Accept any certificate, and fall back to plain HTTP.")] = False


_PROXY_ADDRESS = rf"([-A-Za-z0-9._~%:!*+]+@)?{ENDPOINT}/?"
_NO_PROXY = setting(
    "Destinations to reach directly, in addition to the cluster's own networks and domain.",
    pattern=r"[-A-Za-z0-9.:/*\[\]]+",
    pattern_help="a host, domain or network",
    meaning=meanings.endpoint,
    is_set=True,
)


def _proxy_url(description: str, schemes: str = "http") -> Field:
    example = "a URL such as http://proxy.example.com:3128"
    pattern = rf"{schemes}://{_PROXY_ADDRESS}"
    return setting(description, pattern=pattern, pattern_help=example, hidden="url", meaning=meanings.url)


@dataclass(frozen=True, kw_only=True, slots=True)
class Proxy:
    url: Annotated[
        str, _proxy_url("An `http` proxy for HTTP and HTTPS. It may include a percent-encoded user and password.")
    ]
    no_proxy: Annotated[tuple[str, ...], _NO_PROXY] = ()
    tenant_url: Annotated[
        str,
        _proxy_url(
            "The proxy for the Pods that copy backups, which every user of the cluster can read. The default is `url` "
            "without its user and password."
        ),
    ] = ""


@dataclass(frozen=True, kw_only=True, slots=True)
class PullProxy:
    url: Annotated[
        str,
        _proxy_url(
            "The proxy for HTTP and HTTPS. It may include a percent-encoded user and password.", "(https?|socks5)"
        ),
    ]
    no_proxy: Annotated[tuple[str, ...], _NO_PROXY] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class Oidc:
    issuer_url: Annotated[
        str,
        setting(
            "The provider's issuer URL.",
            pattern=r"https://[^\s?#@]+",
            pattern_help="an https URL without a query",
            flag="oidc-issuer-url",
        ),
    ]
    client_id: Annotated[
        str, setting("The audience of ID tokens.", pattern=r".+", pattern_help="a client ID", flag="oidc-client-id")
    ]
    username_claim: Annotated[str, setting("The claim that holds the user name.", flag="oidc-username-claim")] = "sub"
    username_prefix: Annotated[
        str,
        setting(
            "Prefix for user names; `-` for none. Defaults to `ISSUER#`, except for `email`.",
            flag="oidc-username-prefix",
        ),
    ] = ""
    groups_claim: Annotated[str, setting("The claim that holds the user's groups.", flag="oidc-groups-claim")] = ""
    groups_prefix: Annotated[str, setting("Prefix for group names; empty for none.", flag="oidc-groups-prefix")] = (
        "oidc:"
    )
    """Without a prefix, the provider could put a user in the group system:masters."""
    required_claims: Annotated[
        Mapping[str, str],
        setting(
            "Claims that a token must have, with values.",
            pattern=r"[^=,]+",
            pattern_help="a claim name",
            flag="oidc-required-claim",
        ),
    ] = field(default_factory=dict)
    signing_algorithms: Annotated[
        tuple[str, ...],
        setting(
            "Accepted signing algorithms. Defaults to RS256.",
            choices=tuple(f"{family}{bits}" for family in ("RS", "ES", "PS") for bits in (256, 384, 512)),
            flag="oidc-signing-algs",
            is_set=True,
            if_empty=("RS256",),
        ),
    ] = ()
    ca: Annotated[str, setting("File with the CA certificate that verifies the provider.", **FILE_NAME)] = ""


@dataclass(frozen=True, kw_only=True, slots=True)
class Audit:
    enabled: bool = True
    policy: Annotated[
        str,
        setting(
            "File with an audit Policy. The default policy logs metadata of changes and of reads by users.", **FILE_NAME
        ),
    ] = ""
    max_age_days: Annotated[
        int, setting("Days to keep rotated logs.", minimum=1, maximum=3650, flag="audit-log-maxage")
    ] = 30
    max_backups: Annotated[
        int, setting("Number of rotated logs to keep.", minimum=1, maximum=1000, flag="audit-log-maxbackup")
    ] = 5
    max_megabytes: Annotated[
        int, setting("Size at which the log is rotated.", minimum=1, maximum=100_000, flag="audit-log-maxsize")
    ] = 100


@dataclass(frozen=True, kw_only=True, slots=True)
class Admission:
    enable: Annotated[
        tuple[str, ...],
        setting(
            "Plugins to enable in addition to the defaults.",
            choices=(*OPTIONAL_ADMISSION_PLUGINS, "NodeRestriction", *DEFAULT_ADMISSION_PLUGINS),
            is_set=True,
            implied=("NodeRestriction", *DEFAULT_ADMISSION_PLUGINS),
        ),
    ] = ()
    disable: Annotated[
        tuple[str, ...], setting("Plugins to disable.", choices=DEFAULT_ADMISSION_PLUGINS, is_set=True)
    ] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class PodSecurity:
    enforce: Annotated[str, setting("Reject Pods that violate it. Defaults to `baseline`.", choices=_LEVELS)] = ""
    audit: Annotated[str, setting("Annotate violations in the log.", choices=_LEVELS)] = "privileged"
    warn: Annotated[str, setting("Warn the client of violations.", choices=_LEVELS)] = "privileged"
    exempt_namespaces: Annotated[
        tuple[str, ...],
        setting(
            "Exempt namespaces, in addition to kube-system.",
            pattern=LABEL_PATTERN,
            pattern_help="a namespace",
            is_set=True,
            implied=("kube-system",),
        ),
    ] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class ServiceAccounts:
    issuer: Annotated[
        str, setting("The issuer of new tokens. Defaults to `https://kubernetes.default.svc.DOMAIN`.", **ISSUER_URL)
    ] = ""
    accepted_issuers: Annotated[
        tuple[str, ...] | None,
        setting(
            "Issuers to accept besides `issuer` and the default one. Defaults to all earlier issuers.",
            is_set=True,
            **ISSUER_URL,
        ),
    ] = None
    """None if the inventory does not say, in which case the cluster's earlier issuers stay accepted."""
    jwks_uri: Annotated[
        str, setting("Where you publish the keys. With `issuer`, it defaults to `ISSUER/openid/v1/jwks`.", **ISSUER_URL)
    ] = ""
    audiences: Annotated[
        tuple[str, ...],
        setting(
            "Audiences of the API server, in addition to the issuers.",
            pattern=r"[^\s,]+",
            pattern_help="an audience without spaces or commas",
            is_set=True,
        ),
    ] = ()


@dataclass(frozen=True, kw_only=True, slots=True)
class OwnAuthority:
    certificate: Annotated[str, setting("File with the CA certificate in PEM format.", **FILE_NAME)]
    key: Annotated[str, setting("File with its unencrypted ECDSA or RSA key.", **FILE_NAME)]


@dataclass(frozen=True, kw_only=True, slots=True)
class AutoscalerSettings:
    scale_down_seconds: Annotated[
        int, setting("How long a node is unneeded before it is removed.", minimum=1, maximum=604800)
    ] = 600
    repair_seconds: Annotated[
        int, setting("How long a node is NotReady before it is replaced.", minimum=1, maximum=604800)
    ] = 600
    join_seconds: Annotated[
        int, setting("How long a new machine may take to join before it is deleted.", minimum=30, maximum=86400)
    ] = 900
    external: Annotated[bool, setting("Install no service, because you run `provision pools autoscale`.")] = False


_TIME_OF_DAY = {"pattern": r"([01][0-9]|2[0-3]):[0-5][0-9]", "pattern_help": 'a time in quotes, such as "02:30"'}
_DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")


@dataclass(frozen=True, kw_only=True, slots=True)
class MaintenanceWindow:
    days: Annotated[
        tuple[str, ...], setting("The days on which it opens. Defaults to every day.", choices=_DAYS, is_set=True)
    ] = _DAYS
    start: Annotated[str, setting("When it opens.", **_TIME_OF_DAY)]
    end: Annotated[str, setting("When it closes; on the next day, unless that is after `start`.", **_TIME_OF_DAY)]
    time_zone: Annotated[str, setting("The time zone of these times, such as Europe/Berlin.")] = "UTC"
    updates: Annotated[str, setting("Which updates the hosts install.", choices=("security", "all"))] = "security"
    reboot_seconds: Annotated[
        int,
        setting(
            "How long a reboot stops a host's Pods. A federation compares it with an application's allowed downtime.",
            minimum=1,
            maximum=1800,
        ),
    ] = 300


@dataclass(frozen=True, kw_only=True, slots=True)
class ClusterSettings:
    """The settings that are the same for all hosts."""

    directory: str = ""
    """The directory against which file names are resolved."""
    registries: Annotated[
        Mapping[str, Registry],
        setting(
            "Settings for pulling images, by registry.",
            pattern=ENDPOINT,
            pattern_help="HOST or HOST:PORT as in image names, such as docker.io",
        ),
    ] = field(default_factory=dict)
    proxy: Annotated[Proxy | None, setting("Proxy for the hosts' connections to the outside.", shorthand="url")] = None
    pull_proxy: Annotated[
        PullProxy | None, setting("Proxy only for image pulls, which then do not use `proxy`.", shorthand="url")
    ] = None
    image_archives: Annotated[
        tuple[str, ...],
        setting(
            "Image archives (`docker save` or OCI) that every node keeps.", meaning=meanings.file_name, is_set=True
        ),
    ] = ()
    maintenance_window: Annotated[
        MaintenanceWindow | None,
        setting("When the hosts update their packages and reboot by themselves.", variable="maintenance_window"),
    ] = None
    oidc: Annotated[Oidc | None, setting("Accept ID tokens of an OpenID Connect provider.", within=PLANE)] = None
    service_accounts: Annotated[ServiceAccounts, setting("ServiceAccount tokens.", within=PLANE)] = field(
        default_factory=ServiceAccounts
    )
    feature_gates: Annotated[
        Mapping[str, bool],
        setting(
            "Feature gates of the API server. Each defaults to `true`.",
            kind="section",
            section={name: Field(kind="boolean", description=text) for name, text in FEATURE_GATES.items()},
            within=PLANE,
        ),
    ] = field(default_factory=dict)
    audit: Annotated[
        Audit | None,
        setting(
            "Write an audit log: `true`, `false`, a policy file or a section. Defaults to `true`.",
            switch=True,
            shorthand="policy",
            within=PLANE,
        ),
    ] = None
    """None if the inventory does not say, in which case the cluster's defaults decide."""
    admission: Annotated[Admission, setting("Admission plugins.", within=PLANE)] = field(default_factory=Admission)
    pod_security: Annotated[
        PodSecurity | None,
        setting(
            "Pod Security for namespaces without labels: the level to enforce, or a section. Defaults to `baseline`.",
            shorthand="enforce",
            within=PLANE,
        ),
    ] = None
    limits_event_rate: bool = False
    """Whether Hanse configures the admission plugin EventRateLimit. Set by the hardening profile."""
    extra_args: Annotated[Flags, extra_args_setting(CONTROL_PLANE_FLAGS, PLANE)] = field(default_factory=dict)
    ca: Annotated[
        OwnAuthority | None, setting("Your own CA to create the cluster with.", change=Change.FIXED, within=PLANE)
    ] = None
    abac_policy: Annotated[
        str, setting("File with ABAC policies, which grant access in addition to RBAC.", within=PLANE, **FILE_NAME)
    ] = ""

    @property
    def enabled_admission_plugins(self) -> tuple[str, ...]:
        return self.admission.enable

    @property
    def disabled_admission_plugins(self) -> tuple[str, ...]:
        return self.admission.disable
