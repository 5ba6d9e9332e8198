"""The controllers and the scheduler do what upstream's did in the recorded histories."""

import pytest

from tests.compare.controllers.suite import SUITE as CONTROLLERS
from tests.compare.replay import assert_replays
from tests.compare.scheduler.suite import SUITE as SCHEDULER


@pytest.mark.timeout(600)
async def test_controllers_match_upstream() -> None:
    await assert_replays(CONTROLLERS)


async def test_scheduler_matches_upstream() -> None:
    await assert_replays(SCHEDULER)
