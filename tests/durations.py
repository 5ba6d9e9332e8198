"""
A pytest plugin for tests/durations.json, which has the seconds that each slow test file takes in `make test`.

With several workers, the slowest files run first, so that the workers finish at about the same time.
`make test RECORD_DURATIONS=1` updates the file.
"""

import fcntl
import json
import os
from collections import Counter
from pathlib import Path

import pytest

FILE = Path(__file__).with_suffix(".json")
SLOW_SECONDS = 5


def pytest_configure(config: pytest.Config) -> None:
    if os.environ.get("RECORD_DURATIONS") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(config.rootpath))
        del os.environ["RECORD_DURATIONS"]  # some tests run pytest themselves


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hasattr(config, "workerinput"):  # without workers the order stays, because the machine tests depend on it
        seconds = json.loads(FILE.read_text())
        items.sort(key=lambda item: -seconds.get(_file_of(item.nodeid), 0))


def updated(stored: dict[str, int], measured: dict[str, float], root: Path) -> dict[str, int]:
    """Return the durations of the slow files that still exist."""
    seconds = {**stored, **measured}
    return {
        file: round(seconds[file])
        for file in sorted(seconds)
        if seconds[file] >= SLOW_SECONDS and (root / file).exists()
    }


def _file_of(test_id: str) -> str:
    return test_id.partition("::")[0]


class Recorder:
    def __init__(self, root: Path) -> None:
        self._root = root
        self._seconds = Counter[str]()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[_file_of(report.nodeid)] += report.duration

    def pytest_sessionfinish(self) -> None:
        with FILE.open("r+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)  # the groups of machine tests run concurrently
            seconds = updated(json.load(file), dict(self._seconds), self._root)
            file.seek(0)
            file.truncate()
            file.write(json.dumps(seconds, indent=2) + "\n")
