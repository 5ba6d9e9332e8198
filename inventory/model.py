"""
The desired state of a cluster and its hosts, as frozen dataclasses.

Built by `inventory.load` and `inventory.sources`, validated by `inventory.validate`, and read by the provisioner. This
module does no I/O.
"""

import ipaddress
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from inventory.hardening_model import HardeningSettings
from inventory.settings.defaults import OLDEST, Defaults
from inventory.settings_model import ClusterSettings, NodeSettings

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


class Role(StrEnum):
    """A host's role. In inventory files, `master` is an alias of `control_plane`."""

    ETCD = "etcd"
    CONTROL_PLANE = "control_plane"
    NODE = "node"
    FEDERATION = "federation"
    """Serves a federation's API. Combines only with ETCD, NAME_SERVER and API_ADDRESS."""
    NAME_SERVER = "name_server"
    """Serves a federation's DNS zone, unless an external provider does."""
    API_ADDRESS = "api_address"
    """Can hold a federation's virtual IP. In a cluster, masters do so without this role."""
    INGRESS = "ingress"
    """Serves Ingress traffic with HAProxy. Given to every node if ingress is enabled."""


class Provider(StrEnum):
    """The provider that creates the machines. Branch on its properties or its descriptor, never on its name."""

    LOCAL = "local"
    """systemd-nspawn machines on the operator's machine."""
    STATIC = "static"
    """No provider: the inventory's hosts already exist."""
    AWS = "aws"
    """AWS EC2 instances."""
    HETZNER = "hetzner"
    """Hetzner Cloud servers."""

    @property
    def makes_machines(self) -> bool:
        """Whether machines are created and deleted together with their hosts."""
        return self is not Provider.STATIC

    @property
    def is_local(self) -> bool:
        """Whether the machines run on the operator's machine."""
        return self is Provider.LOCAL

    @property
    def is_cloud(self) -> bool:
        """Whether the provider is a public cloud."""
        return self in (Provider.AWS, Provider.HETZNER)


class PodNetwork(StrEnum):
    """How Pods on different nodes reach each other."""

    VXLAN = "vxlan"
    """An overlay tunnel, with no requirements on the host network."""
    HOST_ROUTES = "host-routes"
    """Plain routes; the hosts must share one network segment."""
    NONE = "none"
    """The operator installs a CNI plugin."""


class Hop(NamedTuple):
    """An SSH jump host."""

    user: str
    address: str
    port: int


@dataclass(frozen=True, kw_only=True, slots=True)
class SshSettings:
    """How a host is reached."""

    user: str = "root"
    port: int = 22
    key: str = ""
    """Private key file; empty means the user's agent and default keys."""
    bastion: str = ""
    """The jump host as `user@host:port`; empty for a direct connection."""
    become: bool = False
    """Whether `user` becomes root with sudo."""
    address: str = ""
    """The address that the operator connects to, if it differs from the one that other hosts use."""

    @property
    def hop(self) -> Hop | None:
        """The parsed bastion, or None."""
        if not self.bastion:
            return None
        user, _, rest = self.bastion.rpartition("@")
        address, _, port = rest.partition(":")
        return Hop(user or "root", address, int(port or 22))


