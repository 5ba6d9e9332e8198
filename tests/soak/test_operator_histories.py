"""Many generated histories of an operator's commands, on simulated hosts."""

import os

import pytest

from tests.operators.history import run_simulated

HISTORIES = int(os.environ.get("HANSE_OPERATOR_HISTORIES", "200"))


@pytest.mark.parametrize("seed", range(1, HISTORIES + 1))
def test_nothing_is_lost_rejections_change_nothing_and_the_advice_heals(seed, tmp_path):
    run_simulated(seed, tmp_path / "site")
