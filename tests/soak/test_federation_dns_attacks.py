"""Hundreds of attacks on the federation's name server all fail without the key."""

import pytest

from tests.integration.federation.dns_attackers import attack
from tests.seeds import SEED


@pytest.mark.timeout(600)
async def test_forged_replayed_and_altered_messages_are_rejected() -> None:
    tried, succeeded = await attack(500, seed=SEED)
    assert not succeeded, succeeded[:3]
    assert tried.total() == 500
