"""The Ansible variable `hanse_settings` of a host, and a hash that tells whether it has changed."""

import functools
import hashlib
import json
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from inventory.hardening.export import hardening_variable
from inventory.hardening.policy import hardened_cluster, hardened_host, policy_of
from inventory.model import HostSpec
from inventory.settings.export import settings_variable
from provisioner.bundle.versions import UNKNOWN_VERSIONS
from provisioner.facts.role_variables import cgroup_driver
from provisioner.run import Run


def lacks_runtime(run: Run, release: str) -> bool:
    """Return whether the release is an old one, which uses the host's Python and libraries."""
    return any(not known.releases[release].has_runtime for known in run.facts.values() if release in known.releases)


def settings_of_hosts(
    run: Run, hosts: Sequence[HostSpec], release: str, name: Callable[[Path], str]
) -> dict[str, dict[str, Any]]:
    """Return `hanse_settings` by host name. `name` maps a stored file to the value that stands for it."""
    folder = run.staged_files or run.home.files
    policy = policy_of(run.spec, is_old_release=lacks_runtime(run, release))
    spec = hardened_cluster(run.spec, policy)

    def of(host: HostSpec) -> dict[str, Any]:
        facts = run.facts_of(host)
        variable = settings_variable(
            spec,
            hardened_host(host, policy),
            lambda stored: name(folder / stored),
            containerd_version=facts.releases.get(release, UNKNOWN_VERSIONS).containerd,
            cgroup_driver=cgroup_driver(facts, release),
        )
        return {**variable, "hardening": hardening_variable(host, policy)}

    return {host.name: of(host) for host in hosts}


def settings_digests(run: Run, hosts: Sequence[HostSpec], release: str) -> dict[str, str]:
    """Return, by host name, a hash of the host's settings and of the content of the files that they name."""
    return {
        name: hashlib.sha256(json.dumps(variable, sort_keys=True).encode()).hexdigest()
        for name, variable in settings_of_hosts(run, hosts, release, functools.cache(_content_digest)).items()
    }


def _content_digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest() if path.exists() else "not stored yet"
