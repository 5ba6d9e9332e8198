"""
Random histories with claims, bad revisions, restores and a tenant, against a whole federation in virtual time.

tests/soak runs more of them. To reproduce one, call `run_platform_history(number)`.
"""

import pytest

from tests.federations.simulated.platform_process import run_platform_history
from tests.long_runs import long_run


@pytest.mark.parametrize("number", [0, pytest.param(1, marks=long_run)])
def test_no_data_is_deleted_no_budget_is_broken_and_no_tenant_exceeds_its_rights(number):
    run_platform_history(number)
