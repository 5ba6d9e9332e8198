"""Random histories of an application with data hold their properties."""

import os

import pytest

from cluster.process.environment import collect_garbage_rarely
from tests.federations.simulated.data_generator import run_data_history
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(600)

HISTORIES = int(os.environ.get("HANSE_DATA_HISTORIES", "40"))


@pytest.mark.parametrize("number", seeds(HISTORIES))
def test_a_history_holds_all_properties(number):
    collect_garbage_rarely()
    run_data_history(number)
