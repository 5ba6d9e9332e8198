"""
Divides a move of StatefulSet Pods into steps. Pure.

Each cluster runs one contiguous range, so an ordinal can only pass from the edge of one range to the edge of another.
"""

from collections.abc import Callable, Mapping

Ranges = Mapping[str, range]


def next_handover(current: Ranges, wanted: Ranges, may_stop: Callable[[str, int], bool]) -> tuple[int, Ranges] | None:
    """
    Return an ordinal that can go to its wanted cluster now, and the ranges afterwards.

    `may_stop` says whether a cluster may give up an ordinal. One that no cluster has can always be taken.
    """
    for name, goal in wanted.items():
        own = current.get(name)
        for ordinal in (own.stop, own.start - 1) if own else goal:
            if ordinal not in goal:
                continue
            grown = range(min(own.start, ordinal), max(own.stop, ordinal + 1)) if own else range(ordinal, ordinal + 1)
            owner = next((other for other, ordinals in current.items() if ordinal in ordinals), None)
            if owner is None:
                return ordinal, {**current, name: grown}
            given = current[owner]
            if ordinal in (given[0], given[-1]) and may_stop(owner, ordinal):
                return ordinal, {**current, name: grown, owner: given[1:] if ordinal == given[0] else given[:-1]}
    return None


def givers(current: Ranges, wanted: Ranges) -> set[str]:
    """Return the clusters that have ordinals which they must give up."""
    return {name for name, ordinals in current.items() if any(n not in wanted.get(name, ()) for n in ordinals)}
