"""Cluster DNS answers as CoreDNS does."""

import pytest

from tests.compare.dns.suite import SUITE
from tests.compare.replay import assert_replays
from tests.integration.network.namespaces import lacking

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking()), reason=lacking())]


@pytest.mark.timeout(300)
async def test_all_scenarios_match_upstream():
    await assert_replays(SUITE)
