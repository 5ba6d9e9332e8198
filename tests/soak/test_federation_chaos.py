"""Rounds of federation chaos: no object is lost, resurrected or duplicated, and no foreign one changed."""

import os

import pytest

from tests import seeds
from tests.federations.chaos.run import CONVERGENCE_TIMEOUT, run

ROUNDS = int(os.environ.get("HANSE_CHAOS_ROUNDS", "8"))
SEED = int(os.environ.get("HANSE_CHAOS_SEED", seeds.SEED))
FIRST = int(os.environ.get("HANSE_CHAOS_FIRST", "0"))
SECONDS = float(os.environ.get("HANSE_CHAOS_PATIENCE", CONVERGENCE_TIMEOUT))
"""The convergence timeout per round. Raise it on a busy machine; passing rounds do not wait for it."""


@pytest.mark.timeout(1800)
async def test_chaos_rounds_converge() -> None:
    report = await run(SEED, ROUNDS, first=FIRST, converge_seconds=SECONDS, workloads=True)
    print(f"seed {SEED}", *report.lines(), sep="\n  ")
    assert not report.findings, "\n".join([*report.lines(), report.logs])
