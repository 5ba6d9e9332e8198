"""Thousands of random placement plans satisfy the invariants."""

import pytest

from tests.seeds import seeds
from tests.unit.federation.placement_cases import case, faults


@pytest.mark.timeout(1800)
def test_random_plans_satisfy_invariants() -> None:
    broken = {number: wrong for number in seeds(5000) if (wrong := faults(case(number)))}

    assert not broken, f"{len(broken)} cases, first {next(iter(broken.items()))}"
