"""The zone cannot be obtained without the key, however legitimate messages are tampered with."""

from tests.integration.federation.dns_attackers import ATTACKS, attack


async def test_forged_replayed_and_tampered_messages_are_rejected() -> None:
    tried, succeeded = await attack(1000, seed=42)
    assert not succeeded, succeeded[:3]
    assert set(tried.values()) == {1000 // len(ATTACKS)}
