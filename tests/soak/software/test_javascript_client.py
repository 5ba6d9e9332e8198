"""The official JavaScript client, @kubernetes/client-node, works in a Pod."""

import pytest

from tests.soak.software.clients import EXPECTED, run_client
from tests.soak.software.images import HERE, JAVASCRIPT_CLIENT

pytestmark = pytest.mark.timeout(3600)
NODE = ("node", "--disable-warning=MODULE_TYPELESS_PACKAGE_JSON")


def test_the_client_reads_writes_watches_and_streams(cluster):
    assert run_client(cluster, JAVASCRIPT_CLIENT, HERE / "javascript_client" / "steps.js", *NODE) == EXPECTED
