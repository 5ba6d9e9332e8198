"""Histories of fleet upgrades hold their properties, and each property fails without its safeguard."""

import os
from unittest import mock

import pytest

from federation.host.lifecycle.member_upgrade import MemberUpgrade
from tests.federations.simulated.upgrade_history import run_upgrade_history
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(600)

HISTORIES = int(os.environ.get("HANSE_UPGRADE_HISTORIES", "4"))


@pytest.mark.parametrize("number", seeds(HISTORIES))
def test_a_history_holds_all_properties(number):
    run_upgrade_history(number)


def test_a_member_that_is_just_returning_to_dns_is_drained_for_the_whole_ttl():
    run_upgrade_history(1586363)


@pytest.mark.parametrize(
    ("safeguard", "violation"), [("_drain", "while clients use it"), ("_roll_back", "in spite of the failure")]
)
def test_a_property_fails_without_its_safeguard(safeguard, violation):
    with mock.patch.object(MemberUpgrade, safeguard, return_value=""), pytest.raises(AssertionError, match=violation):
        run_upgrade_history(0, attempts=1)
