"""Kill provisioning runs at two hundred points. Every command must converge when rerun and leave no partial state."""

import os
import pathlib

import pytest

from tests.kill_points.rounds import play

SEED = int(os.environ.get("HANSE_KILL_SEED", "1"))
HOME = pathlib.Path(os.environ.get("HANSE_KILL_HOME", "/var/tmp/hanse-kill-points"))
LIVES = {1: 16, 3: 4}
"""The number of cluster lifecycles to run per master count, each with about 12 kill points."""


@pytest.mark.timeout(4 * 3600)
@pytest.mark.parametrize("masters", LIVES)
def test_commands_converge_after_being_killed_at_any_point(masters: int) -> None:
    if os.geteuid() != 0:
        pytest.skip("machines need root: run as root")

    report = play(HOME, SEED, LIVES[masters], masters=masters)

    print(f"seed {SEED}", *report.lines(), sep="\n  ")
    assert report.findings == [], "\n".join(report.findings)
