"""
The table of all inventory fields, which the loader, the JSON Schema and the reference use.

A section that has a dataclass is defined there. This module defines the other fields.
"""

import dataclasses
from collections.abc import Mapping
from typing import Final

from inventory.field import Change, Field as Field, fields_of
from inventory.machine_fields import MACHINES
from inventory.model import ClusterSpec, ComponentDownload, PublicPorts, SshSettings
from inventory.patterns import LABEL_PATTERN
from inventory.pool_fields import POOLS
from inventory.settings import fields as settings

HOST_NAME_PATTERN: Final = rf"(?=.{{1,63}}$){LABEL_PATTERN}(\.{LABEL_PATTERN})*"
"""DNS subdomain, like a Node name. The `kubernetes.io/hostname` label limits it to 63 characters."""
HOST_NAME_HINT: Final = "dot-separated labels of lower-case letters, digits and hyphens, at most 63 characters in total"

CLUSTER_NAME_PATTERN: Final = r"[a-z]([-a-z0-9]{0,18}[a-z0-9])?"
"""Kept short, because it is part of machine, interface and kubeconfig context names."""
CLUSTER_NAME_HINT: Final = "up to 20 lower-case letters, digits and hyphens, starting with a letter"


ROLES: Final = ("etcd", "control_plane", "node", "master")


SSH: Final = fields_of(SshSettings)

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
    "public_address": Field(
        kind="address",
        description="Federations only: the IP address from which ports are forwarded to a host behind NAT.",
    ),
    "public_ports": Field(
        kind="section",
        section=fields_of(PublicPorts),
        description="The forwarded ports of `public_address`, if they differ from the host's.",
    ),
    "shares_machine": Field(
        kind="boolean",
        default=False,
        description="Federations only: run in a container, on ports 7443, 7379 and 7380, so that the machine can also "
        "be a host of a cluster. The machine needs systemd-nspawn.",
    ),
    "roles": Field(
        kind="words",
        choices=ROLES,
        description="Roles of the host; `master` is an alias of control_plane. The default depends on the "
        "number of hosts. In a federation, `[etcd]` makes a host that runs only etcd.",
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


HOOKS: Final[Mapping[str, Field]] = {
    f"{moment}_{event}": Field(kind="words", description=f"Playbooks to run {moment} {activity}.")
    for event, activity in (
        ("provision", "provisioning hosts"),
        ("drain", "draining a node"),
        ("upgrade", "upgrading a host"),
    )
    for moment in ("before", "after")
}

DOWNLOAD: Final = fields_of(ComponentDownload)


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
    "prometheus": _component(
        "Upstream's prometheus-VERSION.linux-ARCH.tar.gz.", r"v?3\.([5-9]|[1-9][0-9])\.[0-9]+", "3.5.0"
    ),
}

_OF_SPEC: Final = fields_of(ClusterSpec)
_PLANE: Final = _OF_SPEC["control_plane"]

CLUSTER: Final[Mapping[str, Field]] = {
    "name": Field(
        kind="string",
        default="dev",
        pattern=CLUSTER_NAME_PATTERN,
        pattern_help=CLUSTER_NAME_HINT,
        description="The cluster's name.",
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
    **_OF_SPEC,
    "control_plane": dataclasses.replace(_PLANE, section={**(_PLANE.section or {}), **settings.CONTROL_PLANE}),
    "components": Field(
        kind="section",
        section=COMPONENTS,
        change=Change.NEXT_UPGRADE,
        description="Upstream builds to use instead of the defaults.",
    ),
    "hooks": Field(kind="section", section=HOOKS, description="Your own Ansible playbooks, run at these points."),
    **settings.TOP_LEVEL,
    **settings.NODE,
    "groups": settings.GROUPS,
}