@dataclass(frozen=True, kw_only=True, slots=True)
class HostSpec:
    """One machine of the cluster. Its name is also its Node's name."""

    name: str
    address: str
    """IP address used by the other hosts, and by the operator unless `ssh` has another address."""
    second_address: str = ""
    """The address of the other IP family in a dual-stack cluster."""
    roles: frozenset[Role] = frozenset()
    """If empty, `inventory.topology` assigns the roles."""
    ssh: SshSettings = SshSettings()
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: tuple[str, ...] = ()
    """`key=value:Effect` or `key:Effect`."""
    interface: str = ""
    """Network interface that has `address`; detected on the host if empty."""
    monitors: bool = False
    """Whether the host runs the cluster's Prometheus. Set by `inventory.topology`."""
    measured: bool = False
    """Whether Prometheus scrapes the host's own metrics. Set by `inventory.topology`."""

    ships_logs: bool = False
    """Whether the host runs the log shipper. Derived from the cluster's `logs`."""
    tells_routes: bool = False
    """Whether the host announces routes with BGP. Derived from the cluster's `bgp`."""
    runs_kube_proxy: bool = True
    """Whether the host, if it is a node, runs kube-proxy. Derived from the cluster's `network`."""
    settings: NodeSettings = field(default_factory=NodeSettings)
    """The settings of the cluster, the host's groups and the host, merged."""

    def has(self, role: Role) -> bool:
        return role in self.roles

    @property
    def addresses(self) -> tuple[str, ...]:
        """The host's addresses, one per IP family."""
        return (self.address, self.second_address) if self.second_address else (self.address,)

    @property
    def reached_at(self) -> str:
        """The address that the operator connects to."""
        return self.ssh.address or self.address

    @property
    def api_url(self) -> str:
        """The URL at which the operator reaches this host's apiserver."""
        return f"https://{url_host(self.reached_at)}:6443"

    @property
    def serves_api(self) -> bool:
        """Whether the host runs an apiserver."""
        return self.has(Role.CONTROL_PLANE) or self.has(Role.FEDERATION)


@dataclass(frozen=True, kw_only=True, slots=True)
class EtcdSettings:
    """etcd settings, read from `etcd:`."""

    heartbeat_interval: int = 200
    """Milliseconds between leader heartbeats: the round-trip time between members, plus a margin for shared CPUs."""
    election_timeout: int = 2000
    """Milliseconds without a heartbeat before an election. etcd requires at least 5 heartbeats and at most 50000."""
    quota_bytes: int = 4 * 1024**3
    """Database size at which etcd becomes read-only."""
    snapshot_interval: int = 15
    """Minutes between automatic snapshots, which the hosts take in turn; 0 disables them."""
    snapshots_kept: int = 24
    """Number of automatic snapshots kept on each host."""


@dataclass(frozen=True, kw_only=True, slots=True)
class NetworkSettings:
    """Pod and Service network settings, read from `network:`."""

    service_cidr: str = "10.96.0.0/16"
    """One CIDR, or one per IP family separated by a comma. The first is the default family for Services."""
    pod_cidr: str = "10.244.0.0/16"
    """Same format and IP families as `service_cidr`."""
    node_mask_size: int = 24
    """Prefix length of each node's IPv4 subnet of `pod_cidr`."""
    node_mask_size_ipv6: int = 64
    domain: str = "cluster.local"
    pod_network: PodNetwork = PodNetwork.VXLAN
    load_balancer_addresses: tuple[str, ...] = ()
    """Addresses, networks and ranges to allocate to Services of type LoadBalancer."""
    ingress: bool | None = None
    """Whether nodes serve Ingresses. None defers to the command line or the default."""
    kube_proxy: bool = True

    @property
    def service_networks(self) -> tuple[Network, ...]:
        return tuple(ipaddress.ip_network(text) for text in self.service_cidr.split(","))

    @property
    def pod_networks(self) -> tuple[Network, ...]:
        return tuple(ipaddress.ip_network(text) for text in self.pod_cidr.split(","))

    @property
    def families(self) -> str:
        """`IPv4`, `IPv6`, `IPv4 and IPv6` or `IPv6 and IPv4`."""
        return " and ".join(f"IPv{network.version}" for network in self.service_networks)

    def share_size(self, network: Network) -> int:
        """Return the prefix length of each node's subnet of one of `pod_networks`."""
        return self.node_mask_size if network.version == 4 else self.node_mask_size_ipv6

    @property
    def api_service_address(self) -> str:
        """First address of the service network: the Service default/kubernetes."""
        return str(self.service_networks[0][1])

    @property
    def dns_address(self) -> str:
        """Tenth address of the service network, as in kubeadm."""
        return str(self.service_networks[0][10])


