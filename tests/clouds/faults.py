"""Fail a command at one cloud call, and check that running it again converges and that `destroy` leaves nothing."""

import itertools
import random
from collections.abc import Callable, Sequence
from typing import Any

from tests.clouds.commands import Commands
from tests.clouds.fault_plan import EVERY_WRITE, is_write
from tests.long_runs import LONG
from tests.seeds import SEED

FAULTS = ("rejected", "lost", "outage")
LONG_SAMPLE = 3
DESTROY = ("destroy", "prod", "--yes")
Inject = Callable[[str, int], list[str]]
"""Schedules a fault at a call number, or none for "". Returns the calls since the last time."""


def _rehearse(
    commands: Commands, create: Sequence[str], inject: Inject, state: Callable[[], Any]
) -> tuple[Any, Any, list[str], list[str]]:
    """Return the states before and after an undisturbed `create`, and the calls of `create` and `destroy`."""
    empty = state()
    inject("", 0)
    commands.succeed(*create)
    creating, complete = inject("", 0), state()
    commands.succeed(*DESTROY)
    assert state() == empty
    return empty, complete, creating, inject("", 0)


def fail_at_every_write(
    commands: Commands, create: Sequence[str], inject: Inject, state: Callable[[], Any], *, fault: str
) -> None:
    """Fail each request that changes something once, and repeat `create` and then `destroy` until they succeed."""
    empty, complete, creating, destroying = _rehearse(commands, create, inject, state)
    for words, calls, expected in ((create, creating, complete), (DESTROY, destroying, empty)):
        for runs in range(1, 2 * len(_writes(calls))):
            inject(fault, EVERY_WRITE)
            if (done := commands.run(*words)).exit_code == 0:
                print(f"{fault}: {words[0]} took {runs} runs")
                assert (runs == 1) == (fault == "lost")
                break
            assert "injected" in done.output.lower(), done.output
        inject("", 0)
        assert (done.exit_code, state()) == (0, expected), done.output
        if words is create:
            commands.require_converged()


def fail_at_single_calls(
    commands: Commands, create: Sequence[str], inject: Inject, state: Callable[[], Any], *, fault: str
) -> None:
    """
    Fail one call of `create` and one of `destroy`. `state` summarizes all resources in the cloud.

    A quick run takes one write. A long run takes a sample of the writes and of the first read of each kind.
    """
    empty, complete, creating, destroying = _rehearse(commands, create, inject, state)
    if LONG:
        both = [
            sorted({*_writes(calls), *(calls.index(call) + 1 for call in calls)}) for calls in (creating, destroying)
        ]
        points = list(itertools.islice(zip(*map(itertools.cycle, both), strict=True), max(map(len, both))))
        points = random.Random(f"{fault} {SEED}").sample(points, min(len(points), LONG_SAMPLE))
    else:
        choose = random.Random(fault).choice
        points = [(choose(_writes(creating)), choose(_writes(destroying)))]
    for in_create, in_destroy in points:
        for words, number, expected in ((create, in_create, complete), (DESTROY, in_destroy, empty)):
            inject(fault, number)
            first = commands.run(*words)
            where = f"{fault} at {inject('', 0)[number - 1 : number]} ({number}):\n{first.output}"
            assert first.exit_code == 0 or fault != "lost", where
            if first.exit_code:
                again = commands.run(*words)
                assert again.exit_code == 0, where + again.output
            assert state() == expected, where
            if words is create:
                commands.require_converged()


def _writes(calls: Sequence[str]) -> list[int]:
    return [number for number, call in enumerate(calls, 1) if is_write(call)]
