"""
Convert a policy to the Ansible variable `hanse_settings.hardening`. Pure.

The action plugin `hanse_files` applies it to the files of all roles:

- users, directories: to create before the roles' own.
- units: unit -> directives that are added to its [Service] section or replace the template's. unit_mode: their mode.
- files: list of {match, mode, owner}. The first entry whose pattern matches a file's path overrides its mode and owner.

The templates read `reserve_ingress_hosts` and `signing_key_copy` (a name below /etc/kubernetes/pki, or "").
"""

from typing import Any

from inventory.hardening import confinement
from inventory.hardening.confinement import (
    CONTROLLER_MANAGER_USER,
    DNS_USER,
    INGRESS_CONTROLLER_GROUP,
    INGRESS_USER,
    SCHEDULER_USER,
)
from inventory.hardening.policy import SIGNING_KEY_COPY, Policy
from inventory.hardening_model import Profile
from inventory.model import HostSpec, Role

_ETC, _PKI = "/etc/kubernetes", "/etc/kubernetes/pki"
_USERS = {
    Role.CONTROL_PLANE: (CONTROLLER_MANAGER_USER, SCHEDULER_USER),
    Role.INGRESS: (INGRESS_USER, INGRESS_CONTROLLER_GROUP),
    Role.FEDERATION: (CONTROLLER_MANAGER_USER,),
}
_KEY_OWNERS = {
    "ca.key": CONTROLLER_MANAGER_USER,
    "controller-manager*": CONTROLLER_MANAGER_USER,
    "federation-controller-manager*": CONTROLLER_MANAGER_USER,
    "zone-update.key": CONTROLLER_MANAGER_USER,
    "zone-credentials": CONTROLLER_MANAGER_USER,
    "scheduler*": SCHEDULER_USER,
    "cluster-dns.*": DNS_USER,
    "cluster-ingress.*": INGRESS_USER,
}
_KUBECONFIG_OWNERS = {
    "controller-manager": CONTROLLER_MANAGER_USER,
    "scheduler": SCHEDULER_USER,
    "kubelet": "root",
    "kube-proxy": "root",
    "cluster-dns": DNS_USER,
    "cluster-ingress": INGRESS_USER,
    "federation-controller-manager": CONTROLLER_MANAGER_USER,
    "federation-dns": DNS_USER,
    "api-address": "root",
}
_FEW_FILES = ("kubelet", "kube-proxy", "cluster-dns", "cluster-ingress", "kube-controller-manager", "kube-scheduler")
"""The services whose templates keep systemd's default of 1024 open files."""


def hardening_variable(host: HostSpec, policy: Policy) -> dict[str, Any]:
    variable: dict[str, Any] = {
        "users": [],
        "directories": [],
        "units": {f"{name}.service": dict(confinement.OPEN_FILES) for name in _FEW_FILES},
        "unit_mode": "0644",
        "files": [],
        "reserve_ingress_hosts": policy.reserve_ingress_hosts,
        "signing_key_copy": "",
    }
    if policy.profile is Profile.NONE:
        return variable
    units = {name: dict(directives) for name, directives in confinement.UNITS.items()}
    # Every host has a DNS service's key, even if it is not a node.
    users = [DNS_USER, *(user for role, names in _USERS.items() if host.has(role) for user in names)]
    kubeconfigs = dict(_KUBECONFIG_OWNERS)
    if policy.profile is Profile.CIS:
        for name in ("controller-manager", "scheduler"):
            kubeconfigs[name] = "root"
            units[f"kube-{name}.service"]["LoadCredential"] = f"kubeconfig:{_ETC}/{name}.conf"
    return variable | {
        "users": [{"name": user} for user in users],
        # The ingress user must be able to reach its directory, whichever umask created the parent.
        "directories": [{"path": "/var/lib/hanse"}] if host.has(Role.INGRESS) else [],
        "units": units,
        "unit_mode": "0600",
        "files": [
            *({"match": f"{_PKI}/{pattern}", "owner": owner} for pattern, owner in _KEY_OWNERS.items()),
            *({"match": f"{_ETC}/{name}.conf", "mode": "0600", "owner": owner} for name, owner in kubeconfigs.items()),
            {"match": f"{_ETC}/addons/*", "owner": CONTROLLER_MANAGER_USER},
            {"match": "/var/lib/kubelet/config.yaml", "mode": "0600"},
        ],
        "signing_key_copy": SIGNING_KEY_COPY if host.has(Role.CONTROL_PLANE) else "",
    }
