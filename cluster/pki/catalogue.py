"""
The table of all certificates of a cluster: issuer, content, path, and the hosts that receive each one.

Used by the provisioner to issue and renew certificates, by `provision certs status`, and to generate the docs. File
names follow kubeadm, relative to `cluster.settings.PKI_DIR` and without `.crt` or `.key`.
"""

import datetime as dt
import ipaddress
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from cluster import settings
from cluster.pki.issue import LEAF_LIFETIME, CertificateContent, Usage


@dataclass(frozen=True, slots=True)
class HostFacts:
    """The properties of a host that determine its certificates."""

    name: str
    """Its Node's name; also its DNS name."""
    addresses: tuple[str, ...] = ()
    """The host's IP addresses and additional DNS names."""
    is_control_plane: bool = False
    is_etcd: bool = False
    is_federation: bool = False
    """Whether the host serves a federation API. Such a host is not a cluster node."""
    is_ingress: bool = False
    monitors: bool = False
    """Runs the cluster's Prometheus."""


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """The properties of a cluster that appear in its certificates."""

    service_address: str = settings.API_SERVICE_ADDRESS
    """Address of the Service default/kubernetes."""
    domain: str = settings.CLUSTER_DOMAIN
    extra_names: tuple[str, ...] = ()
    """Additional names or addresses of the API server, such as a virtual IP or a load balancer."""


class Renewal(StrEnum):
    """How a certificate is renewed before it expires. See provisioner/decisions/0010."""

    HOST = "host"
    """The host signs it locally, because it already has the CA key."""
    REQUEST = "request"
    """The kubelet submits a CertificateSigningRequest, authenticated with the certificate being renewed."""
    OPERATOR = "operator"
    """The operator's machine signs it, unless `certificate_renewal: cluster` gives the host the CA key."""


@dataclass(frozen=True, slots=True)
class AuthorityEntry:
    """One CA. `path` is its stem below PKI_DIR."""

    name: str
    path: str
    common_name: str
    key_hosts: Callable[[HostFacts], bool]
    """Selects the hosts whose services need the private key."""
    revokes: bool = False
    """Whether the CA has a revocation list."""


@dataclass(frozen=True, slots=True)
class CertificateEntry:
    """One leaf certificate of one host (or of the operator)."""

    name: str
    path: str
    """The path stem under PKI_DIR. Empty for the operator's certificate, which is not installed on any host."""
    common_name: str
    """May contain `{host}`."""
    hosts: Callable[[HostFacts], bool]
    authority: str = "ca"
    """Name in AUTHORITIES."""
    usages: tuple[Usage, ...] = (Usage.CLIENT,)
    organizations: tuple[str, ...] = ()
    """May contain `{host}`."""
    names: Callable[[HostFacts, ClusterFacts], tuple[str, ...]] = lambda host, cluster: ()
    """Subject alternative names, DNS and IP mixed."""
    lifetime: dt.timedelta = LEAF_LIFETIME
    renewal: Renewal = Renewal.HOST

    def renewed_by(self, *, has_all_keys: bool) -> Renewal:
        """`has_all_keys` is whether hosts have the keys of the etcd and front proxy CAs."""
        return Renewal.HOST if has_all_keys and self.path and self.renewal is Renewal.OPERATOR else self.renewal

    def content(self, host: HostFacts, cluster: ClusterFacts) -> CertificateContent:
        dns_names, ip_addresses = split_names(self.names(host, cluster))
        return CertificateContent(
            common_name=self.common_name.format(host=host.name),
            organizations=tuple(name.format(host=host.name) for name in self.organizations),
            dns_names=dns_names,
            ip_addresses=ip_addresses,
            usages=self.usages,
        )


