"""The controllers and the scheduler do what upstream's did in the recorded histories."""

import pytest

from tests.compare.controllers.histories import covering_histories
from tests.compare.controllers.suite import SUITE as CONTROLLERS
from tests.compare.replay import assert_replays
from tests.compare.scheduler.suite import SUITE as SCHEDULER
from tests.long_runs import long_run


@pytest.mark.timeout(600)
async def test_controllers_match_upstream_in_every_kind_of_step() -> None:
    await assert_replays(CONTROLLERS, covering_histories())


@long_run
@pytest.mark.timeout(900)
async def test_controllers_match_upstream_in_all_histories() -> None:
    await assert_replays(CONTROLLERS)


@pytest.mark.timeout(600)
async def test_scheduler_matches_upstream() -> None:
    await assert_replays(SCHEDULER)
