"""Random histories of staged rollouts. tests/soak runs more of them, and checks that each property can fail."""

import pytest

from tests.unit.federation.rollout_history import run_rollout_history


@pytest.mark.parametrize("seed", [0, 2])
def test_stages_hold_failures_do_not_spread_and_revisions_keep_what_they_need(seed: int) -> None:
    run_rollout_history(seed)
