"""
Parse the `exec` section of a kubeconfig user, which configures a credential plugin.

Source: k8s.io/client-go, tools/clientcmd/api/v1 (ExecConfig) and validation.go.
"""

import json
import unicodedata
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from cluster.machinery.kubeconfig.documents import Document, KubeconfigError, extension

_GROUP = "client.authentication.k8s.io/"
API_VERSIONS = (f"{_GROUP}v1", f"{_GROUP}v1beta1")
CLUSTER_EXTENSION = "client.authentication.k8s.io/exec"
"""The cluster extension that contains plugin-specific configuration."""
NEVER, IF_AVAILABLE, ALWAYS = "Never", "IfAvailable", "Always"
"""The values of `interactiveMode`: whether the plugin may prompt the user."""


@dataclass(frozen=True, kw_only=True, slots=True)
class ExecConfig:
    api_version: str
    command: str
    """A name on PATH, or an absolute path."""
    args: tuple[str, ...] = ()
    env: tuple[tuple[str, str], ...] = ()
    interactive_mode: str = NEVER
    install_hint: str = ""
    """The installation instructions shown when the plugin is missing."""
    provide_cluster_info: bool = False
    cluster_config: str = "null"
    """The cluster's exec extension, as JSON."""

    def __repr__(self) -> str:
        return f"ExecConfig({self.command!r})"  # arguments and environment may contain secrets


def read_exec(user: Mapping[str, Any], name: str, cluster: Mapping[str, Any], document: Document) -> ExecConfig | None:
    """Return the user's exec configuration, or None if there is none. Raises KubeconfigError."""
    section = user.get("exec")
    if not section:
        return None

    def invalid(detail: str, hint: str) -> KubeconfigError:
        return KubeconfigError(f"{document.source}: exec of user {name!r}: {detail}. {hint}")

    if not isinstance(section, dict) or not section.get("command"):
        raise invalid("no command is set", "Set `command`.")
    version = str(section.get("apiVersion") or "")
    if version not in API_VERSIONS:
        raise invalid(
            f"apiVersion is {version or 'missing'}; supported are {' and '.join(API_VERSIONS)}",
            "Update the tool that generated the kubeconfig, then regenerate it.",
        )
    mode = section.get("interactiveMode") or (IF_AVAILABLE if version.endswith("beta1") else "")
    if mode not in (NEVER, IF_AVAILABLE, ALWAYS):
        raise invalid(f"interactiveMode is {mode or 'missing'}", f"Use {NEVER}, {IF_AVAILABLE} or {ALWAYS}.")
    env = section.get("env") or []
    if not isinstance(env, list) or not all(isinstance(entry, dict) and entry.get("name") for entry in env):
        raise invalid("env is not a list of names and values", "Use `{name: …, value: …}` for each entry.")
    command = str(section["command"])
    return ExecConfig(
        api_version=version,
        command=str(document.base / command) if "/" in command else command,
        args=tuple(str(arg) for arg in section.get("args") or ()),
        env=tuple((str(entry["name"]), str(entry.get("value") or "")) for entry in env),
        interactive_mode=mode,
        install_hint=_escape_control_characters(str(section.get("installHint") or "")),
        provide_cluster_info=bool(section.get("provideClusterInfo")),
        cluster_config=json.dumps(extension(cluster, CLUSTER_EXTENSION), default=str),
    )


def _escape_control_characters(text: str) -> str:
    """Escape control characters so that the string is safe to print to a terminal."""
    return "".join(
        letter if letter in "\t\n\v\f\r" or unicodedata.category(letter)[0] != "C" else f"U+{ord(letter):04X}"
        for letter in text.strip()
    )
