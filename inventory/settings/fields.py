"""The inventory fields for registries, the control plane and nodes. `inventory.fields` includes them."""

from collections.abc import Mapping
from typing import Final

from inventory.field import Field
from inventory.settings.service_flags import (
    CONTROL_PLANE_FLAGS,
    DEFAULT_ADMISSION_PLUGINS,
    FEATURE_GATES,
    NODE_FLAGS,
    OPTIONAL_ADMISSION_PLUGINS,
)

Section = Mapping[str, Field]

_LABEL = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_ENDPOINT = r"([a-z0-9]([-a-z0-9.]*[a-z0-9])?|\[[0-9a-f:]+\])(:[0-9]{1,5})?"
_IMAGE_PART = r"[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*"
_LEVELS = ("privileged", "baseline", "restricted")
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


def _file(description: str, *, required: bool = False) -> Field:
    return Field(kind="string", required=required, pattern=r".+", pattern_help="a file name", description=description)


def _host_path(description: str, *, required: bool = False) -> Field:
    pattern = r"(/(?!\.\.?(/|$))[-A-Za-z0-9_.@+]+)+"
    return Field(
        kind="string", required=required, pattern=pattern, pattern_help="a plain absolute path", description=description
    )


def _duration(description: str) -> Field:
    return Field(
        kind="string",
        pattern=r"([0-9]+(\.[0-9]+)?(h|ms|m|s))+",
        pattern_help="a duration like 90s",
        description=description,
    )


def _integer(minimum: int, maximum: int, description: str, default: int | None = None) -> Field:
    return Field(kind="integer", minimum=minimum, maximum=maximum, default=default, description=description)


def _extra_args(flags: Mapping[str, tuple[str, ...]]) -> Field:
    section = {
        service: Field(kind="values", choices=names, description="Flag names without dashes, and their values.")
        for service, names in flags.items()
    }
    return Field(kind="section", section=section, description="Additional command-line flags, by service.")


REGISTRY: Final[Section] = {
    "mirrors": Field(
        kind="words",
        pattern=rf"https?://{_ENDPOINT}(/[-A-Za-z0-9._/]*)?",
        pattern_help="an http or https URL without a password",
        description="Mirrors to try, in order, before the registry. A mirror's `ca` and login are those of its "
        "own entry.",
    ),
    "ca": _file("File with the CA certificate that verifies the registry."),
    "credentials": _file("File with `user:password`, used for Pods without an image pull Secret."),
    "insecure": Field(
        kind="boolean", default=False, description="Accept any certificate, and fall back to plain HTTP."
    ),
}

PULL_PROXY: Final[Section] = {
    "url": Field(
        kind="string",
        required=True,
        pattern=rf"(https?|socks5)://([-A-Za-z0-9._~%:!*+]+@)?{_ENDPOINT}/?",
        pattern_help="a URL such as http://proxy.example.com:3128",
        hidden="url",
        description="The proxy for HTTP and HTTPS. It may include a percent-encoded user and password.",
    ),
    "no_proxy": Field(
        kind="words",
        pattern=r"[-A-Za-z0-9.:/*\[\]]+",
        pattern_help="a host, domain or network",
        description="Destinations to reach directly, in addition to the cluster's own networks and domain.",
    ),
}

IMAGES: Final[Section] = {
    "registries": Field(
        kind="map",
        section=REGISTRY,
        pattern=_ENDPOINT,
        pattern_help="HOST or HOST:PORT as in image names, such as docker.io",
        description="Settings for pulling images, by registry.",
    ),
    "pull_proxy": Field(kind="section", section=PULL_PROXY, shorthand="url", description="Proxy for image pulls."),
    "image_archives": Field(kind="words", description="Image archives (`docker save` or OCI) that every node keeps."),
}

OIDC: Final[Section] = {
    "issuer_url": Field(
        kind="string",
        required=True,
        pattern=r"https://[^\s?#@]+",
        pattern_help="an https URL without a query",
        description="The provider's issuer URL.",
    ),
    "client_id": Field(
        kind="string",
        required=True,
        pattern=r".+",
        pattern_help="a client ID",
        description="The audience of ID tokens.",
    ),
    "username_claim": Field(kind="string", default="sub", description="The claim that holds the user name."),
    "username_prefix": Field(
        kind="string", description="Prefix for user names; `-` for none. Defaults to `ISSUER#`, except for `email`."
    ),
    "groups_claim": Field(kind="string", description="The claim that holds the user's groups."),
    "groups_prefix": Field(kind="string", default="oidc:", description="Prefix for group names; empty for none."),
    "required_claims": Field(
        kind="values",
        pattern=r"[^=,]+",
        pattern_help="a claim name",
        description="Claims that a token must have, with values.",
    ),
    "signing_algorithms": Field(
        kind="words",
        choices=tuple(f"{family}{bits}" for family in ("RS", "ES", "PS") for bits in (256, 384, 512)),
        description="Accepted signing algorithms. Defaults to RS256.",
    ),
    "ca": _file("File with the CA certificate that verifies the provider."),
}

_URL, _URL_WORDS = rf"https://{_ENDPOINT}(/[-A-Za-z0-9._~/]*)?", "an https URL without a query"

