"""Under harmless events, a protected application is never worse off than its unprotected twin."""

import os

import pytest

from cluster.process.environment import collect_garbage_rarely
from tests.federations.simulated.data_twins import run_twins
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(600)


@pytest.mark.parametrize("number", seeds(int(os.environ.get("HANSE_DATA_HISTORIES", "50"))))
def test_a_history_holds_all_properties(number):
    collect_garbage_rarely()
    run_twins(number)
