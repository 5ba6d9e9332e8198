"""Histories from the generator of tests/operators, with the same properties, on local machines."""

import os

import pytest

from tests.long_runs import long_run
from tests.operators.history import STEPS, run_history
from tests.operators.real_site import real_site

pytestmark = [long_run, pytest.mark.timeout(3600)]

SEEDS = [int(seed) for seed in os.environ.get("HANSE_HISTORY_SEEDS", "3 6").split()]


@pytest.mark.parametrize("seed", SEEDS)
def test_a_history_on_real_hosts(operator, seed):
    with real_site(operator.home, "history") as site:
        team = run_history(site, seed, int(os.environ.get("HANSE_HISTORY_STEPS", STEPS)))

    print(*team.log, sep="\n")
