"""After a run is killed at any point, `provision status` shows the command that completes it."""

import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kill_points.stubbed import StubbedSite
from tests.long_runs import LONG

SEED = int(os.environ.get("HANSE_KILL_SEED", "1"))
COMMANDS = (
    "provision nodes add c --inventory {folder}/w2.yaml",
    "provision nodes remove c w1",
    "provision nodes replace c m2 --inventory {folder}/m4.yaml",
    "provision upgrade c --to 3333333333333333",
    "provision upgrade c --back",
    "provision certs rotate c",
    "provision certs rotate-ca c",
    "provision secrets rotate-key c",
    "provision os-update c",
    "provision etcd restore c",
)
POINTS_EACH = 2 if LONG else 1


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("site")


@pytest.fixture(scope="module")
def site(folder: Path) -> Iterator[StubbedSite]:
    stubbed_site = StubbedSite(folder)
    with stubbed_site.stubbed():
        yield stubbed_site


@pytest.mark.parametrize("command", COMMANDS)
def test_status_shows_the_command_that_completes_a_killed_run(site: StubbedSite, folder: Path, command: str) -> None:
    typed = command.format(folder=folder)
    points = random.Random(f"{SEED} {command}").sample(range(1, site.edges(typed) + 1), POINTS_EACH)
    in_the_end = [entry["command"] for entry in site.unfinished()]  # CA rotation needs one more manual step

    for point in points:
        where = f"killed at edge {point}"
        site.renew()
        assert site.run(typed, f"#{point}=kill").code == -9, where
        reported = site.unfinished()
        if not reported:
            assert set(site.did()) <= {"snapshot"}, f"{where}: status does not report the unfinished work"
            reported = [{"command": typed}]
        for operation in reported:
            ended = site.run(operation["command"])
            assert ended.code == 0, f"{where}: `{operation['command']}`: {ended.out}"
        assert [entry["command"] for entry in site.unfinished()] == in_the_end, where
