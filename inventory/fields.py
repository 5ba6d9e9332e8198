"""
The type, default and description of every inventory field.

The loader, the JSON Schema and the docs all use this table.
"""

import dataclasses
from collections.abc import Mapping
from typing import Final

from inventory.field import Field as Field
from inventory.hardening.fields import HARDENING
from inventory.machine_fields import MACHINES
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
        pattern_help="a user name without spaces, quotes or brackets",
        description="SSH user name.",
    ),
    "port": Field(kind="integer", default=22, minimum=1, maximum=65535, description="TCP port of sshd."),
    "key": Field(
        kind="string", default="", description="Private key file. Defaults to the SSH agent and the default keys."
    ),
    "bastion": Field(kind="string", default="", description="Bastion (jump host), as user@host:port."),
    "become": Field(kind="boolean", default=False, description="Whether to become root with sudo."),
    "address": Field(
        kind="address",
        default="",
        description="Address, host name or SSH alias to connect to, if it differs from the host's `address`.",
    ),
}

HOST: Final[Mapping[str, Field]] = {
    "name": Field(
        kind="string",
        required=True,
        pattern=HOST_NAME_PATTERN,
        pattern_help=HOST_NAME_HINT,
        description="Name of the host and its Node.",
    ),
    "address": Field(
        kind="addresses",
        required=True,
        description="IP address or host name at which the other hosts reach this host. Optional if `name` resolves.",
    ),
    "roles": Field(
        kind="words",
        choices=ROLES,
        description="Roles of the host; `master` is an alias of control_plane. The default depends on the "
        "number of hosts.",
    ),
    "ssh": Field(kind="section", section=SSH, description="Overrides of the cluster's `ssh` settings."),
    **settings.LABELS_AND_TAINTS,
    "interface": Field(
        kind="string",
        default="",
        pattern=r"[-A-Za-z0-9_.:@]{0,127}",
        pattern_help="an interface name such as eth0",
        description="Network interface that has the address. Detected by default.",
    ),
    "groups": Field(
        kind="words", description="Names of the `groups` whose settings apply; later ones take precedence."
    ),
    **settings.NODE,
}

ETCD: Final[Mapping[str, Field]] = {
    "heartbeat_interval": Field(
        kind="integer",
        default=200,
        minimum=10,
        maximum=10_000,
        description="Milliseconds between the leader's heartbeats.",
    ),
    "election_timeout": Field(
        kind="integer",
        default=2000,
        minimum=50,
        maximum=50_000,
        description="Milliseconds without a heartbeat before a leader election.",
    ),
    "quota_bytes": Field(
        kind="integer",
        default=4 * 1024**3,
        minimum=64 * 1024**2,
        maximum=16 * 1024**3,
        description="Maximum database size.",
    ),
    "snapshot_interval": Field(
        kind="integer",
        default=15,
        minimum=0,
        maximum=LONGEST,
        description="Minutes between automatic snapshots, which the etcd hosts take in turn; 0 disables them.",
    ),
    "snapshots_kept": Field(
        kind="integer",
        default=24,
        minimum=1,
        maximum=1000,
        description="Number of automatic snapshots that each host keeps.",
    ),
}

NETWORK: Final[Mapping[str, Field]] = {
    "service_cidr": Field(
        kind="networks",
        default="10.96.0.0/16",
        description="Service CIDR; for dual-stack, e.g. `10.96.0.0/16,fd00:10:96::/112`.",
    ),
    "pod_cidr": Field(
        kind="networks",
        default="10.244.0.0/16",
        description="Pod CIDR; for dual-stack, e.g. `10.244.0.0/16,fd00:10:244::/56`.",
    ),
    "node_mask_size": Field(
        kind="integer",
        default=24,
        minimum=8,
        maximum=126,
        description="Prefix length of each node's IPv4 subnet of pod_cidr.",
    ),
    "node_mask_size_ipv6": Field(
        kind="integer",
        default=64,
        minimum=8,
        maximum=126,
        description="Prefix length of each node's IPv6 subnet of pod_cidr.",
    ),
    "domain": Field(
        kind="string", default="cluster.local", pattern=DNS_NAME_PATTERN, description="The cluster's DNS domain."
    ),
    "pod_network": Field(
        kind="string",
        default="vxlan",
        choices=("vxlan", "host-routes", "none"),
        description="How Pod traffic is routed between nodes. With `none`, you install a CNI plugin yourself.",
    ),
    "kube_proxy": Field(
        kind="boolean", default=True, description="Whether nodes run kube-proxy. `false` requires `pod_network: none`."
    ),
    "load_balancer_addresses": Field(
        kind="words",
        description="Unused addresses in the host network for LoadBalancer Services: `192.0.2.7`, `192.0.2.8/29` or "
        "`192.0.2.20-192.0.2.30`.",
    ),
    "ingress": Field(
        kind="boolean",
        description="Whether HAProxy on every node serves Ingresses on ports 80 and 443. Defaults to true in clusters "
        "created with load_balancer_addresses.",
    ),
}

