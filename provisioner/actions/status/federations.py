"""Summarize a federation's members and placements. The provisioner must not import `federate`, so it runs it."""

import json
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from provisioner.actions.status.advice import Advice
from provisioner.actions.status.overview import Health, Summary
from provisioner.errors import HostUnreachableError
from provisioner.state import FEDERATION

TIMEOUT = 120  # seconds


def federation_names(home: Path) -> list[str]:
    """Return the federations that `federate` knows, including those that run on this machine."""
    return sorted(path.parent.name for path in home.glob("federations/[!.]*/federation.json"))


def read_federation(name: str) -> Summary:
    """Blocks."""
    argv, command = [sys.executable, "-P", "-m", "federation", "status", name, "--json"], f"federate status {name}"
    try:
        result = subprocess.run(argv, input="", capture_output=True, text=True, check=False, timeout=TIMEOUT)
        report = json.loads(result.stdout)
    except (subprocess.TimeoutExpired, ValueError):
        return Summary(FEDERATION, name, Health.UNKNOWN, (Advice(command, "`federate` did not report a status."),))
    return summarize_federation(name, report)


def summarize_federation(name: str, report: Mapping[str, Any]) -> Summary:
    """`report` is the output of `federate status --json`. Pure."""
    command = f"federate status {name}"
    if report.get("event") == "error":
        advice = Advice(command, f"{report['what']}: {report['why'].rstrip('.')}.", report["next_step"])
        is_unreachable = report["exit_code"] == HostUnreachableError.exit_code
        return Summary(FEDERATION, name, Health.UNREACHABLE if is_unreachable else Health.UNKNOWN, (advice,))
    stopped = [service for service, pid in report["services"].items() if not pid]
    faults = [Advice(f"federate init {name}", f"Services are not running: {', '.join(stopped)}.")] if stopped else []
    problems = [
        Advice(problem["command"] or command, problem["message"])
        for problem in report["problems"]
        if problem["severity"] != "info" and not problem["acknowledged"]
        if not problem["ofControlPlane"]  # the caller checks the hosts itself
    ]
    return Summary(FEDERATION, name, Health.UNHEALTHY if stopped else Health.HEALTHY, (*faults, *problems))
