"""The Ansible variable `hanse_settings` of a host, and a hash that tells whether it has changed."""

import hashlib
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from inventory.hardening.export import hardening_variable
from inventory.hardening.policy import hardened_cluster, hardened_host, policy_of
from inventory.model import HostSpec
from inventory.settings.export import settings_variable
from provisioner.bundle.versions import UNKNOWN_VERSIONS
from provisioner.facts.role_variables import cgroup_driver
from provisioner.run import Run


def host_settings(run: Run, host: HostSpec, release: str, name: Callable[[Path], str]) -> dict[str, Any]:
    """Return `hanse_settings`. `name` maps a stored file to the value that stands for it."""
    facts, folder = run.facts_of(host), run.staged_files or run.home.files
    is_old = any(not known.releases[release].has_runtime for known in run.facts.values() if release in known.releases)
    policy = policy_of(run.spec, is_old_release=is_old)
    variable = settings_variable(
        hardened_cluster(run.spec, policy),
        hardened_host(host, policy),
        lambda stored: name(folder / stored),
        containerd_version=facts.releases.get(release, UNKNOWN_VERSIONS).containerd,
        cgroup_driver=cgroup_driver(facts, release),
    )
    return {**variable, "hardening": hardening_variable(host, policy)}


def settings_digest(run: Run, host: HostSpec, release: str) -> str:
    """Return a hash of the host's settings and of the content of the files that they name."""
    variable = host_settings(run, host, release, _content_digest)
    return hashlib.sha256(json.dumps(variable, sort_keys=True).encode()).hexdigest()


def _content_digest(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest() if path.exists() else "not stored yet"
