"""Runs one group and measures it."""

import datetime as dt
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import IO

from tests.bench.figures import machine_cpu_seconds
from tests.groups.changes import current_commit, tracked_files
from tests.groups.coverage import folder_of, shortened
from tests.groups.group import ROOT, Group
from tests.groups.records import Record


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


def measure(
    command: Sequence[str], environment: Mapping[str, str], files: int = 0, output: IO[str] | None = None
) -> Record | None:
    """Return None if the command fails."""
    commit, began, cpu_before = current_commit(), time.monotonic(), machine_cpu_seconds()
    environment = {**os.environ, **environment}
    if subprocess.run(command, cwd=ROOT, env=environment, stdout=output, stderr=output, check=False).returncode:
        return None
    return Record(
        seconds=max(1, round(time.monotonic() - began)),
        cpu_seconds=max(1, round(machine_cpu_seconds() - cpu_before)),
        files=files,
        passed_commit=commit,
        passed_time=f"{dt.datetime.now(dt.UTC):%Y-%m-%dT%H:%MZ}",
    )


def run_group(
    group: Group, environment: Mapping[str, str], *, is_recorded: bool = True, output: IO[str] | None = None
) -> Record | None:
    """With `is_recorded`, the record also says what the group has used."""
    files, environment = group.files(), {**group.environment, **environment}
    command = [sys.executable, "-m", "tests.run", *files, "-q", "--durations=10", *group.options]
    if group.on_hosts:
        command = [sys.executable, "-m", "tests.machines.scratch_disk", *command]
    elif not is_recorded:
        return measure(command, environment, len(files), output)
    with tempfile.NamedTemporaryFile("r", prefix="hanse-run-") as log:
        environment |= {"HANSE_RUN_LOG": log.name, "PYTHONPATH": str(ROOT / "tests/groups/recording")}
        record, entries = measure(command, environment, len(files), output), list(map(json.loads, log))
    if record is None:
        return None
    used = {*(entry for entry in entries if isinstance(entry, str)), *map(folder_of, files)}
    if group.on_hosts:
        from tests.machines.commands import used_commands

        record.commands.extend(used_commands(entry for entry in entries if isinstance(entry, list)))
    return replace(record, covers=" ".join(shortened(used, tracked_files())))
