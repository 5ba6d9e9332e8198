"""Draws, runs and shrinks the histories of a cluster with replicated volumes."""

import asyncio
import itertools
import math
import random
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from cluster.clock import monotonic
from tests.fakes import virtual_time
from tests.federations.simulated.repeatable import repeatable
from tests.replicas.events import EVENTS, Events
from tests.replicas.ledger import NOT_RECOVERED, Ledger, Violation
from tests.replicas.simulation import Simulation
from tests.replicas.worlds import Rule, Shape, World

_START = 1_800_000_000.0
_START_SECONDS = 190
"""A CronJob needs a few runs."""
_CALM_SECONDS, _RECOVERY_SECONDS = 30, 750
"""The second is longer than the time for which a full node is not tried again."""
_GAPS = (0.3, 1.5, 1.5, 3, 8, 25, 27, 45)
_DURATIONS = (2, 5, 15, 28, 40, 45, 70, 110)
_ROLES = ("source",) * 5 + ("replica",) * 3 + ("leader", "other", "front end")
_TRIALS = (
    ("cut_power", "source"),
    ("cut_power", "front end"),
    ("fail_disk", "source"),
    ("cut_outgoing", "source"),
    ("stop_kubelet", "front end"),
    ("drain", "source"),
)
"""Half of the histories end with one of these by itself, because a promise counts only while nothing else happens."""


class Step(NamedTuple):
    after: float
    """The seconds since the last step has begun."""
    event: str
    role: str = "source"
    seconds: float = 0


def draw(seed: int) -> tuple[World, list[Step]]:
    chance = random.Random(seed)
    nodes = chance.choice((2, 3, 3, 3, 4, 4, 5))
    masters = chance.choice((1, 3, 3)) if nodes > 2 else 1
    shape = chance.choices(list(Shape), (4, 3, 2, 1, 2, 3, 3, 2))[0]
    names = chance.choices(list(EVENTS), [weight for weight, _ in EVENTS.values()], k=chance.randint(2, 6))
    steps = [
        Step(round(chance.choice(_GAPS) * chance.uniform(0.5, 1.1), 2), name, *map(chance.choice, (_ROLES, _DURATIONS)))
        for name in names
    ]
    zones, has_front_end = chance.choice((0, 0, 2, 3)), chance.random() < 0.4
    rule = chance.choice(_rules_for(shape)).value
    if chance.random() < 0.5:
        begins = list(itertools.accumulate(step.after for step in steps))
        left = max(begin + step.seconds for begin, step in zip(begins, steps, strict=True)) - begins[-1]
        steps.append(Step(round(left + _CALM_SECONDS + 2, 2), *chance.choice(_TRIALS), 45))
    return World(nodes, masters, shape.value, zones, seed, rule, has_front_end), steps


def _rules_for(shape: Shape) -> list[Rule]:
    """Several Pods on one node cannot share a host port, and a template names the node of only one claim."""
    unfit = {Rule.HOST_PORT: shape in (Shape.SHARED, Shape.QUORUM), Rule.NODE_NAME: shape is Shape.QUORUM}
    rules = [rule for rule in Rule if not unfit.get(rule) and shape is not Shape.TWO_LARGE]
    return [*[Rule.NONE] * 4, *rules]


def run_history(world: World, steps: Sequence[tuple]) -> Ledger:
    """Raises Violation, with the story as a note."""
    with tempfile.TemporaryDirectory() as folder, repeatable(world.seed):
        return virtual_time.run(_run(world, [Step(*step) for step in steps], Path(folder)), _START)


async def _run(world: World, steps: list[Step], folder: Path) -> Ledger:
    simulation = Simulation(world, folder)
    ledger = Ledger(simulation)

    async def tick_until(is_done: Callable[[], bool], seconds: float) -> None:
        end = monotonic() + seconds
        while not is_done():
            if monotonic() > end:
                raise Violation(NOT_RECOVERED, ledger.unfinished())
            await asyncio.sleep(1)
            simulation.tick()
            ledger.tick()

    async with simulation.running():
        try:
            await tick_until(lambda: not ledger.unfinished(), _START_SECONDS)
            if world.rule == Rule.NODE_NAME:
                ledger.pin()
                pinned = monotonic() + 10
                await tick_until(lambda: monotonic() > pinned and not ledger.unfinished(), _START_SECONDS)
            happening = simulation.tasks.create_task(_happen(simulation, ledger, steps))
            await tick_until(happening.done, 2 * _RECOVERY_SECONDS)
            calm = monotonic() + 10  # for the requests that are still on their way
            await tick_until(lambda: monotonic() > calm and not ledger.unfinished(), _RECOVERY_SECONDS)
            ledger.check_writes()
        except Violation as violation:
            failure = violation
        else:
            return ledger
    failure.add_note("\n".join((*ledger.story, f"run_history({world}, {list(map(tuple, steps))})")))
    raise failure


async def _happen(simulation: Simulation, ledger: Ledger, steps: list[Step]) -> None:
    events, ends = Events(simulation, ledger), dict[int, float]()
    events.take_snapshot()

    async def happen(number: int, step: Step) -> None:
        node = events.node_for(step.role)
        events.is_calm = monotonic() > max(ends.values(), default=-math.inf) + _CALM_SECONDS
        ends[number], ledger.promises, ledger.front_end_promise = math.inf, {}, None
        ledger.note(f"{step.event} {node} ({step.role}) for {step.seconds} s")
        await EVENTS[step.event][1](events, node, step.seconds)
        ledger.note(f"end of {step.event} {node}")
        ends[number] = monotonic()

    async with asyncio.TaskGroup() as tasks:
        for number, step in enumerate(steps):
            await asyncio.sleep(step.after)
            tasks.create_task(happen(number, step))


def shrink(world: World, steps: list[Step], violation: Violation) -> Violation:
    """Remove steps while the history still breaks the same rule, and return the last violation."""
    for index in reversed(range(len(steps))):
        following = [step._replace(after=round(step.after + steps[index].after, 2)) for step in steps[index + 1 :][:1]]
        try:
            run_history(world, fewer := [*steps[:index], *following, *steps[index + 2 :]])
        except Violation as other:
            if other.rule == violation.rule:
                steps, violation = fewer, other
    return violation
