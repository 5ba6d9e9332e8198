"""The Ansible variable `hanse_settings` of a host, and a hash that tells whether it has changed."""

import functools
import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from inventory.hardening.export import hardening_variable
from inventory.hardening.policy import hardened_cluster, hardened_host, policy_of
from inventory.hardening_model import Profile
from inventory.kept_model import ON_MASTERS
from inventory.model import HostSpec, Role
from inventory.service_options.kubelet import VERIFICATION_POLICY
from inventory.settings.export import settings_variable
from provisioner.bundle.features import ReleaseFeature
from provisioner.bundle.versions import UNKNOWN_VERSIONS
from provisioner.errors import InventoryError
from provisioner.facts.host_facts import HostFacts
from provisioner.operation_record import VersionChange, read_operation
from provisioner.run import Run


def missing_features(run: Run, release: str) -> set[ReleaseFeature]:
    """Return the features that the release lacks, according to the hosts that have it."""
    return {feature for facts in run.facts.values() for feature in facts.missing_features(release)}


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


def report_missing_hardening(run: Run, release: str) -> None:
    """Warn if the cluster should be hardened, but its release cannot be."""
    profile = policy_of(run.spec, is_old_release=False).profile
    if profile is not Profile.NONE and ReleaseFeature.HARDENING in missing_features(run, release):
        run.progress.line(
            f"warning: release {release} does not support hardening; the profile {profile} applies after "
            f"`{run.home.command('upgrade')}`"
        )


def settings_of_hosts(
    run: Run, hosts: Sequence[HostSpec], release: str, name: Callable[[Path], str]
) -> dict[str, dict[str, Any]]:
    """Return `hanse_settings` by host name. `name` maps a stored file to the value that stands for it."""
    folder = run.staged_files or run.home.files
    missing = missing_features(run, release)
    if ReleaseFeature.SHARED_MACHINES in missing and any(host.shares_machine for host in hosts):
        raise InventoryError(
            f"release {release} does not support `shares_machine`",
            why="its services would use the ports of the cluster on that machine",
            next_step="Use a newer release, or give the federation its own machines.",
        )
    policy = policy_of(run.spec, is_old_release=ReleaseFeature.HARDENING in missing)
    spec = hardened_cluster(run.spec, policy)
    # Such a release has nothing to turn off, so the hosts of an older cluster get its defaults only with the upgrade.
    omits_defaults = ReleaseFeature.CLUSTER_DEFAULTS in missing and spec.kept.awaits_upgrade
    if omits_defaults:
        spec = replace(spec, settings=replace(spec.settings, feature_gates={}))
    versions = desired_versions(run)

    def of(host: HostSpec) -> dict[str, Any]:
        facts = run.facts_of(host)
        variable = settings_variable(
            spec,
            hardened_host(host, policy),
            lambda stored: name(folder / stored),
            containerd_version=facts.releases.get(release, UNKNOWN_VERSIONS).containerd,
            cgroup_driver=cgroup_driver(facts, release),
        )
        if ReleaseFeature.EMULATED_VERSION not in missing:
            for service, version in _versions_by_service(host, *versions).items():
                # A restore can install a release that is older than the cluster's version.
                served = facts.releases.get(release, UNKNOWN_VERSIONS).at_most(version)
                variable["flags"][service].append(f"--emulated-version={served}")
        if omits_defaults:
            variable["kubelet"].pop(VERIFICATION_POLICY, None)
            role = variable["control_plane"]
            role["files"] = [file for file in role["files"] if file["path"] != ON_MASTERS]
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