SERVICE_ACCOUNTS: Final[Section] = {
    "issuer": Field(
        kind="string",
        pattern=_URL,
        pattern_help=_URL_WORDS,
        description="The issuer of new tokens. Defaults to `https://kubernetes.default.svc.DOMAIN`.",
    ),
    "accepted_issuers": Field(
        kind="words",
        pattern=_URL,
        pattern_help=_URL_WORDS,
        description="Issuers to accept besides `issuer` and the default one. Defaults to all earlier issuers.",
    ),
    "jwks_uri": Field(
        kind="string",
        pattern=_URL,
        pattern_help=_URL_WORDS,
        description="Where you publish the keys. With `issuer`, it defaults to `ISSUER/openid/v1/jwks`.",
    ),
    "audiences": Field(
        kind="words",
        pattern=r"[^\s,]+",
        pattern_help="an audience without spaces or commas",
        description="Audiences of the API server, in addition to the issuers.",
    ),
}

AUDIT: Final[Section] = {
    "policy": _file("File with an audit Policy. The default policy logs metadata of changes and of reads by users."),
    "max_age_days": _integer(1, 3650, "Days to keep rotated logs.", 30),
    "max_backups": _integer(1, 1000, "Number of rotated logs to keep.", 5),
    "max_megabytes": _integer(1, 100_000, "Size at which the log is rotated.", 100),
}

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

POD_SECURITY: Final[Section] = {
    "enforce": Field(kind="string", default="privileged", choices=_LEVELS, description="Reject Pods that violate it."),
    "audit": Field(kind="string", default="privileged", choices=_LEVELS, description="Annotate violations in the log."),
    "warn": Field(kind="string", default="privileged", choices=_LEVELS, description="Warn the client of violations."),
    "exempt_namespaces": Field(
        kind="words",
        pattern=_LABEL,
        pattern_help="a namespace",
        description="Exempt namespaces, in addition to kube-system.",
    ),
}

AUTHORITY: Final[Section] = {
    "certificate": _file("File with the CA certificate in PEM format.", required=True),
    "key": _file("File with its unencrypted ECDSA or RSA key.", required=True),
}

CONTROL_PLANE: Final[Section] = {
    "oidc": Field(kind="section", section=OIDC, description="Accept ID tokens of an OpenID Connect provider."),
    "service_accounts": Field(kind="section", section=SERVICE_ACCOUNTS, description="ServiceAccount tokens."),
    "feature_gates": Field(
        kind="section",
        section={name: Field(kind="boolean", description=description) for name, description in FEATURE_GATES.items()},
        description="Feature gates of the API server. New clusters default to `true` for each.",
    ),
    "audit": Field(
        kind="section",
        section=AUDIT,
        switch=True,
        shorthand="policy",
        description="Write an audit log: `true`, `false`, a policy file or a section. New clusters default to `true`.",
    ),
    "admission": Field(kind="section", section=ADMISSION, description="Admission plugins."),
    "pod_security": Field(
        kind="section",
        section=POD_SECURITY,
        shorthand="enforce",
        description="Pod Security Standards for namespaces without labels: the level to enforce, or a section.",
    ),
    "extra_args": _extra_args(CONTROL_PLANE_FLAGS),
    "ca": Field(kind="section", section=AUTHORITY, description="Your own CA to create the cluster with."),
}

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
        pattern=rf"{_ENDPOINT}(/{_IMAGE_PART})*/\*|({_ENDPOINT}/)?{_IMAGE_PART}(/{_IMAGE_PART})*",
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

RUNTIME: Final[Section] = {
    "binary": _host_path("A runc-compatible program on the host, such as /usr/bin/crun."),
    "type": Field(
        kind="string",
        default="io.containerd.runc.v2",
        pattern=r"[a-z0-9-]+(\.[a-z0-9-]+)+",
        pattern_help="a name such as io.containerd.runsc.v1",
        description="containerd's runtime type, for a runtime with its own shim.",
    ),
}

FILE: Final[Section] = {
    "path": _host_path("The file's path on the host.", required=True),
    "source": _file("File on the operator's machine. Use this for secrets."),
    "content": Field(kind="text", hidden="value", description="The content, instead of `source`."),
    "mode": Field(
        kind="string",
        default="0644",
        pattern=r"0[0-7]{3}",
        pattern_help='an octal mode like "0600"',
        description="The file mode.",
    ),
    "owner": Field(
        kind="string",
        default="root",
        pattern=r"[a-z_][-a-z0-9_]*",
        pattern_help="a user name",
        description="The file's owner.",
    ),
}

NODE: Final[Section] = {
    "kubelet": Field(kind="section", section=KUBELET, description="Fields of the KubeletConfiguration."),
    "extra_args": _extra_args(NODE_FLAGS),
    "data_directories": Field(
        kind="section",
        section=DATA_DIRECTORIES,
        description="Where services store data. Fixed once a host is installed.",
    ),
    "runtimes": Field(
        kind="map",
        section=RUNTIME,
        pattern=_LABEL,
        pattern_help="a DNS label",
        description="Additional container runtimes by name. Each gets a RuntimeClass with that name.",
    ),
    "sysctls": Field(
        kind="values",
        pattern=r"[a-z0-9_]+(\.[-A-Za-z0-9_]+)+",
        pattern_help="a name such as vm.max_map_count",
        description="Kernel parameters of the host.",
    ),
    "files": Field(kind="sections", section=FILE, description="Additional files on the host."),
}

LABELS_AND_TAINTS: Final[Section] = {
    "labels": Field(kind="labels", description="Labels of the Node."),
    "taints": Field(kind="words", description="Taints of the Node: key=value:Effect."),
}

GROUPS: Final = Field(
    kind="map",
    section={**LABELS_AND_TAINTS, **NODE},
    pattern=r"[A-Za-z0-9][-A-Za-z0-9_]*",
    pattern_help="letters, digits, hyphens and underscores",
    description="Settings for the hosts that list the group in their `groups`, by name. With `machines`, the name "
    "selects the hosts: `masters`, `workers`, a pool or a machine.",
)
