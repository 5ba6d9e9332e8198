"""Many generated histories of an operator's commands, on simulated hosts."""

import os

import pytest

from tests.operators.history import run_simulated
from tests.seeds import seeds

HISTORIES = int(os.environ.get("HANSE_OPERATOR_HISTORIES", "30"))


@pytest.mark.parametrize("seed", seeds(HISTORIES))
def test_nothing_is_lost_rejections_change_nothing_and_the_advice_heals(seed, tmp_path):
    run_simulated(seed, tmp_path / "site")
