"""Runs one group and measures it."""

import datetime as dt
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence

from tests.bench.figures import machine_cpu_seconds
from tests.groups.changes import current_commit
from tests.groups.group import ROOT, Group
from tests.groups.records import Record


def measure(command: Sequence[str], environment: Mapping[str, str], files: int = 0) -> Record | None:
    """Return None if the command fails."""
    commit, began, cpu_before = current_commit(), time.monotonic(), machine_cpu_seconds()
    if subprocess.run(command, cwd=ROOT, env={**os.environ, **environment}, check=False).returncode:
        return None
    return Record(
        seconds=max(1, round(time.monotonic() - began)),
        cpu_seconds=max(1, round(machine_cpu_seconds() - cpu_before)),
        files=files,
        passed_commit=commit,
        passed_time=f"{dt.datetime.now(dt.UTC):%Y-%m-%dT%H:%MZ}",
    )


def run_group(group: Group, environment: Mapping[str, str]) -> Record | None:
    files, environment = group.files(), {**group.environment, **environment}
    command = [sys.executable, "-m", "tests.run", *files, "-q", "--durations=10", *group.options]
    if not group.on_hosts:
        return measure(command, environment, len(files))
    from tests.machines.commands import used_commands

    with tempfile.NamedTemporaryFile("r", prefix="hanse-commands-") as log:
        environment |= {"HANSE_COMMAND_LOG": log.name, "PYTHONPATH": str(ROOT / "tests/machines/recording")}
        record = measure([sys.executable, "-m", "tests.machines.scratch_disk", *command], environment, len(files))
        if record is not None:
            record.commands.extend(used_commands(map(json.loads, log)))
    return record
