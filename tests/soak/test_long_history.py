"""A long history under kills and pauses, and a check that the checkers detect injected bugs."""

import os

import pytest

from tests.histories.planted import BUGS
from tests.histories.run import Settings, run
from tests.seeds import SEED

OPERATIONS = int(os.environ.get("HANSE_HISTORY_OPERATIONS", "8000"))
TRIES = 3


@pytest.mark.timeout(1200)
@pytest.mark.parametrize(("apiservers", "workers"), [(3, 1), (2, 3)], ids=["servers", "workers"])
async def test_long_history_has_no_violation(apiservers: int, workers: int) -> None:
    history, findings = await run(Settings(operations=OPERATIONS, apiservers=apiservers, workers=workers, seed=SEED))
    assert not findings
    assert len(history.operations) >= OPERATIONS - 16


@pytest.mark.timeout(300)
@pytest.mark.parametrize("bug", BUGS)
async def test_injected_bug_is_detected(bug: str) -> None:
    for seed in range(TRIES):
        settings = Settings(operations=1500, apiservers=2, seed=seed, trouble=False, bug=bug)
        if (await run(settings))[1]:
            return
    pytest.fail(f"{TRIES} histories with {bug} injected passed the checkers")
