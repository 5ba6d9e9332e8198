"""
The request with which `federate recover` tells the placement controller what the held members run. Pure.

It is an annotation of the Placement. The controller removes it once the spec starts from that state.
"""

from typing import Any

import msgspec

from cluster.machinery.objects import Object
from federation.placement.rollout.state import Version

RECOVER = "federation.hanse.io/recover-from"


class Running(msgspec.Struct, frozen=True):
    """The versions of one member's copy."""

    runs: Version
    good: Version
    is_updating: bool
    """Whether the member has yet to replace some Pods."""


class Revisions(msgspec.Struct, frozen=True):
    target: str
    stable: str
    contents: dict[str, str]
    clusters: dict[str, Running]


class Request(msgspec.Struct, frozen=True):
    template_uid: str
    template_version: int
    """The resourceVersion of the template that the controller must have seen."""
    held: list[str]
    clusters: list[dict[str, Any]]
    """The entries of `spec.clusters` that describe what runs."""
    evicting: list[str]
    """The held members whose copy still waits for its replacement."""
    revisions: Revisions | None = None
    """None for an object without a rollout."""
    generations: dict[str, int] = {}
    """For a BackupSchedule: `spec.generation` of each copy that has one."""

    def text(self) -> str:
        return msgspec.json.encode(self).decode()


def request_text(placement: Object | None) -> str:
    """Return the Placement's pending request, or an empty string."""
    return str((placement["metadata"].get("annotations") or {}).get(RECOVER) or "") if placement is not None else ""


def parse_request(text: str) -> Request:
    """Raises msgspec.DecodeError."""
    return msgspec.json.decode(text, type=Request)
