"""What runs these tests tries once more what failed, and leaves nothing behind, however it ends."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

from tests.waiting import TIMEOUT

PROGRAM = Path(__file__).parents[1] / "tried_twice.py"
QUICKLY = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
FAILS_ONCE = """
import pathlib, subprocess

def test_fails_once():
    subprocess.Popen(["sleep", "7654"], start_new_session=True)
    seen = pathlib.Path("seen")
    there = seen.exists()
    seen.touch()
    assert there
"""
WAITS = """
import pathlib, subprocess, time
import pytest

@pytest.fixture
def made():
    pathlib.Path("made").touch()
    yield
    time.sleep(0.2)
    pathlib.Path("made").rename("taken-away")

def test_waits(made):
    subprocess.run(["sleep", "7654"])
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    (tmp_path / "test_good.py").write_text("def test_good(): pass\n")
    return tmp_path


def sleeping(folder: Path) -> list[psutil.Process]:
    """What a test of that folder has started and left."""
    there = psutil.process_iter(["cmdline", "cwd"])
    return [one for one in there if (one.info["cmdline"], one.info["cwd"]) == (["sleep", "7654"], str(folder))]


def test_a_file_with_a_failure_is_tried_once_more(folder: Path) -> None:
    (folder / "test_once.py").write_text(FAILS_ONCE)

    argv = [sys.executable, PROGRAM, "-q"]
    done = subprocess.run(argv, env=QUICKLY, cwd=folder, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "Once more, what failed: test_once.py\n" in done.stdout
    assert done.stdout.endswith("1 passed in " + done.stdout.rpartition("1 passed in ")[2]), "the good one is not"
    assert "Left behind, and ended: sleep 7654" in done.stderr
    assert sleeping(folder) == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_run_takes_away_what_it_made(folder: Path, number: signal.Signals) -> None:
    (folder / "test_waits.py").write_text(WAITS)
    argv = [sys.executable, PROGRAM, "-q"]
    with subprocess.Popen(argv, env=QUICKLY, cwd=folder, stdout=subprocess.PIPE, text=True) as running:
        deadline = time.monotonic() + TIMEOUT
        while not sleeping(folder):
            assert time.monotonic() < deadline
            time.sleep(0.05)
        running.send_signal(number)
        said = running.communicate(timeout=40)[0]

    assert running.returncode == 2
    assert "Once more" not in said
    assert (folder / "taken-away").exists()
    assert sleeping(folder) == []
