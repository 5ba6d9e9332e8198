"""A few chaos rounds with real processes."""

from tests.federations.chaos.run import run

ROUNDS = 3


async def test_invariants_hold_after_chaos() -> None:
    report = await run(seed=4, rounds=ROUNDS, seconds=2.0)
    assert not report.findings, "\n".join([*report.lines(), report.logs])
    assert report.rounds == ROUNDS
    assert report.writes["apply"]
