"""Store what upstream's programs did, so that `make test` can compare without them."""

import json
import lzma
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.compare.suite import ComparisonError, Observations, Scenario, Suite


def recorded(suite: Suite, scenarios: Sequence[Scenario]) -> Observations:
    """Return upstream's observations. Raises ComparisonError if a scenario is new or has changed since."""
    entries = _read(suite)
    if outdated := [
        scenario.name for scenario in scenarios if entries.get(scenario.name, {}).get("input") != scenario.digest
    ]:
        raise ComparisonError(
            f"the recording has no result for the current input of {', '.join(outdated)}; "
            f"run `python -m tests.compare {suite.name} --record`"
        )
    return {scenario.name: entries[scenario.name]["observation"] for scenario in scenarios}


def record(suite: Suite, observations: Observations) -> None:
    """Replace the observations of these scenarios, and drop those of scenarios that the suite no longer has."""
    previous, entries = _read(suite), {}
    for scenario in suite.scenarios():
        if scenario.name in observations:
            entries[scenario.name] = {"input": scenario.digest, "observation": observations[scenario.name]}
        elif scenario.name in previous:
            entries[scenario.name] = previous[scenario.name]
    _file(suite).write_bytes(lzma.compress(json.dumps(entries, sort_keys=True, indent=1).encode()))


def _read(suite: Suite) -> dict[str, Any]:
    file = _file(suite)
    return json.loads(lzma.decompress(file.read_bytes())) if file.exists() else {}


def _file(suite: Suite) -> Path:
    return suite.folder / "upstream.json.xz"