CONTROL_PLANE: Final[Mapping[str, Field]] = {
    "virtual_address": Field(
        kind="address",
        default="",
        description="Virtual IP for the API: an unused IPv4 address in the host network, held by a healthy master.",
    ),
    "load_balancer": Field(
        kind="string",
        default="",
        pattern=rf"{DNS_NAME_PATTERN}|[0-9a-f:]+",
        pattern_help="a DNS name or an address",
        description="DNS name or address of your own load balancer in front of all masters, on TCP port 6443.",
    ),
    "extra_names": Field(
        kind="words",
        pattern=r"[ -~]*",
        pattern_help="ASCII (Punycode) DNS names, such as xn--mnchen-3ya.example",
        description="Additional DNS names or addresses (SANs) for the API server certificate.",
    ),
    **settings.CONTROL_PLANE,
}

ROUTER: Final[Mapping[str, Field]] = {
    "address": Field(kind="address", required=True, description="The router's address in the host network."),
    "asn": Field(
        kind="integer",
        required=True,
        minimum=1,
        maximum=2**32 - 2,
        description="The router's autonomous system number.",
    ),
}

BGP: Final[Mapping[str, Field]] = {
    "asn": Field(
        kind="integer", required=True, minimum=1, maximum=2**32 - 2, description="The nodes' autonomous system number."
    ),
    "routers": Field(kind="sections", required=True, section=ROUTER, description="The BGP peers."),
    "bfd": Field(
        kind="boolean",
        default=False,
        description="Use BFD, which detects a failed node in under a second instead of nine seconds.",
    ),
}

MONITORING: Final[Mapping[str, Field]] = {
    "retention_days": Field(
        kind="integer", default=15, minimum=1, maximum=3650, description="Number of days to keep samples."
    ),
    "retention_gigabytes": Field(
        kind="integer",
        default=5,
        minimum=1,
        maximum=10_000,
        description="Storage size at which the oldest samples are deleted.",
    ),
    "memory_megabytes": Field(
        kind="integer", default=1024, minimum=256, maximum=1_000_000, description="Memory limit of Prometheus."
    ),
    "alertmanagers": Field(
        kind="words",
        pattern=r"[^\s/:@]+:[0-9]{1,5}",
        pattern_help="HOST:PORT",
        description="Alertmanagers that receive the alerts, as HOST:PORT.",
    ),
    "remote_write": Field(
        kind="words",
        pattern=r"https?://[^\s\"'{}]+",
        pattern_help="an http or https URL",
        hidden="url",
        description="Remote write endpoints that also receive every sample, such as "
        "`http://HOST:8086/api/v1/prom/write?db=NAME` for InfluxDB 1.x. The URL may include a user and password.",
    ),
}

LOGS: Final[Mapping[str, Field]] = {
    "to": Field(
        kind="string",
        required=True,
        pattern=r"(?=[a-z])[a-z+]+://[A-Za-z0-9._:,\[\]/?=&~+-]+",
        pattern_help="an address like kafka://HOST:9092/TOPIC, without a password",
        hidden="url",
        description="The receiver: `kafka://HOST:9092,HOST:9092/TOPIC`, `gelf://HOST:12201`, `loki://HOST:3100`, "
        "`opensearch://HOST:9200/INDEX` or `http://HOST/PATH`. `+tls`, `+https`, `+udp` select the transport, as in "
        "`loki+https://`.",
    ),
    "credentials": Field(
        kind="string",
        default="",
        description="File with `user:password` or a token. Paths are relative to the inventory file.",
    ),
    "ca": Field(kind="string", default="", description="File with the CA certificate that verifies the receiver."),
}

