"""Containers see the same under Hanse's kubelet as under upstream's, and its endpoints have the same shape."""

import pytest

from tests.compare.containers.suite import SUITE
from tests.compare.replay import assert_replays


@pytest.mark.timeout(900)
async def test_containers_and_endpoints_are_upstreams() -> None:
    await assert_replays(SUITE)
