"""Histories from the generator of tests/operators, with the same properties, on local machines."""

import os

import pytest

from tests.long_runs import long_run
from tests.operators.history import STEPS, Fault, Step, run_history
from tests.operators.real_site import real_site

pytestmark = [long_run, pytest.mark.timeout(3600)]

SEEDS = [int(seed) for seed in os.environ.get("HANSE_HISTORY_SEEDS", "3 6").split()]


def test_nodes_commands_leave_no_change_pending(operator):
    steps = [Step("undo_adding_masters"), Step("add_worker", Fault.KILL, "begun history-1/reserve")]
    with real_site(operator.home, "history") as site:
        team = run_history(site, 5, steps, size=(1, 0))

    print(*team.log, sep="\n")
    assert team.hosts("etcd") == ["history-1"]


@pytest.mark.parametrize("seed", SEEDS)
def test_a_history_on_real_hosts(operator, seed):
    with real_site(operator.home, "history") as site:
        team = run_history(site, seed, int(os.environ.get("HANSE_HISTORY_STEPS", STEPS)))

    print(*team.log, sep="\n")