HOOKS: Final[Mapping[str, Field]] = {
    f"{moment}_{event}": Field(kind="words", description=f"Playbooks to run {moment} {activity}.")
    for event, activity in (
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
        pattern_help="an http, https or file URL",
        hidden="url",
        description="Where the operator's machine downloads the file.",
    ),
    "sha256": Field(
        kind="string",
        required=True,
        pattern=r"[0-9a-fA-F]{64}",
        pattern_help="64 hexadecimal digits",
        description="The checksum of the file.",
    ),
}


def _component(description: str, pattern: str, oldest: str) -> Field:
    section = {
        "version": Field(
            kind="string",
            required=True,
            pattern=pattern,
            pattern_help=f"a version of the form {oldest}, and not older than that",
            description="The version of the build.",
        ),
        "amd64": Field(kind="section", section=DOWNLOAD, description="The build for x86-64 hosts."),
        "arm64": Field(kind="section", section=DOWNLOAD, description="The build for arm64 hosts."),
    }
    return Field(kind="section", section=section, description=description)


COMPONENTS: Final[Mapping[str, Field]] = {
    "containerd": _component("Upstream's containerd-VERSION-linux-ARCH.tar.gz.", r"v?2\.[0-9]+\.[0-9]+", "2.0.0"),
    "runc": _component("Upstream's runc.ARCH.", r"v?1\.([2-9]|[1-9][0-9])\.[0-9]+", "1.2.0"),
}

CLUSTER: Final[Mapping[str, Field]] = {
    "name": Field(
        kind="string",
        default="dev",
        pattern=CLUSTER_NAME_PATTERN,
        pattern_help=CLUSTER_NAME_HINT,
        description="The cluster's name.",
    ),
    "kubernetes_version": Field(
        kind="string", default="1.36", choices=("1.36",), description="The Kubernetes API version to serve."
    ),
    "base_directory": Field(
        kind="string",
        description="The directory that relative paths start from. Defaults to the directory of the inventory file.",
    ),
    "hosts": Field(
        kind="sections", required=True, section=HOST, description="Existing machines. Omitted with `machines`."
    ),
    "machines": MACHINES,
    "pools": dataclasses.replace(POOLS, description="Short for `machines.pools`."),
    "ssh": Field(kind="section", section=SSH, description="Default SSH settings for all hosts."),
    "etcd": Field(kind="section", section=ETCD, description="etcd settings."),
    "network": Field(kind="section", section=NETWORK, description="Pod and Service networking."),
    "control_plane": Field(kind="section", section=CONTROL_PLANE, description="How the API is reached and configured."),
    "bgp": Field(
        kind="section",
        section=BGP,
        description="Announce Service addresses to routers with BGP instead of on the host network.",
    ),
    "components": Field(
        kind="section",
        section=COMPONENTS,
        description="Upstream builds to use instead of Debian's. A change takes effect with the next `provision "
        "upgrade`.",
    ),
    "hooks": Field(kind="section", section=HOOKS, description="Your own Ansible playbooks, run at these points."),
    "logs": Field(
        kind="section",
        section=LOGS,
        description="Where to send container and service logs. By default they are not sent.",
    ),
    "addons": Field(
        kind="words",
        description="Manifest files or directories that the cluster keeps applied. Paths are relative to the "
        "inventory file.",
    ),
    "addon_subdirectories": Field(
        kind="boolean",
        description="Whether an addon directory includes its subdirectories. New clusters default to `true`.",
    ),
    "monitoring": Field(
        kind="section",
        section=MONITORING,
        switch=True,
        description="Monitor the cluster with Prometheus; `true` enables it with the defaults.",
    ),
    "hardening": HARDENING,
    **settings.IMAGES,
    **settings.NODE,
    "groups": settings.GROUPS,
}
