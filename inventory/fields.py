"""
The type, default and meaning of every inventory field.

The loader, the JSON Schema and the docs all use this table.
"""

from collections.abc import Mapping
from typing import Final

from inventory.field import Field as Field
from inventory.hardening.fields import HARDENING
from inventory.pool_fields import POOLS
from inventory.settings import fields as settings
from inventory.snapshot_times import LONGEST

LABEL_PATTERN: Final = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
"""DNS label (RFC 1123)."""

HOST_NAME_PATTERN: Final = rf"(?=.{{1,63}}$){LABEL_PATTERN}(\.{LABEL_PATTERN})*"
"""DNS subdomain, like a Node name. The `kubernetes.io/hostname` label limits it to 63 characters."""
HOST_NAME_HINT: Final = "dot-separated labels of lower-case letters, digits and hyphens, at most 63 characters in total"

CLUSTER_NAME_PATTERN: Final = r"[a-z]([-a-z0-9]{0,18}[a-z0-9])?"
"""Kept short, because it is part of machine, interface and kubeconfig context names."""
CLUSTER_NAME_HINT: Final = "up to 20 lower-case letters, digits and hyphens, starting with a letter"

DNS_NAME_PATTERN: Final = r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?"

ROLES: Final = ("etcd", "control_plane", "node", "master")

SSH: Final[Mapping[str, Field]] = {
    "user": Field(
        kind="string",
        default="root",
        pattern=r"[^\s'\"`;&|<>(){}-][^\s'\"`;&|<>(){}]*",
        words="a user name without spaces, quotes or brackets",
        meaning="SSH user name.",
    ),
    "port": Field(kind="integer", default=22, minimum=1, maximum=65535, meaning="TCP port of sshd."),
    "key": Field(
        kind="string", default="", meaning="Private key file. Defaults to the SSH agent and the default keys."
    ),
    "bastion": Field(kind="string", default="", meaning="Bastion (jump host), as user@host:port."),
    "become": Field(kind="boolean", default=False, meaning="Whether to become root with sudo."),
    "address": Field(
        kind="address",
        default="",
        meaning="Address, host name or SSH alias to connect to, if it differs from the host's `address`.",
    ),
}

HOST: Final[Mapping[str, Field]] = {
    "name": Field(
        kind="string",
        required=True,
        pattern=HOST_NAME_PATTERN,
        words=HOST_NAME_HINT,
        meaning="Name of the host and its Node.",
    ),
    "address": Field(
        kind="addresses",
        required=True,
        meaning="IP address or host name at which the other hosts reach this host. Optional if `name` resolves.",
    ),
    "roles": Field(
        kind="words",
        choices=ROLES,
        meaning="Roles of the host; `master` is an alias of control_plane. The default depends on the number of hosts.",
    ),
    "ssh": Field(kind="section", section=SSH, meaning="Overrides of the cluster's `ssh` settings."),
    **settings.LABELS_AND_TAINTS,
    "interface": Field(
        kind="string",
        default="",
        pattern=r"[-A-Za-z0-9_.:@]{0,127}",
        words="an interface name such as eth0",
        meaning="Network interface that has the address. Detected by default.",
    ),
    "groups": Field(kind="words", meaning="Names of the `groups` whose settings apply; later ones take precedence."),
    **settings.NODE,
}

ETCD: Final[Mapping[str, Field]] = {
    "heartbeat_interval": Field(
        kind="integer", default=200, minimum=10, maximum=10_000, meaning="Milliseconds between the leader's heartbeats."
    ),
    "election_timeout": Field(
        kind="integer",
        default=2000,
        minimum=50,
        maximum=50_000,
        meaning="Milliseconds without a heartbeat before a leader election.",
    ),
    "quota_bytes": Field(
        kind="integer",
        default=4 * 1024**3,
        minimum=64 * 1024**2,
        maximum=16 * 1024**3,
        meaning="Maximum database size.",
    ),
    "snapshot_interval": Field(
        kind="integer",
        default=15,
        minimum=0,
        maximum=LONGEST,
        meaning="Minutes between automatic snapshots, which the etcd hosts take in turn; 0 disables them.",
    ),
    "snapshots_kept": Field(
        kind="integer",
        default=24,
        minimum=1,
        maximum=1000,
        meaning="Number of automatic snapshots that each host keeps.",
    ),
}