@dataclass(frozen=True, kw_only=True, slots=True)
class ControlPlaneSettings:
    """How the API is reached. Read from `control_plane:`."""

    virtual_address: str = ""
    """An unused address in the host network that a healthy master holds; empty for none."""
    load_balancer: str = ""
    """DNS name or address of a load balancer in front of all masters, on TCP port 6443; empty for none."""
    extra_names: tuple[str, ...] = ()
    """Additional names or addresses for the apiserver certificate."""

    @property
    def shared_address(self) -> str:
        """The load balancer or virtual IP that routes to a healthy master; empty if there is neither."""
        return self.load_balancer or self.virtual_address


@dataclass(frozen=True, kw_only=True, slots=True)
class BgpRouter:
    """A BGP peer to which nodes announce Service addresses."""

    address: str
    asn: int


@dataclass(frozen=True, kw_only=True, slots=True)
class BgpSettings:
    """Settings for announcing Service addresses with BGP, read from `bgp:`."""

    asn: int
    """The autonomous system number of all nodes."""
    routers: tuple[BgpRouter, ...]
    bfd: bool = False
    """Whether nodes and routers also use BFD."""


@dataclass(frozen=True, kw_only=True, slots=True)
class LogSettings:
    """Where logs are sent. Read from `logs:`."""

    to: str = ""
    """URL of the receiver. If empty, logs stay on the nodes."""
    credentials: str = ""
    """File on the operator's machine; empty for none."""
    ca: str = ""


@dataclass(frozen=True, kw_only=True, slots=True)
class ZoneSettings:
    """The DNS provider settings of a federation's zone. Keys are separate files and never part of the inventory."""

    provider: str = "embedded"
    """One of ZONE_PROVIDERS."""
    servers: tuple[str, ...] = ()
    """rfc2136: the zone's name servers as ADDRESS[:PORT], its primary first."""
    zone_id: str = ""
    """route53: the hosted zone ID. If empty, the zone is looked up by name."""
    private: bool = False
    """route53: whether to use the private hosted zone with that name."""
    secondaries: tuple[str, ...] = ()
    """embedded: the secondary name servers, as [NAME=]ADDRESS[:PORT]."""


ZONE_PROVIDERS = ("embedded", "rfc2136", "route53")
"""The federation's own name servers, any server that accepts RFC 2136 updates, and Amazon Route53."""


@dataclass(frozen=True, kw_only=True, slots=True)
class FederationSettings:
    """Settings that make the hosts a federation's control plane instead of a cluster."""

    zone: str
    """The DNS zone, in lower case and without a trailing dot."""
    served: ZoneSettings = ZoneSettings()

    @property
    def serves_zone(self) -> bool:
        """Whether the federation's hosts are the zone's name servers."""
        return self.served.provider == "embedded"


PROMETHEUS_PORT = 10252
"""Not the usual 9090, which other programs on the hosts may use."""


@dataclass(frozen=True, kw_only=True, slots=True)
class MonitoringSettings:
    """Settings of the cluster's Prometheus, read from `monitoring:`."""

    retention_days: int = 15
    """Days that samples are kept."""
    retention_gigabytes: int = 5
    """Storage size at which the oldest samples are deleted, regardless of their age."""
    memory_megabytes: int = 1024
    """Memory limit; Prometheus is killed and restarted if it exceeds it."""
    alertmanagers: tuple[str, ...] = ()
    """HOST:PORT of each Alertmanager."""
    remote_write: tuple[str, ...] = ()
    """URLs of remote write endpoints that also receive every sample."""


@dataclass(frozen=True, kw_only=True, slots=True)
class ComponentDownload:
    """The file of an upstream build for one architecture."""

    architecture: str
    url: str
    sha256: str


@dataclass(frozen=True, kw_only=True, slots=True)
class ComponentBuild:
    """An upstream build of containerd or runc that replaces Debian's in the release. Read from `components:`."""

    name: str
    version: str
    downloads: tuple[ComponentDownload, ...]


