"""The manifests that masters keep applied: those of enabled features and those supplied by the operator."""

from collections.abc import Callable, Mapping
from pathlib import Path

from inventory.model import ClusterSpec, Role
from provisioner.ansible_runs import PLAYBOOKS
from provisioner.phases.operator_files import ADDONS, kept_operator_files

FEATURES: Mapping[str, Callable[[ClusterSpec], bool]] = {
    "gateway-api.yaml": lambda spec: bool(spec.with_role(Role.INGRESS)),
    "ingress.yaml": lambda spec: bool(spec.with_role(Role.INGRESS)),
    "volume-snapshots.yaml": lambda spec: not spec.federation,
}
"""
File in `playbooks/addons/` -> whether its feature is enabled. The file and its objects are removed when the feature is
disabled, except objects labelled `addonmanager.kubernetes.io/mode: EnsureExists`.
"""


def addon_files(spec: ClusterSpec, kept: Path) -> dict[str, Path]:
    """Return path in the masters' addon directory -> local file. `kept` is the directory of the operator's files."""
    built_in = {f"hanse/{name}": PLAYBOOKS / "addons" / name for name, wanted in FEATURES.items() if wanted(spec)}
    return built_in | kept_operator_files(kept, ADDONS)
