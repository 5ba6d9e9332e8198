"""
Render a cluster's kubeconfig, and merge it into the user's file without changing other entries.

Pure, except for the functions that read or write files.
"""

import base64
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from cluster import text_file
from cluster.cli_support.operator_files import home_folder
from cluster.machinery.kubeconfig.build import kubeconfig_of
from cluster.machinery.kubeconfig.client_config import servers_extension
from cluster.process.atomic_file import write_atomically
from provisioner.errors import ProvisionError
from provisioner.state import CLUSTER

Config = dict[str, Any]


def context_name(cluster: str, kind: str = CLUSTER) -> str:
    return f"hanse-{cluster}" if kind == CLUSTER else f"hanse-{kind}-{cluster}"


def render(
    name: str, server: str, servers: Sequence[str], pki: Path, private: Sequence[tuple[str, str]] = ()
) -> Config:
    """
    Return a self-contained kubeconfig.

    Args:
        name: The name of the context, cluster and user, from `context_name`.
        server: The URL for clients that support only one server.
        servers: All apiservers, for Hanse's clients, which fail over.
        pki: The directory with ca.crt, admin.crt and admin.key.
        private: The URL of each server behind NAT, and its URL in its own network.
    """
    cluster = {
        "server": server,
        "certificate-authority-data": _read_base64(pki / "ca.crt"),
        "extensions": [servers_extension(servers, private)],
    }
    login = {
        "client-certificate-data": _read_base64(pki / "admin.crt"),
        "client-key-data": _read_base64(pki / "admin.key"),
    }
    return {"apiVersion": "v1", "kind": "Config", "preferences": {}} | kubeconfig_of(name, cluster, login)


def to_bytes(config: Mapping[str, Any]) -> bytes:
    return yaml.safe_dump(dict(config), sort_keys=False).encode()


def merge(existing: Mapping[str, Any], new_config: Mapping[str, Any]) -> Config:
    """Add or replace the cluster, user and context in `existing`, and make it current. Keeps other entries."""
    merged = dict(existing) or {"apiVersion": "v1", "kind": "Config", "preferences": {}}
    for section in ("clusters", "users", "contexts"):
        names = {entry["name"] for entry in new_config[section]}
        kept = [entry for entry in merged.get(section) or [] if entry.get("name") not in names]
        merged[section] = [*kept, *new_config[section]]
    return merged | {"current-context": new_config["current-context"]}


def without(existing: Mapping[str, Any], name: str) -> Config:
    """Return `existing` without the named cluster, user and context."""
    rest = dict(existing)
    for section in ("clusters", "users", "contexts"):
        rest[section] = [entry for entry in rest.get(section) or [] if entry.get("name") != name]
    if rest.get("current-context") == name:
        rest["current-context"] = ""
    return rest


def user_file() -> Path:
    """Return the file that kubectl writes to: the first in $KUBECONFIG, or ~/.kube/config."""
    first = os.environ.get("KUBECONFIG", "").split(os.pathsep)[0]
    return Path(first).expanduser() if first else home_folder() / ".kube" / "config"


def merge_into_file(path: Path, new_config: Mapping[str, Any]) -> None:
    """Merge into a file. If it is malformed, raises ProvisionError without changing it."""
    existing = read(path)
    _write_changes(path, existing, merge(existing, new_config))


def refresh_in_file(path: Path, new_config: Mapping[str, Any]) -> None:
    """Update the file only if it already has this context. Keeps the current context."""
    existing = read(path)
    if any(entry.get("name") == new_config["current-context"] for entry in existing.get("contexts") or []):
        current = {"current-context": existing.get("current-context", "")}
        _write_changes(path, existing, merge(existing, new_config) | current)


def remove_from_file(path: Path, name: str) -> None:
    """Remove the named context, with its cluster and user, from a file."""
    if existing := read(path):
        _write_changes(path, existing, without(existing, name))


def _write_changes(path: Path, existing: Config, wanted: Config) -> None:
    if wanted != existing:
        write_atomically(path, to_bytes(wanted), mode=0o600)


def read(path: Path) -> Config:
    """Read a kubeconfig, or return {} if the file does not exist."""
    if not path.exists():
        return {}
    try:
        document = yaml.safe_load(text_file.read(path))
    except (yaml.YAMLError, ValueError) as error:
        raise _malformed_error(path, f"invalid YAML: {str(error).splitlines()[0]}") from error
    if document is None:
        return {}
    if not isinstance(document, dict):
        raise _malformed_error(path, "the file is not a YAML mapping")
    return document


def _malformed_error(path: Path, why: str) -> ProvisionError:
    return ProvisionError(
        f"cannot merge into {path}",
        why=why,
        next_step="Repair the file, or run with --no-merge and use the cluster's own kubeconfig.",
    )


def _read_base64(path: Path) -> str:
    return base64.b64encode(path.read_bytes()).decode()
