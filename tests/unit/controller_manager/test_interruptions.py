"""
Controllers that are killed or see stale data converge to the same state as undisturbed ones.

This is a sample; tests/soak covers every write and many more connection faults.
"""

import functools

import pytest

from tests.fakes.controller_stories import STORIES, Story, differences, run_story
from tests.fakes.memory_api import Faults


@functools.cache
def reference(story: Story) -> tuple[tuple[str, ...], int]:
    """Return the final state of an undisturbed run and its number of writes."""
    state, writes, findings = run_story(story, [Faults()])
    assert findings == []
    return tuple(state), len(writes)


@pytest.mark.parametrize("share", [0.1, 0.4, 0.7])
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
def test_final_state_is_the_same_when_controllers_are_killed(story: Story, share: float) -> None:
    expected, writes = reference(story)

    outcome, _, findings = run_story(
        story, [Faults(dies_after=max(int(writes * share), 1)), Faults(dies_after=5), Faults()]
    )

    assert findings == []
    assert list(differences(expected, outcome)) == []


@pytest.mark.parametrize(("delay", "breaks"), [(3.0, 0.0), (0.5, 0.2)])
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
def test_final_state_is_the_same_when_events_are_late_lost_or_repeated(
    story: Story, delay: float, breaks: float
) -> None:
    expected, _ = reference(story)

    outcome, _, findings = run_story(story, [Faults(seed=1, delay=delay, breaks=breaks)])

    assert findings == []
    assert list(differences(expected, outcome)) == []
