"""Random histories of an application with data. tests/soak/test_data_histories.py runs many."""

import pytest

from tests.federations.simulated.data_generator import run_data_history


@pytest.mark.parametrize("seed", [13, 16, 187])
def test_a_history_holds_all_properties(seed):
    """In 187, the only backup is damaged, and the operator accepts the partly restored claim."""
    run_data_history(seed)
