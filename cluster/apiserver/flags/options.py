"""
The apiserver's flags, with upstream's names.

Unknown flags are accepted with a warning, so that a systemd unit written for kube-apiserver still starts.
"""

import argparse
import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from cluster import settings
from cluster.api import versions
from cluster.apiserver.audit import options as audit_flags
from cluster.apiserver.audit.options import AuditOptions
from cluster.apiserver.flags import access_options, feature_gates
from cluster.apiserver.flags.access_options import AccessOptions
from cluster.apiserver.flags.feature_gates import FeatureGates
from cluster.net.urls import without_credentials
from cluster.process import flag_values
from cluster.process.flag_values import duration
from cluster.store.embedded.address import SCHEME

MAX_WORKERS = 64


@dataclass(frozen=True, slots=True)
class Options:
    etcd_servers: tuple[str, ...]
    """
    The etcd endpoints, or a single embedded store: embedded:///path/to/file.db or embedded://:memory:, with optional
    settings after a `?` (see cluster.store.embedded.address).
    """
    etcd_servers_file: str
    """A file that lists the etcd members and is reloaded on change; see cluster.store.opening. Not an upstream flag."""
    etcd_cafile: str
    etcd_certfile: str
    etcd_keyfile: str
    etcd_compaction_interval: float
    """Seconds; 0 disables compaction."""
    encryption_provider_config: str
    encryption_provider_config_automatic_reload: bool
    bind_address: str
    advertise_address: str
    secure_port: int
    cert_dir: str
    tls_cert_file: str
    tls_private_key_file: str
    client_ca_file: str
    token_auth_file: str
    anonymous_auth: bool | None
    """None if the flag was not given, which means disabled unless the authentication configuration enables it."""
    anonymous_readyz: bool
    """Whether /readyz needs no credentials even if anonymous requests are disabled. Not an upstream flag."""
    enable_bootstrap_token_auth: bool
    authorization_mode: tuple[str, ...]
    authorization_policy_file: str
    service_account_key_file: tuple[str, ...]
    service_account_signing_key_file: str
    service_account_issuer: tuple[str, ...]
    service_account_jwks_uri: str
    service_account_extend_token_expiration: bool
    service_account_max_token_expiration: float
    """Seconds; 0 for no limit."""
    api_audiences: tuple[str, ...]
    service_cluster_ip_range: str
    service_node_port_range: tuple[int, int]
    kubelet_client_certificate: str
    kubelet_client_key: str
    kubelet_certificate_authority: str
    kubelet_preferred_address_types: tuple[str, ...]
    requestheader_client_ca_file: str
    requestheader_allowed_names: tuple[str, ...]
    requestheader_extra_headers_prefix: tuple[str, ...]
    requestheader_group_headers: tuple[str, ...]
    requestheader_username_headers: tuple[str, ...]
    requestheader_uid_headers: tuple[str, ...]
    proxy_client_cert_file: str
    proxy_client_key_file: str
    peer_ca_file: str
    """The CAs of the other API servers' serving certificates. If empty, those of `client_ca_file`."""
    prometheus_url: str
    """The Prometheus server to proxy at /prometheus for authorized users; empty to disable. Not an upstream flag."""
    enable_aggregator_routing: bool
    """Whether the apiserver connects to a ready endpoint of a Service instead of its cluster IP."""
    enable_admission_plugins: tuple[str, ...]
    disable_admission_plugins: tuple[str, ...]
    enable_priority_and_fairness: bool
    max_requests_inflight: int
    max_mutating_requests_inflight: int
    request_timeout: float
    """The timeout in seconds for all requests except watches and streams."""
    event_ttl: float
    endpoint_reconciler_type: str
    shutdown_delay_duration: float
    workers: int | None
    """The number of server processes; None to choose it from the host's CPUs and memory. Not an upstream flag."""
    worker_stall_timeout: float
    """Seconds without a response before a worker is replaced; 0 never replaces it. Not an upstream flag."""
    emulated_version: str
    feature_gates: FeatureGates
    access: AccessOptions
    audit: AuditOptions
    verbosity: int
    flags: tuple[tuple[str, str], ...]
    """The name and value of every flag, for /flagz."""
    profile_flags: Mapping[str, Any]
    """The values of the flags that a profile adds, such as the federation's."""


