"""
Checks the history of sixteen clients on three apiservers for consistency while servers and etcd are killed and paused.
"""

from tests.histories.run import Settings, run


async def test_no_lost_stale_duplicate_or_reordered_results_under_kills_and_pauses() -> None:
    history, findings = await run(Settings(operations=5000, contests=2, interval=0.7))
    assert not findings
    assert history.trouble
    assert sum(op.status in (200, 201) for op in history.operations) > 1000
    assert any(session.live_at_end and session.events for session in history.watches)
