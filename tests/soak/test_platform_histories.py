"""Hundreds of histories with claims, bad revisions, restores and a tenant hold their properties."""

import os

import pytest

from tests.federations.simulated.platform_history import run_platform_history

HISTORIES = int(os.environ.get("HANSE_PLATFORM_HISTORIES", "300"))
FIRST = 1
"""The unit tests run history 0."""


@pytest.mark.parametrize("number", range(FIRST, FIRST + HISTORIES))
def test_no_data_is_deleted_no_budget_is_broken_and_no_tenant_exceeds_its_rights(number):
    run_platform_history(number)