def _comma_list(text: str) -> tuple[str, ...]:
    return tuple(word for word in text.split(",") if word)


def _ports(text: str) -> tuple[int, int]:
    first, _, last = text.partition("-")
    return int(first), int(last or first)


def _flag(text: str) -> bool:
    if text.lower() not in ("true", "false", "1", "0"):
        raise ValueError(f"{text!r} is neither true nor false")
    return text.lower() in ("true", "1")


def _workers(text: str) -> int | None:
    if text == "auto":
        return None
    if not (text.isascii() and text.isdigit() and 1 <= int(text) <= MAX_WORKERS):
        raise argparse.ArgumentTypeError(f"{text!r} is neither auto nor a number from 1 to {MAX_WORKERS}")
    return int(text)


def _as_text(name: str, value: object) -> str:
    """Return a flag's value as upstream prints it, without the credentials in a URL."""
    match value:
        case None:
            return ""
        case bool():
            return str(value).lower()
        case float():
            return f"{value:.12g}" if name.endswith("_qps") else f"{value:.12g}s"
        case (int(first), int(last)):
            return f"{first}-{last}"
        case [*words]:
            return f"[{','.join(_as_text(name, word) for word in words)}]"
        case _:
            return without_credentials(str(value))


def _parser(program: str, parents: list[argparse.ArgumentParser]) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        program,
        description="Serves the Kubernetes API from etcd or an embedded store.",
        allow_abbrev=False,
        parents=parents,
    )
    add = parser.add_argument
    for name, default in {
        "etcd-servers-file": "", "etcd-cafile": "", "etcd-certfile": "", "etcd-keyfile": "",
        "encryption-provider-config": "",
        "cert-dir": "/var/run/kubernetes", "tls-cert-file": "", "tls-private-key-file": "",
        "client-ca-file": "", "token-auth-file": "", "authorization-policy-file": "",
        "service-account-signing-key-file": "", "service-account-jwks-uri": "",
        "service-cluster-ip-range": settings.SERVICE_CIDR, "kubelet-client-certificate": "", "kubelet-client-key": "",
        "kubelet-certificate-authority": "", "requestheader-client-ca-file": "", "proxy-client-cert-file": "",
        "proxy-client-key-file": "", "peer-ca-file": "", "endpoint-reconciler-type": "lease",
        "prometheus-url": os.environ.get(settings.PROMETHEUS_VARIABLE, ""),
    }.items():  # fmt: skip
        add(f"--{name}", default=default)
    add("--bind-address", type=flag_values.address, default="0.0.0.0")  # noqa: S104
    add("--advertise-address", type=lambda text: text and flag_values.address(text), default="")
    add("--secure-port", type=flag_values.port, default=settings.APISERVER_PORT)
    for name, words in {
        "etcd-servers": "", "authorization-mode": "", "api-audiences": "",
        "kubelet-preferred-address-types": "Hostname,InternalDNS,InternalIP,ExternalDNS,ExternalIP",
        "requestheader-allowed-names": "", "requestheader-extra-headers-prefix": "",
        "requestheader-group-headers": "", "requestheader-username-headers": "",
        "requestheader-uid-headers": "",
        "enable-admission-plugins": "",
        "disable-admission-plugins": os.environ.get(settings.UNNEEDED_PLUGINS_VARIABLE, ""),
    }.items():  # fmt: skip
        add(f"--{name}", type=_comma_list, default=_comma_list(words))
    for name in ("service-account-key-file", "service-account-issuer", "feature-gates"):
        add(f"--{name}", action="append", default=[])
    for name, flag in {
        "anonymous-auth": None,
        "anonymous-readyz": os.environ.get(settings.HEALTH_CHECKS_VARIABLE) == "true",
        "enable-bootstrap-token-auth": False,
        "service-account-extend-token-expiration": True,
        "enable-priority-and-fairness": True,
        "enable-aggregator-routing": False,
        "encryption-provider-config-automatic-reload": False,
    }.items():
        add(f"--{name}", type=_flag, nargs="?", const=True, default=flag)
    for name, number in {
        "max-requests-inflight": 400,
        "max-mutating-requests-inflight": 200,
    }.items():
        add(f"--{name}", type=int, default=number)
    for name, text in {
        "etcd-compaction-interval": "5m",
        "event-ttl": "1h",
        "shutdown-delay-duration": "0s",
        "request-timeout": "1m",
        "worker-stall-timeout": "20s",
        "service-account-max-token-expiration": "0s",
    }.items():
        add(f"--{name}", type=duration, default=duration(text))
    add("--service-node-port-range", type=_ports, default=(30000, 32767))
    add("--workers", type=_workers, metavar="N|auto", help="number of server processes (default: auto)")
    versions.add_flag(parser)
    access_options.add_flags(parser, duration)
    audit_flags.add_flags(parser, duration, _flag)
    add("-v", "--v", dest="verbosity", type=int, default=0)
    return parser


