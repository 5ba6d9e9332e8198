"""Decide which hardening applies to a cluster, and express it as flags and kubelet settings. Pure."""

from dataclasses import dataclass, replace
from typing import Final

from inventory.hardening_model import Profile
from inventory.model import ClusterSpec, HostSpec
from inventory.settings_model import Audit

POD_PIDS_LIMIT: Final = 4096
SIGNING_KEY_COPY: Final = "controller-manager-sa.key"
"""The controller manager's copy of sa.key. A file with mode 0600 can be read by only one service's user."""
_CIS_AUDIT_BACKUPS: Final = 10


@dataclass(frozen=True, slots=True)
class Policy:
    """The hardening in effect. The default is none."""

    profile: Profile = Profile.NONE
    deny_external_ips: bool = False
    reserve_ingress_hosts: bool = False


def policy_of(spec: ClusterSpec) -> Policy:
    """Return the hardening of a cluster, with its defaults resolved."""
    hardening = spec.hardening
    profile = hardening.profile or Profile.STANDARD
    default = profile is not Profile.NONE
    return Policy(
        profile,
        deny_external_ips=default if hardening.deny_external_ips is None else hardening.deny_external_ips,
        reserve_ingress_hosts=default if hardening.reserve_ingress_hosts is None else hardening.reserve_ingress_hosts,
    )


def hardened_cluster(spec: ClusterSpec, policy: Policy) -> ClusterSpec:
    """Add the policy's control plane settings. The operator's own flags take precedence."""
    settings = spec.settings
    plugins = ["DenyServiceExternalIPs"] if policy.deny_external_ips else []
    flags: dict[str, dict[str, str]] = {"apiserver": {}, "controller_manager": {}, "scheduler": {}}
    if policy.profile is not Profile.NONE:
        flags["controller_manager"]["service-account-private-key-file"] = f"/etc/kubernetes/pki/{SIGNING_KEY_COPY}"
    if policy.profile is Profile.CIS:
        audit = settings.audit or Audit()
        settings = replace(settings, audit=replace(audit, max_backups=max(audit.max_backups, _CIS_AUDIT_BACKUPS)))
        if "admission-control-config-file" not in settings.extra_args.get("apiserver", {}):
            settings = replace(settings, limits_event_rate=True)
            plugins.append("EventRateLimit")
        flags["apiserver"]["service-account-extend-token-expiration"] = "false"
        flags["controller_manager"] |= {"terminated-pod-gc-threshold": "12500"}
        flags["controller_manager"] |= _kubeconfig_flags("kube-controller-manager")
        flags["scheduler"] |= _kubeconfig_flags("kube-scheduler")
    own = settings.extra_args
    settings = replace(
        settings,
        admission=replace(settings.admission, enable=tuple(dict.fromkeys((*settings.admission.enable, *plugins)))),
        extra_args={**own, **{service: {**added, **own.get(service, {})} for service, added in flags.items()}},
    )
    return replace(spec, settings=settings)


def hardened_host(host: HostSpec, policy: Policy) -> HostSpec:
    """Add the policy's kubelet settings. The operator's own take precedence."""
    kubelet = {} if policy.profile is Profile.NONE else {"podPidsLimit": POD_PIDS_LIMIT}
    return replace(host, settings=replace(host.settings, kubelet={**kubelet, **host.settings.kubelet}))


def _kubeconfig_flags(unit: str) -> dict[str, str]:
    """Use the copy that systemd makes for the service, because only root can read the original."""
    path = f"/run/credentials/{unit}.service/kubeconfig"
    return dict.fromkeys(("kubeconfig", "authentication-kubeconfig", "authorization-kubeconfig"), path)
