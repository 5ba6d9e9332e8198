"""The settings of the Ansible roles that depend on a host's facts. Pure."""

from provisioner.bundle.features import ReleaseFeature
from provisioner.facts.host_facts import HostFacts


def cgroup_driver(facts: HostFacts, release: str) -> str:
    """
    Return the cgroup driver for the kubelet and containerd.

    A node keeps the driver that it was installed with, because its running Pods would not survive a change. See
    decisions/0016-hosts-keep-their-settings.md.
    """
    if facts.cgroup_driver:
        return facts.cgroup_driver
    is_supported = ReleaseFeature.SYSTEMD_CGROUPS not in facts.missing_features(release)
    return "systemd" if facts.cgroup_version == 2 and is_supported else "cgroupfs"


def role_variables(facts: HostFacts, release: str) -> dict[str, str | bool]:
    """Return additional entries of the variable `hanse_host`. Installing the roles does not change them."""
    is_tuned = ReleaseFeature.HOST_TUNING not in facts.missing_features(release)
    return {
        **({} if ReleaseFeature.LOCAL_IMPORT in facts.missing_features(release) else {"local_import": True}),
        **({} if ReleaseFeature.ETCD_UPKEEP in facts.missing_features(release) else {"etcd_upkeep": True}),
        **({} if ReleaseFeature.AUTOMATIC_HTTPS in facts.missing_features(release) else {"automatic_https": True}),
        **({} if ReleaseFeature.ETCD_GUARD in facts.missing_features(release) else {"etcd_guard": True}),
        **({} if ReleaseFeature.STORED_SOCKETS in facts.missing_features(release) else {"stored_sockets": True}),
        **({"apparmor": True} if facts.apparmor else {}),
        **({"tuned": True} if is_tuned else {}),
        **({"own_kernel": True} if is_tuned and facts.own_kernel else {}),
        "cgroup_driver": cgroup_driver(facts, release),
        "resolv_conf": facts.resolv_conf,
        "network_manager": facts.network_manager,
        "large_requests": ReleaseFeature.LARGE_REQUESTS not in facts.missing_features(release),
        "pod_metrics": ReleaseFeature.POD_METRICS not in facts.missing_features(release),
    }
