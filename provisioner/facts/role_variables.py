"""The settings of the Ansible roles that depend on a host's facts. Pure."""

from provisioner.facts.host_facts import HostFacts


def cgroup_driver(facts: HostFacts) -> str:
    """
    Return the cgroup driver for the kubelet and containerd.

    A node keeps the driver that it was installed with, because its running Pods would not survive a change. See
    decisions/0016-hosts-keep-their-settings.md.
    """
    return facts.cgroup_driver or ("systemd" if facts.cgroup_version == 2 else "cgroupfs")


def role_variables(facts: HostFacts) -> dict[str, str | bool]:
    """Return additional entries of the variable `hanse_host`. Installing the roles does not change them."""
    return {
        "cgroup_driver": cgroup_driver(facts),
        "resolv_conf": facts.resolv_conf,
        "network_manager": facts.network_manager,
    }
