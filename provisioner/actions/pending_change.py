"""
The record of a control plane change in progress. The first run decides which hosts to add and remove, and repeating the
command resumes the change.
"""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from cluster.stored_formats import CHANGE, Content
from provisioner.errors import ProvisionError
from provisioner.state import ClusterHome, ClusterRecord, record_of
from provisioner.state_files import read_stored, write_stored


@dataclass(frozen=True, slots=True)
class PendingChange:
    """A control plane change in progress."""

    command: str
    """The command line that resumes it."""
    coming: tuple[str, ...]
    going: tuple[str, ...]
    dead: tuple[str, ...]
    after: ClusterRecord
    """The cluster record to store when the change is complete."""


def read_pending(home: ClusterHome) -> PendingChange | None:
    """Return the pending change, or None if there is none."""
    return read_stored(
        _path(home),
        CHANGE,
        _pending_of,
        next_step="Restore the file, or remove it and check the members with `provision etcd status`.",
    )


def _pending_of(reported: Content) -> PendingChange:
    return PendingChange(
        reported["command"],
        tuple(reported["coming"]),
        tuple(reported["going"]),
        tuple(reported["dead"]),
        record_of(reported["after"]),
    )


def write_pending(home: ClusterHome, pending: PendingChange) -> None:
    write_stored(_path(home), CHANGE, asdict(pending))


def forget_pending(home: ClusterHome) -> None:
    _path(home).unlink(missing_ok=True)


def pending_change_of(home: ClusterHome, command: Sequence[str]) -> PendingChange | None:
    """
    Return the change that this command started, if any. Raises ProvisionError if another command's change is pending.
    """
    pending = read_pending(home)
    if pending is not None and pending.command != " ".join(command):
        raise unfinished(home, pending)
    return pending


def require_no_pending_change(home: ClusterHome) -> None:
    """Raise ProvisionError during a control plane change, when the hosts differ from the record."""
    pending = read_pending(home)
    if pending is not None:
        raise unfinished(home, pending)


def unfinished(home: ClusterHome, pending: PendingChange) -> ProvisionError:
    return ProvisionError(
        f"masters of cluster {home.name} are being changed",
        why="an earlier run did not finish",
        next_step=f"Run `{pending.command}` again first to resume it.",
    )


def _path(home: ClusterHome) -> Path:
    return home.path / "changing.json"
