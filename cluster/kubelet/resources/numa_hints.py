"""
The topology manager: choose NUMA nodes that keep a container's CPUs, memory and devices aligned. No I/O.

Each resource lists the node sets that could satisfy it, preferring the smallest, and these hints are merged. Source:
upstream pkg/kubelet/cm/topologymanager/policy*.go.
"""

import itertools
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

Nodes = frozenset[int]
NOWHERE: Nodes = frozenset()

NONE, BEST_EFFORT, RESTRICTED, SINGLE = "none", "best-effort", "restricted", "single-numa-node"
POLICIES = (NONE, BEST_EFFORT, RESTRICTED, SINGLE)


class Hint(NamedTuple):
    nodes: Nodes | None
    """None means no preference."""
    preferred: bool


ANY = Hint(None, True)


def sets_of(nodes: Nodes) -> Iterator[Nodes]:
    """All sets of these nodes, the smallest first."""
    for size in range(1, len(nodes) + 1):
        for chosen in itertools.combinations(sorted(nodes), size):
            yield frozenset(chosen)


def hints_for(nodes: Nodes, could: Callable[[Nodes], bool], can: Callable[[Nodes], bool]) -> list[Hint]:
    """
    Return the hints for one resource. A set is preferred if it is as small as possible on an empty machine.

    `could` tests whether a set has enough capacity in total, and `can` whether it has enough free.
    """
    least = next((len(chosen) for chosen in sets_of(nodes) if could(chosen)), len(nodes))
    return [Hint(chosen, len(chosen) == least) for chosen in sets_of(nodes) if can(chosen)]


def _mask(nodes: Nodes) -> int:
    return sum(1 << node for node in nodes)


def merge(policy: str, hints: Sequence[Sequence[Hint] | None], nodes: Nodes) -> tuple[Nodes | None, bool]:
    """
    Return the NUMA nodes for a container (None for any) and whether the policy admits it.

    `hints` has one entry per resource, None if the container does not need it. `nodes` are all NUMA nodes.
    """
    if policy == NONE:
        return None, True
    candidates = [
        [ANY] if resource_hints is None else list(resource_hints) or [Hint(None, False)] for resource_hints in hints
    ]
    if policy == SINGLE:
        candidates = [
            [h for h in resource_hints if h.preferred and (h.nodes is None or len(h.nodes) == 1)]
            for resource_hints in candidates
        ]
    smallest = [
        min((len(h.nodes) for h in resource_hints if h.nodes is not None), default=0) for resource_hints in candidates
    ]
    best: Hint | None = None
    for chosen in itertools.product(*candidates):
        sets = [hint.nodes for hint in chosen if hint.nodes is not None]
        together = nodes.intersection(*sets)
        if together:
            alike = all(node_set == sets[0] for node_set in sets)
            candidate = Hint(together, alike and all(hint.preferred for hint in chosen))
            best = candidate if best is None else _better(best, candidate, max(smallest, default=0))
    if best is None:
        best = Hint(nodes, False)
    affinity = None if policy == SINGLE and best.nodes == nodes else best.nodes
    return affinity, best.preferred or policy == BEST_EFFORT


def _better(best: Hint, other: Hint, wanted: int) -> Hint:
    """Return the better hint. `wanted` is the largest minimum node count of any resource."""
    if best.preferred != other.preferred:
        return best if best.preferred else other
    sizes = len(best.nodes or ()), len(other.nodes or ())
    if not best.preferred and sizes[0] != sizes[1] and sizes[0] <= wanted:
        closer = sizes[0] < sizes[1] <= wanted
        return other if closer else best
    narrower = (sizes[1], _mask(other.nodes or frozenset())) < (sizes[0], _mask(best.nodes or frozenset()))
    return other if narrower else best