@dataclass(frozen=True, slots=True)
class CloudAccess:
    """The cloud whose API the masters may call to look up nodes and manage load balancers."""

    name: str
    region: str
    cluster_id: str
    """The ID in the tag of all of the cluster's cloud resources."""


@dataclass(frozen=True, kw_only=True, slots=True)
class ClusterSpec:
    """The desired state of a cluster or of a federation's control plane."""

    name: str
    hosts: tuple[HostSpec, ...]
    provider: Provider = Provider.STATIC
    kubernetes_version: str = "1.36"
    etcd: EtcdSettings = EtcdSettings()
    network: NetworkSettings = NetworkSettings()
    control_plane: ControlPlaneSettings = field(default_factory=ControlPlaneSettings)
    logs: LogSettings = LogSettings()
    addons: tuple[str, ...] = ()
    """Manifest files or directories on the operator's machine that the masters keep applied."""
    addon_subdirectories: bool | None = None
    federation: FederationSettings | None = None
    """None for a cluster."""
    monitoring: MonitoringSettings | None = None
    """None if monitoring is disabled."""
    bgp: BgpSettings | None = None
    """None if nodes announce Service addresses on the host network instead."""
    components: tuple[ComponentBuild, ...] = ()
    hooks: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Hook, such as `before_drain` -> the operator's playbooks."""
    cloud: CloudAccess | None = None
    """None outside a cloud, or if the masters have no cloud role."""
    quorum_formed: bool = False
    """Whether etcd has been bootstrapped. If so, a member without data joins instead of forming a new etcd cluster."""
    settings: ClusterSettings = field(default_factory=ClusterSettings)
    hardening: HardeningSettings = field(default_factory=HardeningSettings)
    defaults: Defaults = OLDEST
    """The defaults that the cluster was created with."""

    @property
    def reads_addon_subdirectories(self) -> bool:
        return self.defaults.addon_subdirectories if self.addon_subdirectories is None else self.addon_subdirectories

    @property
    def kind(self) -> str:
        """The noun for messages: `cluster` or `federation`."""
        return "federation" if self.federation else "cluster"

    def with_role(self, role: Role) -> tuple[HostSpec, ...]:
        """Return the hosts that have the role, in inventory order."""
        return tuple(host for host in self.hosts if host.has(role))

    @property
    def masters(self) -> tuple[HostSpec, ...]:
        """Hosts that serve the API of the cluster or federation."""
        return tuple(host for host in self.hosts if host.serves_api)

    @property
    def api_servers(self) -> tuple[str, ...]:
        """The URL of every apiserver, as used by other hosts."""
        return tuple(f"https://{url_host(host.address)}:6443" for host in self.masters)

    @property
    def api_urls(self) -> tuple[str, ...]:
        """The URL of every apiserver, as used by the operator."""
        return tuple(host.api_url for host in self.masters)

    @property
    def api_endpoint(self) -> str:
        """The URL at which the operator reaches the API."""
        address = self.control_plane.shared_address
        return f"https://{url_host(address)}:6443" if address else self.api_urls[0]

    @property
    def name_servers(self) -> tuple[str, ...]:
        """The public addresses of a federation's name servers. In a cloud they differ from the host addresses."""
        hosts = self.with_role(Role.NAME_SERVER)
        return tuple(host.reached_at if self.provider.is_cloud else host.address for host in hosts)

    @property
    def service_account_issuer(self) -> str:
        return self.settings.service_accounts.issuer or self.default_issuer

    @property
    def default_issuer(self) -> str:
        if self.federation:
            return f"https://{self.name}.{self.federation.zone}"
        return f"https://kubernetes.default.svc.{self.network.domain}"


def url_host(address: str) -> str:
    """Format an address for a URL, with brackets around IPv6."""
    return f"[{address}]" if ":" in address else address
