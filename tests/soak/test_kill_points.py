"""Kill provisioning runs at random points. Every command must converge when rerun and leave no partial state."""

import os
import pathlib

import pytest

from tests import seeds
from tests.kill_points.rounds import play

SEED = int(os.environ.get("HANSE_KILL_SEED", seeds.SEED))
HOME = pathlib.Path(os.environ.get("HANSE_KILL_HOME", "/var/tmp/hanse-kill-points"))
SECONDS = 60 * float(os.environ.get("HANSE_KILL_MINUTES", "2"))
"""No further cluster lifecycle starts after this time. Each has about 12 kill points."""
MOST_LIFECYCLES = 100
MASTERS = 1 if SEED % 2 else 3
"""One run has time for only one size."""


@pytest.mark.timeout(SECONDS + 3600)
def test_commands_converge_after_being_killed_at_any_point() -> None:
    if os.geteuid() != 0:
        pytest.skip("machines need root: run as root")

    report = play(HOME, SEED, MOST_LIFECYCLES, masters=MASTERS, seconds=SECONDS)

    print(f"seed {SEED}", *report.lines(), sep="\n  ")
    assert report.findings == [], "\n".join(report.findings)
    assert report.points > 0