NETWORK: Final[Mapping[str, Field]] = {
    "service_cidr": Field(
        kind="networks",
        default="10.96.0.0/16",
        meaning="Service CIDR; for dual-stack, e.g. `10.96.0.0/16,fd00:10:96::/112`.",
    ),
    "pod_cidr": Field(
        kind="networks",
        default="10.244.0.0/16",
        meaning="Pod CIDR; for dual-stack, e.g. `10.244.0.0/16,fd00:10:244::/56`.",
    ),
    "node_mask_size": Field(
        kind="integer",
        default=24,
        minimum=8,
        maximum=126,
        meaning="Prefix length of each node's IPv4 subnet of pod_cidr.",
    ),
    "node_mask_size_ipv6": Field(
        kind="integer",
        default=64,
        minimum=8,
        maximum=126,
        meaning="Prefix length of each node's IPv6 subnet of pod_cidr.",
    ),
    "domain": Field(
        kind="string", default="cluster.local", pattern=DNS_NAME_PATTERN, meaning="The cluster's DNS domain."
    ),
    "pod_network": Field(
        kind="string",
        default="vxlan",
        choices=("vxlan", "host-routes", "none"),
        meaning="How Pod traffic is routed between nodes. With `none`, you install a CNI plugin yourself.",
    ),
    "kube_proxy": Field(
        kind="boolean", default=True, meaning="Whether nodes run kube-proxy. `false` requires `pod_network: none`."
    ),
    "load_balancer_addresses": Field(
        kind="words",
        meaning="Unused addresses in the host network for LoadBalancer Services: `192.0.2.7`, `192.0.2.8/29` or "
        "`192.0.2.20-192.0.2.30`.",
    ),
    "ingress": Field(
        kind="boolean",
        meaning="Whether HAProxy on every node serves Ingresses on ports 80 and 443. Defaults to true in clusters "
        "created with load_balancer_addresses.",
    ),
}

CONTROL_PLANE: Final[Mapping[str, Field]] = {
    "virtual_address": Field(
        kind="address",
        default="",
        meaning="Virtual IP for the API: an unused IPv4 address in the host network, held by a healthy master.",
    ),
    "load_balancer": Field(
        kind="string",
        default="",
        pattern=rf"{DNS_NAME_PATTERN}|[0-9a-f:]+",
        words="a DNS name or an address",
        meaning="DNS name or address of your own load balancer in front of all masters, on TCP port 6443.",
    ),
    "extra_names": Field(
        kind="words",
        pattern=r"[ -~]*",
        words="ASCII (Punycode) DNS names, such as xn--mnchen-3ya.example",
        meaning="Additional DNS names or addresses (SANs) for the apiserver certificate.",
    ),
    **settings.CONTROL_PLANE,
}

ROUTER: Final[Mapping[str, Field]] = {
    "address": Field(kind="address", required=True, meaning="The router's address in the host network."),
    "asn": Field(
        kind="integer", required=True, minimum=1, maximum=2**32 - 2, meaning="The router's autonomous system number."
    ),
}

BGP: Final[Mapping[str, Field]] = {
    "asn": Field(
        kind="integer", required=True, minimum=1, maximum=2**32 - 2, meaning="The nodes' autonomous system number."
    ),
    "routers": Field(kind="sections", required=True, section=ROUTER, meaning="The BGP peers."),
    "bfd": Field(
        kind="boolean",
        default=False,
        meaning="Use BFD, which detects a failed node in under a second instead of nine seconds.",
    ),
}

MONITORING: Final[Mapping[str, Field]] = {
    "retention_days": Field(
        kind="integer", default=15, minimum=1, maximum=3650, meaning="Number of days to keep samples."
    ),
    "retention_gigabytes": Field(
        kind="integer",
        default=5,
        minimum=1,
        maximum=10_000,
        meaning="Storage size at which the oldest samples are deleted.",
    ),
    "memory_megabytes": Field(
        kind="integer", default=1024, minimum=256, maximum=1_000_000, meaning="Memory limit of Prometheus."
    ),
    "alertmanagers": Field(
        kind="words",
        pattern=r"[^\s/:@]+:[0-9]{1,5}",
        words="HOST:PORT",
        meaning="Alertmanagers that receive the alerts, as HOST:PORT.",
    ),
    "remote_write": Field(
        kind="words",
        pattern=r"https?://[^\s\"'{}]+",
        words="an http or https URL",
        meaning="Remote write endpoints that also receive every sample, such as "
        "`http://HOST:8086/api/v1/prom/write?db=NAME` for InfluxDB 1.x. The URL may include a user and password.",
    ),
}

