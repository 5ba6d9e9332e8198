"""Find the repeated entries of a list in linear time."""

from collections.abc import Hashable, Iterable, Iterator
from typing import TypeVar

_Entry = TypeVar("_Entry", bound=Hashable)


def with_repetitions(entries: Iterable[_Entry]) -> Iterator[tuple[int, _Entry, bool]]:
    """Like `enumerate`, but also yield whether an equal entry came earlier."""
    first: dict[_Entry, int] = {}
    for index, entry in enumerate(entries):
        yield index, entry, first.setdefault(entry, index) != index
