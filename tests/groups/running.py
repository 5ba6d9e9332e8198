"""Runs one group."""

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import IO

from tests.groups.group import ROOT, Group


def job_environment(number: int) -> dict[str, str]:
    """Give each further job its own home, from which its machines and networks get their names. All share the cache."""
    if number == 0:
        return {}
    first = Path(os.environ["HANSE_TEST_HOME"]).absolute()
    home = Path(f"{first}-{number + 1}")
    for folder in (first / "cache", home):
        folder.mkdir(parents=True, exist_ok=True)
    if not (home / "cache").exists():
        (home / "cache").symlink_to(first / "cache")
    return {"HANSE_TEST_HOME": str(home)}


@contextlib.contextmanager
def collected_output(name: str) -> Iterator[IO[str]]:
    """Print a group's output when it ends, so that it does not mix with that of another group."""
    with tempfile.NamedTemporaryFile("a+", prefix=f"hanse-{name}-", suffix=".log", errors="replace") as output:
        print(f"Until {name} ends, its output is in {output.name}", flush=True)
        try:
            yield output
        finally:
            output.seek(0)
            print(f"Output of {name}:\n{output.read()}", flush=True)


def run_recording_pages(
    group: Group, environment: Mapping[str, str], output: IO[str] | None, rounds: int
) -> tuple[bool, list[str]]:
    """Return whether every round passed, and the pages and test modules that the tests used."""
    with tempfile.NamedTemporaryFile("r", prefix="hanse-pages-") as pages:
        options = (*group.options, "-p", "tests.groups.opened_pages", f"--opened-pages={pages.name}")
        passed = all(run_group(replace(group, options=options), environment, output) for _ in range(rounds))
        return passed, sorted(set(pages.read().splitlines()))


def run_group(group: Group, environment: Mapping[str, str], output: IO[str] | None = None) -> bool:
    """Run the group's tests, and return whether they passed."""
    command = [sys.executable, "-m", "tests.run", *group.files(), "-q", "--durations=10", *group.options]
    if group.on_hosts:
        command = [sys.executable, "-m", "tests.machines.scratch_disk", *command]
    environment = {**os.environ, **group.environment, **environment}
    return subprocess.call(command, cwd=ROOT, env=environment, stdout=output, stderr=output) == 0
