"""
Random histories against the real placement controller: replicas are removed only after their replacements run.

tests/soak runs a hundred thousand of them. To reproduce one, call `run_history(number)`.
"""

import pytest

from tests.federations.simulated.history import run_history

EACH = 25


@pytest.mark.parametrize("first", range(0, 250, EACH))
def test_desired_replicas_are_never_removed(first: int) -> None:
    for number in range(first, first + EACH):
        run_history(number)


@pytest.mark.parametrize(
    "number",
    [
        1663,  # the first group loses its nodes, and its cluster keeps its replicas until the second group is ready
        2445,  # an unchanged Job in one of several groups
        21559,  # an autoscaler takes over a count that the user just set, and some replicas are still unplaced
        52041,  # the same, while one cluster has not seen its share: the other shares are added to it
        77388,  # the same, with duplicated replicas
    ],
)
def test_rare_histories_converge(number: int) -> None:
    run_history(number, wider=True)


def test_a_workload_that_scales_to_zero_can_move() -> None:
    for number in range(50, 50 + EACH):
        run_history(number, to_zero=True)
