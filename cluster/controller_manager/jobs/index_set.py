"""A set of Job completion indexes, stored as ranges so that its cost does not depend on their length. Pure."""

import bisect
import itertools
from collections.abc import Iterable, Iterator


class IndexSet:
    """Immutable. `ranges` are sorted and not empty, and they neither overlap nor touch."""

    def __init__(self, ranges: Iterable[range] = ()) -> None:
        merged: list[range] = []
        for interval in sorted(filter(None, ranges), key=_start):
            if merged and interval.start <= merged[-1].stop:
                merged[-1] = range(merged[-1].start, max(interval.stop, merged[-1].stop))
            else:
                merged.append(interval)
        self.ranges = tuple(merged)

    def __len__(self) -> int:
        return sum(map(len, self.ranges))

    def __iter__(self) -> Iterator[int]:
        return itertools.chain.from_iterable(self.ranges)

    def __contains__(self, index: int) -> bool:
        position = bisect.bisect_right(self.ranges, index, key=_start)
        return position > 0 and index in self.ranges[position - 1]

    def __or__(self, other: "IndexSet") -> "IndexSet":
        return IndexSet((*self.ranges, *other.ranges))

    def with_indexes(self, indexes: Iterable[int | None]) -> "IndexSet":
        """Return a set that also has these indexes. None is ignored."""
        return IndexSet((*self.ranges, *(range(index, index + 1) for index in indexes if index is not None)))

    def count_common(self, other: "IndexSet") -> int:
        """Return the number of indexes that are in both sets."""
        return len(self) + len(other) - len(self | other)

    def missing(self, stop: int) -> Iterator[int]:
        """Yield the indexes below `stop` that are not in the set, lowest first."""
        start = 0
        for interval in self.ranges:
            yield from range(start, min(interval.start, stop))
            start = interval.stop
        yield from range(start, stop)


def _start(indexes: range) -> int:
    return indexes.start
