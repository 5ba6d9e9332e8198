"""The items of sections 1 to 4 of the CIS Kubernetes Benchmark 1.12, and their evaluation. Pure."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from provisioner.actions.cis import checks
from provisioner.actions.cis.checks import (
    UNIT_FILES,
    Check,
    at_least,
    excludes,
    given,
    includes,
    kubelet,
    mode,
    one_of,
    owner,
)
from provisioner.actions.cis.evidence import Host, Outcome, Status

ETCD, API, MANAGER, SCHEDULER = "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"
KUBELET, PROXY = "kubelet", "kube-proxy"


class Item(NamedTuple):
    number: str
    service: str
    """The item applies to every host that runs this service."""
    title: str
    check: Check


class Result(NamedTuple):
    item: Item
    status: Status
    detail: str
    failed_hosts: tuple[str, ...]


def _private_file(
    section: str, first: int, service: str, description: str, *patterns: str, allowed: int = 0o600
) -> list[Item]:
    """Return two consecutive items, for a file's mode and its owner."""
    return [
        Item(f"{section}.{first}", service, f"Mode of {description} is at most {allowed:o}", mode(allowed, *patterns)),
        Item(f"{section}.{first + 1}", service, f"Owner of {description} is root", owner(*patterns)),
    ]


def _plugin(number: str, name: str) -> Item:
    return Item(number, API, f"Admission plugin {name} is on", includes("enable-admission-plugins", name))


def _default_plugin(number: str, name: str) -> Item:
    return Item(number, API, f"Admission plugin {name} is on", excludes("disable-admission-plugins", name))


def _no_profiling(number: str, service: str) -> Item:
    check = checks.unsupported("profiling", "false", "the service has no profiling endpoint")
    return Item(number, service, f"{service} does not serve profiles", check)


def _loopback(number: str, service: str) -> Item:
    return Item(number, service, f"{service} listens only on loopback", one_of("bind-address", "127.0.0.1", "::1"))


_ETC, _PKI = "/etc/kubernetes", "/etc/kubernetes/pki"
_NOT_ROTATED = "RotateKubeletServerCertificate=false"

