"""Generated applications that `federate protect` has protected survive what their status has promised."""

import os

import pytest

from cluster.process.environment import collect_garbage_rarely
from tests.federations.simulated.data_groups import run_group
from tests.federations.simulated.data_protection import run_protected
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(600)


@pytest.mark.parametrize("number", seeds(int(os.environ.get("HANSE_DATA_HISTORIES", "15"))))
def test_a_history_holds_all_properties(number):
    collect_garbage_rarely()
    run_protected(number)


@pytest.mark.parametrize("number", seeds(int(os.environ.get("HANSE_DATA_HISTORIES", "8"))))
def test_a_history_of_two_namespaces_holds_them_too(number):
    collect_garbage_rarely()
    run_group(number)
