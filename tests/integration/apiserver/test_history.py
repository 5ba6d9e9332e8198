"""
Checks the history of sixteen clients on three apiservers for consistency while servers and etcd are killed and paused.
"""

from tests.histories.run import Settings, run
from tests.long_runs import LONG


async def test_no_lost_stale_duplicate_or_reordered_results_under_kills_and_pauses() -> None:
    history, findings = await run(Settings(operations=5000 if LONG else 1600, contests=2 if LONG else 1, interval=0.4))
    assert not findings
    assert history.trouble
    assert sum(op.status in (200, 201) for op in history.operations) > 300
    assert any(session.live_at_end and session.events for session in history.watches)


async def test_workers_of_one_server_are_consistent_while_they_are_killed_and_paused() -> None:
    settings = Settings(operations=1200 if LONG else 640, apiservers=1, workers=2, contests=1, interval=0.1, seed=3)
    history, findings = await run(settings)
    assert not findings
    assert history.trouble
    assert sum(op.status in (200, 201) for op in history.operations) > 100
