"""Describe the variables of an Ansible inventory that Hanse does not apply, the most important first. Pure."""

from collections.abc import Collection
from fnmatch import fnmatchcase

EQUIVALENTS = {
    "control_plane.oidc": ("kube_oidc_*", "kube_apiserver_authentication_config_jwt"),
    "control_plane.virtual_address": ("kube_vip_address", "kube_vip_controlplane_enabled"),
    "control_plane.load_balancer": ("loadbalancer_apiserver", "apiserver_loadbalancer_domain_name"),
    "control_plane.audit": ("kubernetes_audit", "audit_log_max*", "audit_policy_custom_rules"),
    "control_plane.admission": ("kube_apiserver_enable_admission_plugins", "kube_apiserver_disable_admission_plugins"),
    "control_plane.pod_security": ("kube_pod_security_*",),
    "control_plane.feature_gates": ("kube_feature_gates", "kube_apiserver_feature_gates"),
    "control_plane.extra_args": ("kube_kubeadm_*_extra_args", "kube_apiserver_node_port_range", "etcd_extra_vars"),
    "registries": ("containerd_registries_mirrors", "containerd_registry_auth"),
    "proxy": ("http_proxy", "https_proxy", "no_proxy", "additional_no_proxy"),
    "kubelet.maxPods": ("kubelet_max_pods",),
    "kubelet.podPidsLimit": ("kubelet_pod_pids_limit",),
    "kubelet.seccompDefault": ("kubelet_seccomp_default",),
    "kubelet.kubeReserved": ("kube_reserved", "kube_*_reserved"),
    "kubelet.systemReserved": ("system_reserved", "system_*_reserved"),
    "kubelet.evictionHard": ("eviction_hard",),
    "kubelet.shutdownGracePeriod": ("kubelet_shutdown_grace_period",),
    "kubelet.shutdownGracePeriodCriticalPods": ("kubelet_shutdown_grace_period_critical_pods",),
    "kubelet.cpuManagerPolicy": ("kubelet_cpu_manager_policy",),
    "kubelet.topologyManagerPolicy": ("kubelet_topology_manager_policy",),
    "kubelet.containerLogMaxFiles": ("kubelet_logfiles_max_nr",),
    "kubelet": ("kubelet_config_extra_args",),
    "extra_args.kubelet": ("kubelet_custom_flags",),
    "runtimes": ("containerd_additional_runtimes",),
    "sysctls": ("additional_sysctl",),
    "data_directories": ("containerd_storage_dir", "etcd_data_dir"),
    "etcd.quota_bytes": ("etcd_quota_backend_bytes",),
    "etcd.heartbeat_interval": ("etcd_heartbeat_interval",),
    "etcd.election_timeout": ("etcd_election_timeout",),
    "network.pod_cidr": ("ipv6_stack", "enable_dual_stack_networks"),
    "network.kube_proxy": ("kube_proxy_remove",),
    "network.load_balancer_addresses": ("metallb_enabled", "metallb_config", "kube_vip_services_enabled"),
    "network.ingress": ("ingress_nginx_enabled",),
}
"""A field of Hanse's inventory -> patterns of kubespray's variables with the same purpose."""

_PASSWORDS = {
    "--ask-pass": ("ansible_password", "ansible_ssh_pass", "ansible_ssh_password"),
    "--ask-become-pass": ("ansible_become_password", "ansible_become_pass", "ansible_sudo_pass"),
}
_SHOWN_FIRST = ("ansible_", "kube_network_plugin", "container_manager", "kube_version", "kube_")


def ignored_variable_warnings(ignored: Collection[str], enabled: Collection[str]) -> list[str]:
    """Name every ignored variable. `enabled` has those whose value is neither false nor empty."""
    messages, remaining = [], set(ignored)
    for option, passwords in _PASSWORDS.items():
        messages += [
            f"{name} is not read, because the inventory is stored; use {option}"
            for name in passwords
            if name in ignored
        ]
        remaining -= set(passwords)
    for field, patterns in EQUIVALENTS.items():
        matching = (name for name in remaining if any(fnmatchcase(name, pattern) for pattern in patterns))
        if names := sorted(name for name in matching if name in enabled):
            verb = "has" if len(names) == 1 else "have"
            messages.append(f"{', '.join(names)} {verb} no effect; set {field} in the variable hanse instead")
            remaining -= set(names)
    if remaining:
        names = sorted(remaining, key=lambda name: ([not name.startswith(prefix) for prefix in _SHOWN_FIRST], name))
        messages.append(f"these variables have no effect: {', '.join(names)}")
    return messages
