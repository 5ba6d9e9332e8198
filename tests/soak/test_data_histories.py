"""Generated histories of applications with data hold all the properties that apply to them."""

import os

import pytest

from tests.federations.simulated.generator.histories import draw_history
from tests.federations.simulated.generator.run import run_history
from tests.seeds import seeds


@pytest.mark.timeout(600)
@pytest.mark.parametrize("number", seeds(int(os.environ.get("HANSE_DATA_HISTORIES", "120"))))
def test_a_history_holds_all_properties(number):
    run_history(draw_history(number))
