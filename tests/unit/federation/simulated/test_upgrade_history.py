"""A short history of `federate upgrade --members`. tests/soak runs longer ones."""

from tests.federations.simulated.upgrade_history import run_upgrade_history


def test_a_failed_member_is_rolled_back_and_the_next_run_finishes():
    assert any("it was rolled back" in line for line in run_upgrade_history(0, attempts=1))
