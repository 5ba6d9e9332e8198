"""
Keeps the order of a StatefulSet with the OrderedReady policy across clusters. Pure.

A cluster adds Pods only when all lower ordinals are available, and removes Pods only when all higher ones are gone.
"""

from collections.abc import Mapping

from federation.placement.rollout.copies import Pods


def ordered_ranges(
    before: Mapping[str, range], assigned: Mapping[str, range], pods: Mapping[str, Pods], end: int
) -> dict[str, range]:
    """
    Return the ordinals that each cluster should run now.

    Args:
        before: what each cluster was last told to run.
        pods: the Pod counts of the clusters that can be waited for.
        end: the first ordinal beyond the whole set.
    """
    ranges = dict(assigned)
    for name, wanted in assigned.items():
        previous = before.get(name) or range(wanted.start, wanted.start)
        if wanted and previous.start == wanted.start and previous.stop < wanted.stop:
            lower = [
                other
                for other, ordinals in assigned.items()
                if ordinals and ordinals.start < wanted.start and other in pods
            ]
            if any(pods[other].available < len(assigned[other]) for other in lower):
                ranges[name] = previous
        elif previous and previous.stop > end and wanted == range(previous.start, end):
            higher = [other for other, ordinals in before.items() if ordinals.start > previous.start and other in pods]
            if any(pods[other].existing for other in higher if not assigned.get(other)):
                ranges[name] = previous
    return ranges
