"""A hundred thousand random placement plans satisfy the invariants."""

import pytest

from tests.unit.federation.placement_cases import case, faults


@pytest.mark.timeout(1800)
def test_hundred_thousand_random_plans_satisfy_invariants() -> None:
    broken = {number: wrong for number in range(100_000) if (wrong := faults(case(number)))}

    assert not broken, f"{len(broken)} cases, first {next(iter(broken.items()))}"
