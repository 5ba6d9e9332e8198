"""Decide which release and which Kubernetes version the options of `provision upgrade` stand for."""

from dataclasses import dataclass, replace

from provisioner.bundle.versions import minor_of
from provisioner.errors import InventoryError
from provisioner.operation_record import VersionChange, VersionStage, read_operation
from provisioner.releases import earlier_release, read_release_state
from provisioner.state import ClusterHome


@dataclass(frozen=True, slots=True)
class Target:
    release: str
    """A digest, or empty for the installed release."""
    change: VersionChange | None = None
    """None if the Kubernetes version stays."""
    is_implied: bool = False
    """Whether no option has selected the release, so that the installed one may take its place if it is too old."""


def choose_target(home: ClusterHome, served: str, *, release: str, kubernetes: str, back: bool) -> Target:
    """`served` is the cluster's version, and the other arguments are options. Raises InventoryError."""
    kept = read_release_state(home)
    current, going_to = (kept.current.digest, kept.going_to) if kept else ("", "")
    if begun := read_operation(home, VersionChange):
        change = _with_direction(home, begun, begun.lower if back else kubernetes)
        if change.raises == begun.raises:
            return Target(release or begun.release or going_to or current, change)
        return Target(release or (begun.release_before if back else going_to) or current, change)
    if back and kept and kept.raised_from and not going_to:
        major, minor = minor_of(served)
        release, kubernetes = kept.raised_from, f"{major}.{minor - 1}"
    elif back:
        release = earlier_release(home)
    if kubernetes in ("", served):
        return Target(release or going_to)
    if minor_of(kubernetes) > minor_of(served):
        return Target(release or going_to, VersionChange(served, kubernetes, True, VersionStage.LOWER, current))
    return Target(
        release or going_to or current, VersionChange(kubernetes, served, False, VersionStage.HIGHER, current)
    )


def _with_direction(home: ClusterHome, begun: VersionChange, version: str) -> VersionChange:
    if version not in ("", begun.lower, begun.higher):
        raise InventoryError(
            f"{home.kind} {home.name} cannot go to Kubernetes {version} yet",
            why=begun.summary(home),
            next_step=f"Run `{begun.resume_command(home)}` first.",
        )
    return replace(begun, raises=version == begun.higher) if version else begun
