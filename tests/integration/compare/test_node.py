"""The life cycle of Pods on Hanse's kubelet, against the recording of upstream's."""

import pytest

from tests.compare.node.suite import SUITE, quick_scenarios
from tests.compare.replay import assert_replays
from tests.long_runs import long_run


@pytest.mark.timeout(900)
async def test_life_cycle_matches_upstream():
    await assert_replays(SUITE, quick_scenarios())


@long_run
@pytest.mark.timeout(1800)
async def test_all_life_cycle_scenarios_match_upstream():
    await assert_replays(SUITE)