def parse(
    argv: list[str], program: str = "kube-apiserver", profile_flags: argparse.ArgumentParser | None = None
) -> Options:
    """Parse the flags. Exit with a message if a flag is invalid or missing."""
    parser = _parser(program, [] if profile_flags is None else [profile_flags])
    flags, unknown = parser.parse_known_args(argv)
    for word in unknown:
        if not word.startswith("--"):
            parser.error(f"{word!r} is not a flag; pass values as --flag=value")
        sys.stderr.write(f"flag {word.partition('=')[0]} has no effect here\n")
    if not flags.etcd_servers:
        parser.error(
            "--etcd-servers must be specified, e.g. --etcd-servers=http://127.0.0.1:2379, "
            "or without etcd --etcd-servers=embedded:///var/lib/hanse/store.db"
        )
    if bool(flags.tls_cert_file) != bool(flags.tls_private_key_file):
        parser.error("--tls-cert-file and --tls-private-key-file must be specified together")
    if any(server.startswith(SCHEME) for server in flags.etcd_servers):
        if (flags.workers or 1) > 1:
            parser.error(f"--workers={flags.workers} needs etcd: only one process can open an embedded store")
        flags.workers = 1
    values = vars(flags)
    for name in ("service_account_key_file", "service_account_issuer"):
        # Upstream does not split these values, so an existing file with a comma in its name is kept intact.
        given_words = ([value] if os.path.exists(value) else value.split(",") for value in values[name])
        values[name] = tuple(word for words in given_words for word in words)
    if not values["api_audiences"]:
        values["api_audiences"] = values["service_account_issuer"]
    values["flags"] = tuple((name.replace("_", "-"), _as_text(name, values[name])) for name in sorted(values))
    profile_names = () if profile_flags is None else vars(profile_flags.parse_args([]))
    values["profile_flags"] = {name: values.pop(name) for name in profile_names}
    try:
        values["feature_gates"] = feature_gates.parse(values["feature_gates"])
        values["audit"] = audit_flags.pop_options(values)
        values["access"] = access_options.pop_options(values)
    except ValueError as error:
        parser.error(str(error))
    access: AccessOptions = values["access"]
    if access.authorization_config and (flags.authorization_mode or access.authorization_webhook.config_file):
        parser.error(
            "--authorization-config can not be specified when --authorization-mode or --authorization-webhook-* flags"
            " are defined"
        )
    if not access.authorization_config:
        flags.authorization_mode = flags.authorization_mode or ("AlwaysAllow",)
    if "AlwaysAllow" in flags.authorization_mode:
        sys.stderr.write(
            "--authorization-mode is AlwaysAllow: every authenticated user has full access; "
            "set --authorization-mode=Node,RBAC for anything but testing\n"
        )
    return Options(**values)
