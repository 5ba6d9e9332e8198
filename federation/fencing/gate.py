"""Decides whether an application may be replaced by a backup, which loses the writes since then. Pure."""

from dataclasses import dataclass
from enum import Enum


class Replacement(Enum):
    """Whether an operation is about to replace the data of the cluster that runs the application."""

    NONE = "None"
    AUTOMATIC = "Automatic"
    REQUESTED = "Requested"
    """A person asked for it, and accepts the loss."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """What is known about the application in the cluster that has its data. Each text is a reason to wait."""

    answers: str = ""
    """The application still answers there, or its probes have not failed often enough yet."""
    maintenance: str = ""
    """Maintenance was announced, and the announcement has not expired."""
    not_fenced: str = ""
    """The policy asks for fencing, and the nodes may still run the application."""
    cannot_fence: str = ""
    """The policy asks for fencing, and waiting will not show that the application has stopped."""


def why_not_restore(evidence: Evidence, replacement: Replacement) -> str:
    """Return why a standby must not begin to restore a backup yet, or an empty string."""
    return "" if replacement is Replacement.REQUESTED else evidence.maintenance or evidence.answers


def why_not_switch(evidence: Evidence, replacement: Replacement) -> str:
    """Return why the application must not start in the standby yet, or an empty string."""
    if replacement is Replacement.REQUESTED:
        return evidence.not_fenced
    return why_not_restore(evidence, replacement) or evidence.not_fenced or evidence.cannot_fence
