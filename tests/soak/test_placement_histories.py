"""In thousands of histories of members, policies and workloads, no desired object is ever deleted."""

import os
import signal
from concurrent.futures import ProcessPoolExecutor

import pytest

from tests.federations.simulated.history import run_history
from tests.seeds import seeds

HISTORIES = int(os.environ.get("HANSE_HISTORIES", "1000"))
FIRST = int(os.environ.get("HANSE_FIRST_HISTORY", 999 + seeds(HISTORIES).start))
"""The unit tests cover the earlier histories."""
EACH = 200
LONGEST = 60
"""CPU seconds after which a history counts as hung. One normally takes a few hundredths of a second."""


def _give_up(*_: object) -> None:
    raise SystemExit  # the only exception that stops an event loop from inside


def _run(first: int) -> str:
    """Run a batch of histories and return the first failure, or an empty string."""
    signal.signal(signal.SIGVTALRM, _give_up)
    for number in range(first, first + EACH):
        signal.setitimer(signal.ITIMER_VIRTUAL, LONGEST)
        try:
            run_history(number, wider=True)
        except AssertionError as error:
            return str(error)
        except SystemExit:
            return f"history {number} does not end"
        finally:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
    return ""


@pytest.mark.timeout(1200)
def test_no_desired_object_is_deleted() -> None:
    with ProcessPoolExecutor() as pool:
        wrong = [text for text in pool.map(_run, range(FIRST, FIRST + HISTORIES, EACH)) if text]
    assert not wrong, f"{len(wrong)} groups of {EACH} went wrong:\n" + "\n\n".join(wrong[:3])


@pytest.mark.timeout(600)
def test_no_desired_object_is_deleted_when_autoscalers_scale_to_zero() -> None:
    for number in range(500):
        run_history(number, to_zero=True)