def split_names(names: tuple[str, ...]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Sort names into (DNS names, IP addresses), each once, in order."""
    dns_names: dict[str, None] = {}
    ip_addresses: dict[str, None] = {}
    for name in names:
        try:
            ip_addresses[str(ipaddress.ip_address(name))] = None
        except ValueError:
            dns_names[name] = None
    return tuple(dns_names), tuple(ip_addresses)


def certificates_for(host: HostFacts) -> tuple[CertificateEntry, ...]:
    """Return all leaf certificates that this host needs."""
    return tuple(entry for entry in CERTIFICATES if entry.path and entry.hosts(host))


def _control_plane(host: HostFacts) -> bool:
    return host.is_control_plane


def _federation(host: HostFacts) -> bool:
    return host.is_federation


def _apiserver(host: HostFacts) -> bool:
    return host.is_control_plane or host.is_federation


def _apiserver_with_etcd(host: HostFacts) -> bool:
    return host.is_control_plane or (host.is_federation and host.is_etcd)


def _etcd(host: HostFacts) -> bool:
    return host.is_etcd


def _etcd_or_control_plane(host: HostFacts) -> bool:
    return host.is_etcd or host.is_control_plane


def _in_cluster(host: HostFacts) -> bool:
    return not host.is_federation


def _ingress(host: HostFacts) -> bool:
    return host.is_ingress


def _monitoring(host: HostFacts) -> bool:
    return host.monitors


def _no_host(host: HostFacts) -> bool:
    return False


_LOCAL: Final = ("localhost", "127.0.0.1", "::1")


def _host_names(host: HostFacts, cluster: ClusterFacts) -> tuple[str, ...]:
    return (host.name, *host.addresses)


def _host_and_local_names(host: HostFacts, cluster: ClusterFacts) -> tuple[str, ...]:
    return (host.name, *_LOCAL, *host.addresses)


def _apiserver_names(host: HostFacts, cluster: ClusterFacts) -> tuple[str, ...]:
    return (
        host.name,
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        f"kubernetes.default.svc.{cluster.domain}",
        *_LOCAL,
        cluster.service_address,
        *host.addresses,
        *cluster.extra_names,
    )


AUTHORITIES: Final = (
    # The controller manager signs CertificateSigningRequests with this CA (for agents, in a federation), so its hosts
    # need the key.
    AuthorityEntry("ca", "ca", "kubernetes", key_hosts=_apiserver),
    AuthorityEntry("etcd-ca", "etcd/ca", "etcd-ca", key_hosts=_no_host, revokes=True),
    AuthorityEntry("front-proxy-ca", "front-proxy-ca", "front-proxy-ca", key_hosts=_no_host),
)

_BOTH: Final = (Usage.SERVER, Usage.CLIENT)

HOST_GROUP: Final = "hanse:host:{host}"
"""A group without permissions that identifies the host, for renewing certificates whose user name all nodes share."""

CERTIFICATES: Final = (
    CertificateEntry(
        name="apiserver",
        path="apiserver",
        usages=(Usage.SERVER,),
        common_name="kube-apiserver",
        hosts=_apiserver,
        names=_apiserver_names,
    ),
    CertificateEntry(
        # No group is needed: this user is bound to the ClusterRole system:kubelet-api-admin at bootstrap.
        name="apiserver-kubelet-client",
        path="apiserver-kubelet-client",
        common_name="kube-apiserver-kubelet-client",
        hosts=_control_plane,
    ),
    CertificateEntry(
        name="front-proxy-client",
        path="front-proxy-client",
        authority="front-proxy-ca",
        common_name="front-proxy-client",
        hosts=_apiserver,
        renewal=Renewal.OPERATOR,
    ),
    CertificateEntry(
        name="apiserver-etcd-client",
        path="apiserver-etcd-client",
        authority="etcd-ca",
        common_name="kube-apiserver-etcd-client",
        hosts=_apiserver_with_etcd,
        renewal=Renewal.OPERATOR,
    ),
    CertificateEntry(
        # etcd's gRPC gateway dials its own server port with this certificate, hence client auth too.
        name="etcd-server",
        path="etcd/server",
        authority="etcd-ca",
        usages=_BOTH,
        common_name="{host}",
        hosts=_etcd,
        renewal=Renewal.OPERATOR,
        names=_host_and_local_names,
    ),
    CertificateEntry(
        name="etcd-peer",
        path="etcd/peer",
        authority="etcd-ca",
        usages=_BOTH,
        common_name="{host}",
        hosts=_etcd,
        renewal=Renewal.OPERATOR,
        names=_host_and_local_names,
    ),
    CertificateEntry(
        name="etcd-healthcheck-client",
        path="etcd/healthcheck-client",
        authority="etcd-ca",
        common_name="kube-etcd-healthcheck-client",
        hosts=_etcd_or_control_plane,
        renewal=Renewal.OPERATOR,
    ),
    CertificateEntry(
        name="controller-manager",
        path="controller-manager",
        common_name="system:kube-controller-manager",
        hosts=_control_plane,
    ),
    CertificateEntry(
        name="controller-manager-server",
        path="controller-manager-server",
        usages=(Usage.SERVER,),
        common_name="kube-controller-manager",
        hosts=_control_plane,
        names=_host_and_local_names,
    ),
    CertificateEntry(
        name="scheduler",
        path="scheduler",
        common_name="system:kube-scheduler",
        hosts=_control_plane,
    ),
    CertificateEntry(
        name="scheduler-server",
        path="scheduler-server",
        usages=(Usage.SERVER,),
        common_name="kube-scheduler",
        hosts=_control_plane,
        names=_host_and_local_names,
    ),
    CertificateEntry(
        # The Node authorizer identifies a kubelet by exactly this name and group.
        name="kubelet-client",
        path="kubelet-client",
        common_name="system:node:{host}",
        organizations=("system:nodes",),
        hosts=_in_cluster,
        renewal=Renewal.REQUEST,
    ),
    CertificateEntry(
        name="kubelet-server",
        path="kubelet-server",
        usages=(Usage.SERVER,),
        common_name="system:node:{host}",
        organizations=("system:nodes",),
        hosts=_in_cluster,
        renewal=Renewal.REQUEST,
        names=_host_names,
    ),
    CertificateEntry(
        name="kube-proxy",
        path="kube-proxy",
        common_name="system:kube-proxy",
        organizations=(HOST_GROUP,),
        hosts=_in_cluster,
        renewal=Renewal.REQUEST,
    ),
    CertificateEntry(
        name="cluster-dns",
        path="cluster-dns",
        common_name="system:cluster-dns",
        organizations=(HOST_GROUP,),
        hosts=_in_cluster,
        renewal=Renewal.REQUEST,
    ),
    CertificateEntry(
        name="cluster-ingress",
        path="cluster-ingress",
        common_name="system:cluster-ingress",
        organizations=(HOST_GROUP,),
        hosts=_ingress,
        renewal=Renewal.REQUEST,
    ),
    CertificateEntry(
        # The group may only read service metrics. The user may also list Nodes.
        name="prometheus",
        path="prometheus",
        common_name="hanse:prometheus",
        organizations=("system:monitoring",),
        hosts=_monitoring,
    ),
    CertificateEntry(
        name="prometheus-server",
        path="prometheus-server",
        usages=(Usage.SERVER,),
        common_name="hanse:prometheus",
        hosts=_monitoring,
        names=_host_names,
    ),
    CertificateEntry(
        # Needs system:masters because it writes arbitrary user-defined kinds.
        name="federation-controller-manager",
        path="federation-controller-manager",
        common_name="federation-controller-manager",
        organizations=("system:masters",),
        hosts=_federation,
    ),
    CertificateEntry(
        name="federation-controller-manager-server",
        path="federation-controller-manager-server",
        usages=(Usage.SERVER,),
        common_name="federation-controller-manager",
        hosts=_federation,
        names=_host_and_local_names,
    ),
    CertificateEntry(
        name="federation-dns",
        path="federation-dns",
        common_name="federation-dns",
        hosts=_federation,
    ),
    CertificateEntry(
        name="api-address",
        path="api-address",
        common_name="hanse:api-address",
        hosts=_federation,
    ),
    CertificateEntry(
        # For the operator's kubeconfig. system:masters bypasses RBAC, so it works even if all bindings are lost.
        name="admin",
        path="",
        common_name="kubernetes-admin",
        organizations=("system:masters",),
        hosts=_no_host,
        renewal=Renewal.OPERATOR,
    ),
)

ADMIN: Final = next(entry for entry in CERTIFICATES if entry.name == "admin")


def authority_named(name: str) -> AuthorityEntry:
    """Return the CA entry with this name. Raises KeyError."""
    authority = next((entry for entry in AUTHORITIES if entry.name == name), None)
    if authority is None:
        raise KeyError(f"unknown CA {name!r}; known CAs: {', '.join(a.name for a in AUTHORITIES)}")
    return authority
