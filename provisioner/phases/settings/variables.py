"""The Ansible variable `hanse_settings` of a host, and a hash that tells whether it has changed."""

import functools
import hashlib
import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from inventory.hardening.export import hardening_variable
from inventory.hardening.policy import hardened_cluster, hardened_host, policy_of
from inventory.model import HostSpec, Role
from inventory.settings.export import settings_variable
from provisioner.bundle.versions import UNKNOWN_VERSIONS
from provisioner.facts.host_facts import HostFacts
from provisioner.operation_record import VersionChange, read_operation
from provisioner.run import Run


def cgroup_driver(facts: HostFacts) -> str:
    """
    Return the cgroup driver for the kubelet and containerd.

    A node keeps the driver that it was installed with, because its running Pods would not survive a change. See
    decisions/0016-hosts-keep-their-settings.md.
    """
    return facts.cgroup_driver or ("systemd" if facts.cgroup_version == 2 else "cgroupfs")


def settings_of_hosts(
    run: Run, hosts: Sequence[HostSpec], release: str, name: Callable[[Path], str]
) -> dict[str, dict[str, Any]]:
    """Return `hanse_settings` by host name. `name` maps a stored file to the value that stands for it."""
    folder = run.staged_files or run.home.files
    policy = policy_of(run.spec)
    spec = hardened_cluster(run.spec, policy)
    versions = desired_versions(run)

    def of(host: HostSpec) -> dict[str, Any]:
        facts = run.facts_of(host)
        variable = settings_variable(
            spec,
            hardened_host(host, policy),
            lambda stored: name(folder / stored),
            containerd_version=facts.releases.get(release, UNKNOWN_VERSIONS).containerd,
            cgroup_driver=cgroup_driver(facts),
        )
        for service, version in _versions_by_service(host, *versions).items():
            # A restore can install a release that is older than the cluster's version.
            served = facts.releases.get(release, UNKNOWN_VERSIONS).at_most(version)
            variable["flags"][service].append(f"--emulated-version={served}")
        return {**variable, "hardening": hardening_variable(host, policy)}

    return {host.name: of(host) for host in hosts}


def desired_versions(run: Run) -> tuple[str, str]:
    """Return the Kubernetes version of the API servers, and that of their clients."""
    if change := read_operation(run.home, VersionChange):
        return change.server_version, change.client_version
    return run.spec.kubernetes_version, run.spec.kubernetes_version


def _versions_by_service(host: HostSpec, servers: str, clients: str) -> dict[str, str]:
    services = (
        ("apiserver", host.serves_api, servers),
        ("controller_manager", host.serves_api, clients),
        ("scheduler", host.has(Role.CONTROL_PLANE), clients),
        ("kubelet", host.has(Role.NODE), clients),
    )
    return {service: version for service, is_on_host, version in services if is_on_host}


def settings_digests(run: Run, hosts: Sequence[HostSpec], release: str) -> dict[str, str]:
    """Return, by host name, a hash of the host's settings and of the content of the files that they name."""
    return {
        name: hashlib.sha256(json.dumps(variable, sort_keys=True).encode()).hexdigest()
        for name, variable in settings_of_hosts(run, hosts, release, functools.cache(_content_digest)).items()
    }


def _content_digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest() if path.exists() else "not stored yet"
