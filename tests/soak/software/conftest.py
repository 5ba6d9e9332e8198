"""
Third-party programs on one cluster of two local machines. `images.py` builds their images from packages.

HANSE_TEST_KEEP=1 keeps the cluster and its images between runs. Prometheus is tested in tests/machines.
"""

import pytest

from tests.machines.conftest import operator as operator
from tests.soak.clusters import small_cluster


@pytest.fixture(scope="package")
def cluster(operator):
    with small_cluster(operator, 2):
        yield operator
