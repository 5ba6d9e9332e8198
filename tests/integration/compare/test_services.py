"""Services and host ports behave as they do with upstream's kube-proxy and the portmap plugin."""

import pytest

from tests.compare.replay import assert_replays, sample
from tests.compare.services.suite import SUITE
from tests.integration.network.namespaces import lacking
from tests.long_runs import long_run

pytestmark = [pytest.mark.needs_root, pytest.mark.skipif(bool(lacking()), reason=lacking())]
SAMPLE = (
    "tcp/balanced*/Cluster/both", "tcp/balanced-local/Local/*terminating", "udp/balanced/Cluster/none",
    "ipv6/balanced-local/Cluster/remote", "affinity/balanced/Cluster/both", "fields/ranges-node/balanced/local",
    "hints/own-zone/balanced", "change/moves/*", "restart/affinity/balanced/*", "host-port/unset/*",
    "host-port/127.0.0.1/TCP",
)  # fmt: skip


@pytest.mark.timeout(300)
async def test_sample_matches_upstream():
    await assert_replays(SUITE, sample(SUITE, SAMPLE))


@long_run
@pytest.mark.timeout(600)
async def test_all_scenarios_match_upstream():
    await assert_replays(SUITE)
