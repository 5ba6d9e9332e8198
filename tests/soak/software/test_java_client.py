"""The fabric8 client for Java works in a Pod."""

import pytest

from tests.soak.software.clients import EXPECTED, run_client
from tests.soak.software.images import HERE, JAVA_CLIENT, SPARK_JARS

pytestmark = pytest.mark.timeout(3600)
JAVA = ("java", "-XX:TieredStopAtLevel=1", "-Dlog4j2.level=WARN", "--class-path", f"{SPARK_JARS}/*")


def test_the_client_reads_writes_watches_and_streams(cluster):
    results = run_client(cluster, JAVA_CLIENT, HERE / "Steps.java", *JAVA)
    assert results == {**EXPECTED, "copied": "200000", "leader": "client"}
