"""Random histories of applications with data. tests/soak/test_*_histories.py and test_data_disasters.py run many."""

import pytest

from tests.federations.simulated.data_disasters import run_disaster
from tests.federations.simulated.data_generator import run_data_history
from tests.federations.simulated.data_twins import run_twins


@pytest.mark.parametrize("seed", [13, 16, 187])
def test_a_history_holds_all_properties(seed):
    """In 187, the only backup is damaged, and the operator accepts the partly restored claim."""
    run_data_history(seed)


def test_retained_delete_keeps_the_writes_that_a_restore_has_just_set_aside():
    script = ["lose_volume", "wait 5", *["delete_retained", "wait 0.5"] * 16]
    story = run_data_history(0, script, warm=False, pulls=False)
    assert any("restored backup" in line for line in story)


@pytest.mark.parametrize("seed", [4, 5])
def test_a_generated_application_survives_as_its_status_has_promised(seed):
    run_disaster(seed)


def test_a_protected_application_is_no_worse_off_than_its_twin():
    story = run_twins(18, ["sleeping_federation 60", "absent_bucket 40"])
    assert any("the protected application serves" in line for line in story)
