"""Generated applications that `federate protect` has protected survive what their status has promised."""

import os

import pytest

from cluster.process.environment import collect_garbage_rarely
from tests.federations.simulated.data_disasters import run_disaster
from tests.federations.simulated.data_groups import run_group
from tests.federations.simulated.data_protection import ProtectedShape, run_protected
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


@pytest.mark.parametrize(
    ("copy_seconds", "script"),
    [(5, ["undo_deletion namespace 20", "isolate_site bucket"]), (0, ["go_back 10", "lose_site"])],
    ids=["warm", "cold"],
)
def test_a_claim_that_a_program_has_added_holds_them_too(copy_seconds, script):
    collect_garbage_rarely()
    run_disaster(0, script, ProtectedShape(has_notebook=True, fencing=True, copy_seconds=copy_seconds))
