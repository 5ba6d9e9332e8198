"""
Runs `provision` as a subprocess and converts its errors to FederateError.

The federation depends only on the provisioner's output, one JSON object per line (`--json`), not on its code.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from cluster.cli_support.extras import install_command
from federation.errors import FederateError, UnfitHostError, UnreachableError, WrongInputError

Event = dict[str, Any]
ProgressCallback = Callable[[str], None]

_KINDS: dict[int, type[FederateError]] = {2: WrongInputError, 3: UnfitHostError, 4: UnreachableError}


def provision(arguments: Sequence[str], report: ProgressCallback) -> Event:
    """Like `run_provision`, for the commands of `provision federation`."""
    return run_provision(["federation", *arguments], report)


def run_provision(arguments: Sequence[str], report: ProgressCallback) -> Event:
    """
    Run `provision ARGUMENTS --json` and return its final event. Progress lines go to `report`.

    Raises WrongInputError, UnfitHostError, UnreachableError or FederateError according to the exit code, and
    KeyboardInterrupt if the subprocess was interrupted.
    """
    argv = [sys.executable, "-P", "-m", "provisioner", *arguments, "--json"]
    if (setpriv := shutil.which("setpriv")) is not None:
        # Kill the child with this process. Otherwise it would keep the lock and block the next run.
        argv = [setpriv, "--pdeathsig", "KILL", *argv]
    environment = {**os.environ, "HANSE_JSON_STREAM": "1"}  # otherwise some progress events go to stderr
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, env=environment) as child:
        assert child.stdout is not None  # noqa: S101 - stdout is a pipe
        last = read_events(child.stdout, report)
    if child.returncode in (130, -2, -15):
        raise KeyboardInterrupt
    if last.get("event") == "error":
        raise as_error(last)
    if not last:
        raise FederateError(
            "`provision` produced no output",
            why=f"it exited with code {child.returncode}",
            next_step=f"Install the operator's packages (`{install_command('operator')}`), then run again.",
        )
    return last


def read_events(lines: Iterable[str], report: ProgressCallback) -> Event:
    """Report progress and return the last event that is not a progress event, or {} if there is none."""
    last: Event = {}
    for line in lines:
        try:
            event = json.loads(line)
        except ValueError:
            report(line.rstrip())
            continue
        if message := progress(event):
            report(message)
        elif event.get("event") not in ("phase-started", "phase-failed"):
            last = event
    return last


def progress(event: Event) -> str:
    """Format a progress event as `provision` prints it. Return an empty string for other events."""
    at = f"{event.get('at', 0.0):6.1f} s  "
    if event.get("event") == "line":
        return at + (f"{event['host']}: " if event.get("host") else "") + str(event["text"])
    if event.get("event") == "phase-ended":
        return f"{at}{event['phase']} ({event['seconds']:.1f} s)"
    return ""


def as_error(event: Event) -> FederateError:
    kind = _KINDS.get(event["exit_code"], FederateError)
    if "faults" in event:
        return kind(f"{event['source']} is invalid", why=format_errors(event), next_step="Correct it, then run again.")
    prefix = f"{event['host']}: " if event.get("host") else ""
    return kind(f"{prefix}{event['what']}", why=event["why"], next_step=event["next_step"])


def format_errors(event: Event) -> str:
    """Format the validation errors with their locations."""
    reported = []
    for error in event["faults"]:
        path = "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in error["path"]).lstrip(".")
        location = f"line {error['line']}: " if error["line"] else ""
        reported.append(f"{location}{path}: {error['message']}" if path else f"{location}{error['message']}")
    return "; ".join(reported)
