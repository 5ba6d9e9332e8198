"""Ten thousand attacks on the federation's name server all fail without the key."""

import pytest

from tests.integration.federation.dns_attackers import attack


@pytest.mark.timeout(600)
async def test_ten_thousand_forged_replayed_and_altered_messages_are_rejected() -> None:
    tried, succeeded = await attack(10_000, seed=43)
    assert not succeeded, succeeded[:3]
    assert tried.total() == 10_000
