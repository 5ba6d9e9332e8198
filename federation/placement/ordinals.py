"""
Divides a StatefulSet across clusters: each runs one contiguous range of the ordinals 0 to replicas - 1. Pure.

An ordinal is a Pod's identity, so ranges move as little as possible. Scaling up extends the upper end, and neighbouring
ranges fill the gap that a lost cluster leaves.
"""

import itertools
from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Range:
    """Ordinals start to start + count - 1."""

    start: int
    count: int

    @property
    def end(self) -> int:
        return self.start + self.count


def assign_ranges(counts: Mapping[str, int], before: Mapping[str, Range]) -> dict[str, Range]:
    """Assign new contiguous ranges, ordering clusters by their previous range and then by name."""
    ranges = {}
    start = 0
    for name in sorted(
        counts, key=lambda name: (name not in before, before[name].start if name in before else 0, name)
    ):
        ranges[name] = Range(start, counts[name])
        start += counts[name]
    return ranges


def keep_and_fill(total: int, counts: Mapping[str, int], before: Mapping[str, Range]) -> dict[str, Range]:
    """
    Keep existing ranges, truncated at `total`, and give missing ordinals to neighbours and new clusters.

    `counts` has each cluster's target share and determines how a gap is divided. Clusters not in it are dropped. If
    ranges overlap, all are reassigned.
    """
    kept = {
        name: Range(ordinals.start, min(ordinals.count, total - ordinals.start))
        for name, ordinals in before.items()
        if name in counts and ordinals.count > 0 and ordinals.start < total
    }
    order = sorted(kept, key=lambda name: kept[name].start)
    if any(kept[left].end > kept[right].start for left, right in itertools.pairwise(order)):
        return assign_ranges(counts, before)
    ranges = dict(kept)
    newcomers = [name for name in sorted(counts) if name not in kept and counts[name] > 0]
    start = 0
    for left, right in zip(["", *order], [*order, ""], strict=True):
        end = kept[right].start if right else total
        start = kept[left].end if left else 0
        _fill(start, end, left, right, counts, ranges, newcomers)
    return ranges | {name: Range(total, 0) for name in counts if name not in ranges}


def _fill(
    start: int, end: int, left: str, right: str, counts: Mapping[str, int], ranges: dict[str, Range], new: list[str]
) -> None:
    """Fill a gap: first the left neighbour up to its count, then new clusters, then an adjacent range."""
    if start >= end:
        return
    if left:
        more = max(0, min(end - start, counts[left] - ranges[left].count))
        ranges[left] = Range(ranges[left].start, ranges[left].count + more)
        start += more
    while new and start < end:
        # Reserve the right neighbour's share. A new cluster gets the remainder.
        spare = end - start - (max(0, counts[right] - ranges[right].count) if right else 0)
        count = min(spare if right or len(new) > 1 else end - start, counts[new[0]])
        if count <= 0:
            break
        left = new.pop(0)
        ranges[left] = Range(start, count)
        start += count
    if start < end and right:
        ranges[right] = Range(start, ranges[right].count + end - start)
    elif start < end and left:
        ranges[left] = Range(ranges[left].start, end - ranges[left].start)
