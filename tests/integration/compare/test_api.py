"""The API server responds to unusual requests as upstream's did."""

import pytest

from tests.compare.api.suite import SUITE
from tests.compare.replay import assert_replays


@pytest.mark.timeout(600)
async def test_responses_are_upstreams() -> None:
    await assert_replays(SUITE)
