"""Runs a history with all the checks that apply to it."""

import copy
import random
import tempfile
from dataclasses import replace
from pathlib import Path

from cluster.process.environment import collect_garbage_rarely
from tests.fakes import virtual_time
from tests.federations.simulated.generator.endings import expect_no_problems, expect_protected
from tests.federations.simulated.generator.histories import History
from tests.federations.simulated.generator.installation import installed
from tests.federations.simulated.generator.table import CHANGE, FAULT
from tests.federations.simulated.generator.world import World
from tests.federations.simulated.platform_history import START
from tests.federations.simulated.repeatable import repeatable
from tests.federations.simulated.stack import background


def run_history(history: History) -> list[str]:
    """Return the story. Raises AssertionError with the story if a property breaks."""
    collect_garbage_rarely()
    world = _run(history)
    if history.needs_no_group and world.outcome:
        single = _run(replace(history, shape=replace(history.shape, is_group=False)))
        world.story.lines += single.story.lines
        if single.outcome and single.outcome.get("lost Pods") == world.outcome.get("lost Pods"):
            outcomes = f"a group has the outcome {world.outcome}, and one namespace {single.outcome}"
            world.expect(world.outcome == single.outcome, outcomes)
            world.story.check()
    return world.story.lines


def _run(history: History) -> World:
    # On a tmpfs, backups do not depend on the real time, which decides the files that they read again.
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").is_dir() else None) as home,
        repeatable(history.seed),
    ):
        return virtual_time.run(_live(history, Path(home)), START)


async def _live(history: History, home: Path) -> World:
    shape = copy.deepcopy(history.shape)
    has_names = bool(shape.published) or any(line.startswith("publish") for line in history.lines)
    async with installed(home, history.seed, shape, has_twin=history.has_twin, has_names=has_names) as running:
        world = World(running, shape)
        world.tell(str(history))
        try:
            async with background(world.observe()), background(world.problems.observe()):
                await expect_protected(world)
                await world.until(lambda: False, 12)
                for event, line in zip(history.events, history.lines, strict=True):
                    # An event makes the same choices when the shrinker has removed others.
                    world.chance = random.Random(f"{history.seed} {line}")
                    world.story.has_faults |= event.kind == FAULT
                    world.story.is_calm = False
                    await world.until(lambda: world.has_api, 60 * (event.kind == CHANGE and bool(event.weight)))
                    await event.act(world, *event.complete(line.split()[1:], world.chance))
                    world.ledger.check_copies()
                    world.story.check()
            if "repair" in history.lines[-1:]:
                async with background(world.problems.observe()):
                    await expect_no_problems(world)
        except Exception as error:
            if not isinstance(error, AssertionError):
                error.add_note("\n".join(world.story.lines))
            raise
        finally:
            await world.stop()
    return world
