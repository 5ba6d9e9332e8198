"""
Kill cloud operations before and after each API call, and check that running them again completes them.

The operations follow a cluster's life cycle. The last one must restore the state from before the first.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any

import pytest

Reach = Callable[[str], None]
"""Called before and after each call."""
Act = Callable[[Reach], None]


class KilledError(BaseException):
    """Simulates a killed process. It is a BaseException so that no error handler catches it."""


def dying_at(number: int) -> Reach:
    """Return a callback that kills the run at its `number`th invocation."""
    reached = 0

    def reach(_name: str) -> None:
        nonlocal reached
        reached += 1
        if reached >= number:
            raise KilledError

    return reach


def kill_everywhere(
    acts: Mapping[str, Act], state: Callable[[], Any], *, paces: Iterable[int] = (2, 3), apart: Iterable[int] = ()
) -> dict[str, int]:
    """
    Check that each operation reaches the same state as an uninterrupted run, wherever it is killed.

    Runs are killed consecutively. Each gets one call further than the previous one and dies after that call, or after
    it has journaled the next call. This covers the start and end of every call with a few runs per call.

    Args:
        acts: The operations by name, in the order to run them.
        state: Returns the complete state of the cloud.
        paces: The numbers of kill points that a run survives.
        apart: Kill points at which runs that start from scratch are also killed.

    Returns: The number of kills per operation.
    """
    before, kills, ends, points = state(), dict.fromkeys(acts, 0), {}, {}
    for name, act in acts.items():
        reached: list[str] = []
        act(reached.append)
        points[name], ends[name] = len(reached), state()
        act(lambda call, name=name: pytest.fail(f"a second run of {name} calls {call}"))  # type: ignore[misc]
    assert [*ends.values()][-1] == before
    for pace in paces:
        for name, act in acts.items():
            kills[name] += _killed_in_a_row(act, pace)
            assert state() == ends[name], f"{name} was killed at each {pace}."
    for number in apart:
        for name, act in acts.items():
            if number <= points[name]:
                with pytest.raises(KilledError):
                    act(dying_at(number))
                kills[name] += 1
            act(lambda _: None)
            assert state() == ends[name], f"{name} was killed at {number}"
    return kills


def _killed_in_a_row(act: Act, pace: int) -> int:
    """Return the number of killed runs before the one that completed."""
    runs = longer = 0
    met: set[str] = set()
    while True:
        reached: list[str] = []
        reach = dying_at(pace + longer)
        try:
            act(lambda name, reached=reached, reach=reach: (reached.append(name), reach(name))[1])  # type: ignore[misc]
        except KilledError:
            runs += 1
            # A step that makes no progress is repeated with longer runs until one gets past it.
            longer = longer + 1 if met.issuperset(reached) else 0
            met.update(reached)
        else:
            return runs