# fmt: off
ITEMS: Final = (
    *_private_file("1.1", 1, API, "the API server's unit", UNIT_FILES),
    *_private_file("1.1", 3, MANAGER, "the controller manager's unit", UNIT_FILES),
    *_private_file("1.1", 5, SCHEDULER, "the scheduler's unit", UNIT_FILES),
    *_private_file("1.1", 7, ETCD, "etcd's unit", UNIT_FILES),
    *_private_file("1.1", 9, KUBELET, "the CNI configuration", "/etc/cni/net.d/*"),
    Item("1.1.11", ETCD, "Mode of etcd's data directory is at most 700", mode(0o700, "/var/lib/etcd")),
    Item("1.1.12", ETCD, "Owner of etcd's data directory is etcd's user",
         owner("/var/lib/etcd", wanted="hanse-etcd:hanse-etcd")),
    *_private_file("1.1", 13, API, "the administrator's kubeconfig", f"{_ETC}/admin.conf", f"{_ETC}/super-admin.conf"),
    *_private_file("1.1", 15, SCHEDULER, "the scheduler's kubeconfig", f"{_ETC}/scheduler.conf"),
    *_private_file("1.1", 17, MANAGER, "the controller manager's kubeconfig", f"{_ETC}/controller-manager.conf"),
    Item("1.1.19", API, "Owner of the PKI directory and its files is root", owner(_PKI, f"{_PKI}/*")),
    Item("1.1.20", API, "Mode of the certificates is at most 644", mode(0o644, f"{_PKI}/*.crt")),
    Item("1.1.21", API, "Mode of the keys is at most 600", mode(0o600, f"{_PKI}/*.key")),

    Item("1.2.1", API, "The API server rejects anonymous requests", one_of("anonymous-auth", "false")),
    Item("1.2.2", API, "There is no static token file", one_of("token-auth-file", "")),
    _plugin("1.2.3", "DenyServiceExternalIPs"),
    Item("1.2.4", API, "The API server authenticates to kubelets",
         given("kubelet-client-certificate", "kubelet-client-key")),
    Item("1.2.5", API, "The API server verifies kubelets", given("kubelet-certificate-authority")),
    Item("1.2.6", API, "The API server authorizes requests",
         checks.flag("authorization-mode", lambda modes: bool(modes) and "AlwaysAllow" not in modes)),
    Item("1.2.7", API, "The Node authorizer is on", includes("authorization-mode", "Node")),
    Item("1.2.8", API, "RBAC is on", includes("authorization-mode", "RBAC")),
    _plugin("1.2.9", "EventRateLimit"),
    Item("1.2.10", API, "Admission plugin AlwaysAdmit is off", excludes("enable-admission-plugins", "AlwaysAdmit")),
    _plugin("1.2.11", "AlwaysPullImages"),
    _default_plugin("1.2.12", "ServiceAccount"),
    _default_plugin("1.2.13", "NamespaceLifecycle"),
    _plugin("1.2.14", "NodeRestriction"),
    _no_profiling("1.2.15", API),
    Item("1.2.16", API, "The API server writes an audit log", given("audit-log-path")),
    Item("1.2.17", API, "Audit logs are kept for at least 30 days", at_least("audit-log-maxage", 30)),
    Item("1.2.18", API, "At least 10 audit log files are kept", at_least("audit-log-maxbackup", 10)),
    Item("1.2.19", API, "Audit log files grow to at least 100 MB", at_least("audit-log-maxsize", 100)),
    Item("1.2.20", API, "Requests time out", checks.flag("request-timeout", lambda value: value not in ("0", "0s"))),
    Item("1.2.21", API, "Tokens of deleted ServiceAccounts are rejected", one_of("service-account-lookup", "", "true")),
    Item("1.2.22", API, "ServiceAccount tokens have their own key", given("service-account-key-file")),
    Item("1.2.23", API, "The API server authenticates to etcd", given("etcd-certfile", "etcd-keyfile")),
    Item("1.2.24", API, "The API server has a serving certificate", given("tls-cert-file", "tls-private-key-file")),
    Item("1.2.25", API, "The API server verifies client certificates", given("client-ca-file")),
    Item("1.2.26", API, "The API server verifies etcd", given("etcd-cafile")),
    Item("1.2.27", API, "Encryption at rest is configured", given("encryption-provider-config")),
    Item("1.2.28", API, "Encryption at rest uses a strong provider", checks.encryption_provider),
    Item("1.2.29", API, "The API server accepts only strong ciphers", checks.strong_ciphers),
    Item("1.2.30", API, "Token lifetimes are not extended", one_of("service-account-extend-token-expiration", "false")),

    Item("1.3.1", MANAGER, "The number of terminated Pods is limited", at_least("terminated-pod-gc-threshold", 1)),
    _no_profiling("1.3.2", MANAGER),
    Item("1.3.3", MANAGER, "Controllers have separate credentials", one_of("use-service-account-credentials", "true")),
    Item("1.3.4", MANAGER, "The token signing key is configured", given("service-account-private-key-file")),
    Item("1.3.5", MANAGER, "Pods receive the cluster's CA", given("root-ca-file")),
    Item("1.3.6", MANAGER, "Kubelets' serving certificates can be renewed", excludes("feature-gates", _NOT_ROTATED)),
    _loopback("1.3.7", MANAGER),
    _no_profiling("1.4.1", SCHEDULER),
    _loopback("1.4.2", SCHEDULER),

    Item("2.1", ETCD, "etcd serves clients over TLS", given("cert-file", "key-file")),
    Item("2.2", ETCD, "etcd requires client certificates", one_of("client-cert-auth", "true")),
    Item("2.3", ETCD, "etcd's serving certificate is not self-signed", one_of("auto-tls", "", "false")),
    Item("2.4", ETCD, "etcd serves peers over TLS", given("peer-cert-file", "peer-key-file")),
    Item("2.5", ETCD, "etcd requires peer certificates", one_of("peer-client-cert-auth", "true")),
    Item("2.6", ETCD, "etcd's peer certificate is not self-signed", one_of("peer-auto-tls", "", "false")),
    Item("2.7", ETCD, "etcd has its own CA", checks.separate_etcd_authority),

    Item("3.1.1", API, "Users do not depend on client certificates", checks.users_have_identity_provider),
    Item("3.1.2", API, "Users have no permanent ServiceAccount tokens", checks.no_token_secrets),
    Item("3.1.3", API, "Users have no permanent bootstrap tokens", checks.no_permanent_bootstrap_tokens),
    Item("3.2.1", API, "There is an audit policy", given("audit-policy-file")),
    Item("3.2.2", API, "The audit policy covers Secrets, workloads and access to Pods", checks.audit_coverage),

    *_private_file("4.1", 1, KUBELET, "the kubelet's unit", UNIT_FILES),
    *_private_file("4.1", 3, PROXY, "kube-proxy's kubeconfig", f"{_ETC}/kube-proxy.conf"),
    *_private_file("4.1", 5, KUBELET, "the kubelet's kubeconfig", f"{_ETC}/kubelet.conf"),
    *_private_file("4.1", 7, KUBELET, "the CA certificate", f"{_PKI}/ca.crt", allowed=0o644),
    *_private_file("4.1", 9, KUBELET, "the kubelet's configuration", "/var/lib/kubelet/config.yaml"),

    Item("4.2.1", KUBELET, "The kubelet rejects anonymous requests",
         kubelet("authentication.anonymous.enabled", "anonymous-auth", lambda value: value is False)),
    Item("4.2.2", KUBELET, "The kubelet authorizes requests",
         kubelet("authorization.mode", "authorization-mode", lambda value: value == "Webhook")),
    Item("4.2.3", KUBELET, "The kubelet verifies client certificates",
         kubelet("authentication.x509.clientCAFile", "client-ca-file", bool)),
    Item("4.2.4", KUBELET, "The read-only port is closed",
         kubelet("readOnlyPort", "read-only-port", lambda port: not port)),
    Item("4.2.5", KUBELET, "The timeout of idle streams is not disabled",
         kubelet("streamingConnectionIdleTimeout", "streaming-connection-idle-timeout",
                 lambda value: value not in (0, "0", "0s"))),
    Item("4.2.6", KUBELET, "The kubelet manages its iptables chains",
         checks.unsupported("make-iptables-util-chains", "true", "Hanse uses nftables, not iptables")),
    Item("4.2.7", KUBELET, "The kubelet uses the host's name", one_of("hostname-override", "")),
    Item("4.2.8", KUBELET, "The kubelet's Event rate is valid",
         kubelet("eventRecordQPS", "event-qps", lambda rate: rate is None or rate >= 0)),
    Item("4.2.9", KUBELET, "The kubelet has a serving certificate",
         checks.all_of(kubelet("tlsCertFile", "tls-cert-file", bool),
                       kubelet("tlsPrivateKeyFile", "tls-private-key-file", bool))),
    Item("4.2.10", KUBELET, "The kubelet renews its client certificate",
         kubelet("rotateCertificates", "rotate-certificates", bool)),
    Item("4.2.11", KUBELET, "The kubelet renews its serving certificate",
         kubelet("serverTLSBootstrap", "rotate-server-certificates", bool)),
    Item("4.2.12", KUBELET, "The kubelet accepts only strong ciphers", checks.strong_ciphers),
    Item("4.2.13", KUBELET, "Pods have a PID limit",
         kubelet("podPidsLimit", "pod-max-pids", lambda limit: (limit or 0) > 0)),
    Item("4.2.14", KUBELET, "Pods get the runtime's seccomp profile by default",
         kubelet("seccompDefault", "seccomp-default", bool)),
    Item("4.3.1", PROXY, "kube-proxy serves metrics only on loopback",
         checks.flag("metrics-bind-address", lambda value: not value or value.startswith(("127.0.0.1:", "[::1]:")))),
)
# fmt: on


def evaluate(hosts: Sequence[Host]) -> list[Result]:
    """Check every item. An item fails if it fails on any host, or if its service is not running there."""
    return [_result(item, [host for host in hosts if item.service in host.expected]) for item in ITEMS]


def _result(item: Item, hosts: Sequence[Host]) -> Result:
    outcomes = {
        host.name: item.check(host, host.services[item.service])
        if item.service in host.services
        else Outcome(Status.FAIL, f"{item.service} is not running")
        for host in hosts
    }
    worst = min(
        outcomes.values(),
        key=lambda outcome: (Status.FAIL, Status.PASS, Status.NOT_APPLICABLE).index(outcome.status),
        default=Outcome(Status.NOT_APPLICABLE, f"no host runs {item.service}"),
    )
    failed = tuple(name for name, outcome in outcomes.items() if outcome.status is Status.FAIL)
    return Result(item, worst.status, worst.detail, failed)
