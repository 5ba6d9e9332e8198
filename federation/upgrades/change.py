"""One line of an upgrade's plan for what the new release treats differently."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from federation.membership.fleet import Fleet


@dataclass(frozen=True, slots=True)
class Change:
    """What a new default means for an object, such as an exception that keeps it working."""

    text: str
    """A sentence that names the object and the explicit setting that it gets, if any."""
    record: Callable[[], Awaitable[object]] | None = None
    """Writes the setting, with the clients that the check was given. Raises ApiError."""
    needs_release: bool = False
    """
    Whether `record` must wait for the new control plane.

    Otherwise the earlier API server stores the setting, and drops fields that it does not know. A label, an annotation
    or an existing field works.
    """
    is_obstacle: bool = False
    """The upgrade must not begin. The text says what to do first."""


Check = Callable[[Fleet], Awaitable[list[Change]]]
"""
Finds what the new release would break, where that needs the members or a line in the plan.

It only reads, and raises ApiError if it cannot read the federation. It runs before and after the restart of every
upgrade, because a member may have been away. So it must return only what works today and has no explicit setting yet,
and must expect the kinds and fields of an earlier release.
"""
