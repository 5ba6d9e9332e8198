"""Marks the code that exists only for earlier releases, so that it can be found and removed when their support ends."""

from dataclasses import dataclass
from typing import Literal, TypeVar

Release = Literal["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"]
Marked = TypeVar("Marked")


@dataclass(frozen=True, slots=True)
class _Mark:
    last_release: Release

    def __call__(self, marked: Marked) -> Marked:
        return marked


def for_releases_until(last_release: Release) -> _Mark:
    """
    Mark code that only serves the programs, or reads the records, of `last_release` and earlier releases.

    The mark changes nothing. Use it as a decorator, around a constant, or in `Annotated` for a field:

        @for_releases_until("0.3.0")
        def has_old_nodes(...): ...

        MOVING = for_releases_until("0.2.0")("federation.hanse.io/moving")
        moving: Annotated[str, for_releases_until("0.2.0")] = ""
    """
    return _Mark(last_release)
