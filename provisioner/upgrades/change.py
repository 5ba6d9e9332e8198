"""A write that gives a stored object its current shape."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple


class Change(NamedTuple):
    text: str
    """The line for a plan, which begins with a verb."""
    write: Callable[[], Awaitable[object]]
    """Raises ApiError."""
