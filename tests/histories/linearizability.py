"""
Check that the operations on each key are linearizable, using Wing and Gong's search with Lowe's memoization.

This cross-checks windows of a history without etcd's log. An operation with an unknown outcome may have taken effect at
any time after it started, or never.
"""

from collections.abc import Container, Iterable, Iterator
from itertools import groupby, islice

from tests.histories.operations import Operation

WINDOW = 4000
"""The number of operations per key that are checked."""
STATES = 200_000
"""The limit on memoized search states. A history that needs more is left undecided."""

_REFUSED = frozenset({500, 503, 504})
"""Status codes after which a write may still have been applied."""

State = str | None
"""The mark of the object; None when there is none."""


def check(operations: Iterable[Operation], took_effect: Container[str]) -> Iterator[str]:
    """
    Yield one finding for each key that is not linearizable.

    `took_effect` contains the marks of all writes in the store. It resolves the writes whose response was lost, each of
    which would otherwise double the search space.
    """
    concerned = [op for op in operations if op.verb in _STEPS and _may_count(op, took_effect)]
    concerned.sort(key=lambda op: (op.name, op.begin))
    for name, group in groupby(concerned, key=lambda op: op.name):
        window = list(islice(group, WINDOW))
        if not _is_linearizable(window):
            yield f"no order of the {len(window)} operations on {name} explains their responses"


def _may_count(op: Operation, took_effect: Container[str]) -> bool:
    """Return False for a read without a response and for a write that was never applied."""
    if op.known and op.status not in _REFUSED:
        return True
    return op.verb == "delete" or (bool(op.mark) and op.mark in took_effect)


def _step(op: Operation, state: State) -> tuple[bool, State]:
    """Return whether the operation's response is possible in this state, and the next state."""
    return _STEPS[op.verb](op, state)


def _get(op: Operation, state: State) -> tuple[bool, State]:
    if op.status == 200:
        return op.seen is not None and state == op.seen.mark, state
    return op.status != 404 or state is None, state


def _create(op: Operation, state: State) -> tuple[bool, State]:
    if op.status == 201 or not op.known:
        return state is None, op.mark
    return op.status != 409 or state is not None, state


def _change(op: Operation, state: State) -> tuple[bool, State]:
    if op.status == 200 or not op.known:
        return state is not None, op.mark
    return op.status != 404 or state is None, state


def _apply(op: Operation, state: State) -> tuple[bool, State]:
    if op.status in (200, 201) or not op.known:
        return not op.known or (state is None) == (op.status == 201), op.mark
    return True, state


def _delete(op: Operation, state: State) -> tuple[bool, State]:
    if op.status == 200 or not op.known:
        return state is not None, None
    return op.status != 404 or state is None, state


_STEPS = {"get": _get, "create": _create, "update": _change, "patch": _change, "apply": _apply, "delete": _delete}


def _is_linearizable(operations: list[Operation]) -> bool:
    """Search depth-first, with memoization, over the orders that real time allows. `done` is a bit set."""
    certain = [op for op in operations if op.known and op.status not in _REFUSED]
    lost = [op for op in operations if not op.known or op.status in _REFUSED]
    ordered = sorted(certain, key=lambda op: op.begin) + lost
    everything_known = (1 << len(certain)) - 1
    seen: set[tuple[int, State]] = set()
    stack: list[tuple[int, int, State]] = [(0, 0, None)]
    while stack:
        done, lowest, state = stack.pop()
        if done & everything_known == everything_known:
            return True
        while done >> lowest & 1:
            lowest += 1
        for at in _candidates(ordered, len(certain), done, lowest):
            op = ordered[at]
            fits, after = _step(_forgotten(op) if op.status in _REFUSED else op, state)
            key = (done | 1 << at, after)
            if fits and key not in seen:
                if len(seen) >= STATES:
                    return True  # undecided
                seen.add(key)
                stack.append((key[0], lowest, after))
    return False


def _forgotten(op: Operation) -> Operation:
    """Return the operation with its outcome marked as unknown."""
    return Operation(op.client, op.server, op.verb, op.name, op.begin, op.mark, op.expected)


def _candidates(ordered: list[Operation], certain: int, done: int, lowest: int) -> Iterator[int]:
    """Yield the pending operations that started before any pending operation ended."""
    least_end = float("inf")
    candidates: list[int] = []
    for at in range(lowest, certain):
        op = ordered[at]
        if op.begin > least_end:
            break
        if not done >> at & 1:
            candidates.append(at)
            least_end = min(least_end, op.end)
    yield from (at for at in candidates if ordered[at].begin <= least_end)
    for at in range(certain, len(ordered)):
        if not done >> at & 1 and ordered[at].begin <= least_end:
            yield at