LOGS: Final[Mapping[str, Field]] = {
    "to": Field(
        kind="string",
        required=True,
        pattern=r"(?=[a-z])[a-z+]+://[A-Za-z0-9._:,\[\]/?=&~+-]+",
        words="an address like kafka://HOST:9092/TOPIC, without a password",
        meaning="The receiver: `kafka://HOST:9092,HOST:9092/TOPIC`, `gelf://HOST:12201`, `loki://HOST:3100`, "
        "`opensearch://HOST:9200/INDEX` or `http://HOST/PATH`. `+tls`, `+https`, `+udp` select the transport, as in "
        "`loki+https://`.",
    ),
    "credentials": Field(
        kind="string",
        default="",
        meaning="File with `user:password` or a token. Paths are relative to the inventory file.",
    ),
    "ca": Field(kind="string", default="", meaning="File with the CA certificate that verifies the receiver."),
}

HOOKS: Final[Mapping[str, Field]] = {
    f"{moment}_{event}": Field(kind="words", meaning=f"Playbooks to run {moment} {what}.")
    for event, what in (
        ("provision", "provisioning hosts"),
        ("drain", "draining a node"),
        ("upgrade", "upgrading a host"),
    )
    for moment in ("before", "after")
}

DOWNLOAD: Final[Mapping[str, Field]] = {
    "url": Field(
        kind="string",
        required=True,
        pattern=r"(https?|file)://\S+",
        words="an http, https or file URL",
        meaning="Where the operator's machine downloads the file.",
    ),
    "sha256": Field(
        kind="string",
        required=True,
        pattern=r"[0-9a-fA-F]{64}",
        words="64 hexadecimal digits",
        meaning="The checksum of the file.",
    ),
}


def _component(description: str, pattern: str, oldest: str) -> Field:
    section = {
        "version": Field(
            kind="string",
            required=True,
            pattern=pattern,
            words=f"a version of the form {oldest}, and not older than that",
            meaning="The version of the build.",
        ),
        "amd64": Field(kind="section", section=DOWNLOAD, meaning="The build for x86-64 hosts."),
        "arm64": Field(kind="section", section=DOWNLOAD, meaning="The build for arm64 hosts."),
    }
    return Field(kind="section", section=section, meaning=description)


COMPONENTS: Final[Mapping[str, Field]] = {
    "containerd": _component("Upstream's containerd-VERSION-linux-ARCH.tar.gz.", r"v?2\.[0-9]+\.[0-9]+", "2.0.0"),
    "runc": _component("Upstream's runc.ARCH.", r"v?1\.([2-9]|[1-9][0-9])\.[0-9]+", "1.2.0"),
}

CLUSTER: Final[Mapping[str, Field]] = {
    "name": Field(
        kind="string",
        default="dev",
        pattern=CLUSTER_NAME_PATTERN,
        words=CLUSTER_NAME_HINT,
        meaning="The cluster's name.",
    ),
    "kubernetes_version": Field(
        kind="string", default="1.36", choices=("1.36",), meaning="The Kubernetes API version to serve."
    ),
    "hosts": Field(kind="sections", required=True, section=HOST, meaning="The machines, unless the file has `pools`."),
    "pools": POOLS,
    "ssh": Field(kind="section", section=SSH, meaning="Default SSH settings for all hosts."),
    "etcd": Field(kind="section", section=ETCD, meaning="etcd settings."),
    "network": Field(kind="section", section=NETWORK, meaning="Pod and Service networking."),
    "control_plane": Field(kind="section", section=CONTROL_PLANE, meaning="How the API is reached and configured."),
    "bgp": Field(
        kind="section",
        section=BGP,
        meaning="Announce Service addresses to routers with BGP instead of on the host network.",
    ),
    "components": Field(
        kind="section",
        section=COMPONENTS,
        meaning="Upstream builds to use instead of Debian's. A change takes effect with the next `provision upgrade`.",
    ),
    "hooks": Field(kind="section", section=HOOKS, meaning="Your own Ansible playbooks, run at these points."),
    "logs": Field(
        kind="section", section=LOGS, meaning="Where to send container and service logs. By default they are not sent."
    ),
    "addons": Field(
        kind="words",
        meaning="Manifest files or directories that the cluster keeps applied. Paths are relative to the "
        "inventory file.",
    ),
    "monitoring": Field(
        kind="section",
        section=MONITORING,
        switch=True,
        meaning="Monitor the cluster with Prometheus; `true` enables it with the defaults.",
    ),
    "hardening": HARDENING,
    **settings.IMAGES,
    **settings.NODE,
    "groups": settings.GROUPS,
}
