"""Fail a command at one cloud call, and check that running it again converges and that `destroy` leaves nothing."""

import random
from collections.abc import Callable, Sequence
from typing import Any

from tests.clouds.commands import Commands
from tests.long_runs import LONG

FAULTS = ("rejected", "lost", "outage")
DESTROY = ("destroy", "prod", "--yes")
Inject = Callable[[str, int], list[str]]
"""Schedules a fault at a call number, or none for "". Returns the calls since the last time."""


def fail_everywhere(
    commands: Commands,
    create: Sequence[str],
    inject: Inject,
    state: Callable[[], Any],
    *,
    fault: str,
    samples: int,
) -> None:
    """
    Inject the fault into `create` and `destroy`: at every call in `make soak`, and otherwise at a seeded sample.

    Args:
        state: Returns the number of resources of each kind in the cloud.
        samples: The size of the sample, which is drawn from the calls that change something.
    """
    empty = state()
    inject("", 0)
    commands.succeed(*create)
    creating, complete = inject("", 0), state()
    commands.succeed(*DESTROY)
    destroying = inject("", 0)
    assert state() == empty
    choose = random.Random(fault).sample
    if LONG:
        points = [(number + 1, number % len(destroying) + 1) for number in range(max(len(creating), len(destroying)))]
    else:
        points = list(zip(choose(_writes(creating), samples), choose(_writes(destroying), samples), strict=True))
    for in_create, in_destroy in points:
        for words, number, wanted in ((create, in_create, complete), (DESTROY, in_destroy, empty)):
            inject(fault, number)
            first = commands.run(*words)
            where = f"{fault} at {inject('', 0)[number - 1 : number]} ({number}):\n{first.output}"
            assert first.exit_code == 0 or fault != "lost", where
            if first.exit_code:
                again = commands.run(*words)
                assert again.exit_code == 0, where + again.output
            assert state() == wanted, where
            if words is create:
                commands.require_converged()


def _writes(calls: Sequence[str]) -> list[int]:
    reads = (":Describe", ":Get", ":List", ":Simulate", "GET ")
    return [number for number, call in enumerate(calls, 1) if not any(word in call for word in reads)]
