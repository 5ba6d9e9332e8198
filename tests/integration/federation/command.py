"""
Runs `federate` in the test's process, which saves a second of imports for each command.

The services that it starts are real processes. test_runbooks.py and test_registration_guide.py run the program itself.
"""

import concurrent.futures
import json
import subprocess
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from federation import cli


def run_federate(home: Path, *arguments: str) -> "subprocess.CompletedProcess[str]":
    """`home` is HANSE_HOME."""
    runner = CliRunner(env={"HANSE_HOME": str(home)}, catch_exceptions=False)
    with concurrent.futures.ThreadPoolExecutor(
        1
    ) as thread:  # the command starts an event loop, and the test may have one
        result = thread.submit(runner.invoke, cli.federate, arguments, prog_name="federate").result()
    return subprocess.CompletedProcess(arguments, result.exit_code, result.stdout, result.stderr)


def federate(home: Path, *arguments: str, code: int = 0) -> Any:
    """Check the command's exit code and return its JSON output."""
    done = run_federate(home, *arguments, "--json")
    assert done.returncode == code, (arguments, done.stdout, done.stderr)
    return json.loads(done.stdout.splitlines()[-1])
