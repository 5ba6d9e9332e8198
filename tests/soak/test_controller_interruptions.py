"""Run each scenario with the controllers killed after each write, and over many unreliable connections."""

import os
import random

import pytest

from tests import seeds
from tests.fakes.controller_stories import STORIES, Story, differences, run_story
from tests.fakes.memory_api import Faults

SEED = int(os.environ.get("HANSE_CONTROLLERS_SEED", seeds.SEED))
CONNECTIONS = 20


@pytest.mark.timeout(7200)
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
def test_scenario_converges_wherever_controllers_are_killed(story: Story) -> None:
    expected, writes, _ = run_story(story, [Faults()])
    wrong = []
    for number, write in enumerate(writes, 1):
        outcome, _, findings = run_story(story, [Faults(dies_after=number), Faults()])
        wrong += [f"killed after {number}, {write}: {what}" for what in (*findings, *differences(expected, outcome))]

    assert wrong == [], "\n".join(wrong)


@pytest.mark.timeout(7200)
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
def test_scenario_converges_over_unreliable_connections(story: Story) -> None:
    expected, _, _ = run_story(story, [Faults()])
    chance = random.Random(SEED)
    wrong = []
    for _ in range(CONNECTIONS):
        faults = Faults(
            chance.randrange(2**32), chance.choice([0, 7, 40]), chance.uniform(0, 5), chance.uniform(0, 0.3)
        )
        outcome, _, findings = run_story(story, [faults, Faults(faults.seed, 0, faults.delay, faults.breaks)])
        wrong += [f"{faults}: {what}" for what in (*findings, *differences(expected, outcome))]

    assert wrong == [], "\n".join(wrong)
