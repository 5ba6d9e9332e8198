"""
PodSecurity configuration: the default levels for unlabeled namespaces, and exemptions.

Source: k8s.io/pod-security-admission, admission/api.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from cluster.apiserver.admission.configuration import PluginConfiguration
from cluster.machinery.config_files import ConfigReader
from cluster.machinery.field_errors import duplicate, invalid, required
from cluster.machinery.names import dns_label, dns_subdomain

API_VERSIONS = ("pod-security.admission.config.k8s.io/v1",)
LEVELS = ("privileged", "baseline", "restricted")
MODES = ("enforce", "audit", "warn")
_VERSION = re.compile(r"latest|v1\.(0|[1-9][0-9]*)", re.ASCII)

Policy = tuple[str, str]
"""(level, version)."""


@dataclass(frozen=True, slots=True)
class PodSecuritySettings:
    defaults: dict[str, Policy] = field(default_factory=lambda: dict.fromkeys(MODES, ("privileged", "latest")))
    """The default policy for each mode."""
    namespaces: frozenset[str] = frozenset()
    usernames: frozenset[str] = frozenset()
    runtime_classes: frozenset[str] = frozenset()


def settings_of(configuration: PluginConfiguration | None) -> PodSecuritySettings:
    """Parse the configuration. Raises ValueError listing all errors."""
    if configuration is None:
        return PodSecuritySettings()
    reader = configuration.open("PodSecurityConfiguration", API_VERSIONS)
    reader.known(configuration.fields, "", ("kind", "apiVersion", "defaults", "exemptions"))
    defaults = reader.fields(configuration.fields.get("defaults"), "defaults")
    reader.known(defaults, "defaults", [name for mode in MODES for name in (mode, f"{mode}-version")])
    policies = {}
    for mode in MODES:
        level = reader.text(defaults.get(mode), f"defaults.{mode}", "privileged")
        version = reader.text(defaults.get(f"{mode}-version"), f"defaults.{mode}-version", "latest")
        if level not in LEVELS:
            reader.errors.append(invalid(f"defaults.{mode}", level, f"must be one of {', '.join(LEVELS)}"))
        if not _VERSION.fullmatch(version):
            reader.errors.append(invalid(f"defaults.{mode}-version", version, 'must be "latest" or "v1.x"'))
        policies[mode] = level, version
    exemptions = reader.fields(configuration.fields.get("exemptions"), "exemptions")
    reader.known(exemptions, "exemptions", ("usernames", "runtimeClasses", "namespaces"))
    settings = PodSecuritySettings(
        policies,
        _names(reader, exemptions.get("namespaces"), "exemptions.namespaces", dns_label),
        _names(reader, exemptions.get("usernames"), "exemptions.usernames", None),
        _names(reader, exemptions.get("runtimeClasses"), "exemptions.runtimeClasses", dns_subdomain),
    )
    reader.finish("PodSecurityConfiguration")
    return settings


def _names(
    reader: ConfigReader, value: object, path: str, check: Callable[[str], Sequence[str]] | None
) -> frozenset[str]:
    names = reader.strings(value, path)
    for at, name in enumerate(names):
        if check is None and not name:
            reader.errors.append(required(f"{path}[{at}]"))
        elif check is not None and (problems := check(name)):
            reader.errors.append(invalid(f"{path}[{at}]", name, ", ".join(problems)))
        elif name in names[:at]:
            reader.errors.append(duplicate(f"{path}[{at}]", name))
    return frozenset(names)
