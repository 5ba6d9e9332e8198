"""
Random histories with claims, bad revisions, restores and a tenant, against a whole federation in virtual time.

tests/soak runs more of them. To reproduce one, call `run_platform_history(number)`.
"""

from tests.federations.simulated.platform_history import run_platform_history


def test_no_data_is_deleted_no_budget_is_broken_and_no_tenant_exceeds_its_rights():
    run_platform_history(0)
