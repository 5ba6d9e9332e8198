"""A suite: scenarios that run on Hanse's components and on upstream's, and what is observed of each."""

import hashlib
import json
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

Side = Literal["hanse", "upstream"]
Observations = Mapping[str, Any]
"""Normalized JSON by scenario name. It must not depend on timing or on the machine."""

SUITES_FOLDER = Path(__file__).parent


class ComparisonError(Exception):
    """The comparison cannot be made. The message says what to do."""


@dataclass(frozen=True)
class Scenario:
    name: str
    input: Any
    """JSON that determines the scenario. A recording is valid only for the input that it was made with."""

    @property
    def digest(self) -> str:
        return hashlib.sha256(json.dumps(self.input, sort_keys=True).encode()).hexdigest()[:16]


@dataclass(frozen=True)
class Suite:
    """The value of `SUITE` in tests/compare/NAME/suite.py."""

    name: str
    scenarios: Callable[[], Sequence[Scenario]]
    observe: Callable[[Side, Sequence[Scenario]], Awaitable[Observations]]
    """Starts the programs of one side and runs the scenarios on them."""

    @property
    def folder(self) -> Path:
        return SUITES_FOLDER / self.name


async def observe(suite: Suite, side: Side, scenarios: Sequence[Scenario]) -> Observations:
    """Run scenarios on one side. Returns plain JSON, as a recording would."""
    observations = await suite.observe(side, scenarios)
    if missing := [scenario.name for scenario in scenarios if scenario.name not in observations]:
        raise ComparisonError(f"the suite {suite.name} observed nothing on {side} for {', '.join(missing)}")
    return json.loads(json.dumps({scenario.name: observations[scenario.name] for scenario in scenarios}))


def upstream_program(name: str) -> str:
    """Return the path of one of upstream's programs."""
    path = shutil.which(name)
    if path is None:
        raise ComparisonError(
            f"{name} is not on the PATH; conda-forge's kubernetes-node, kubernetes-server or coredns provides it"
        )
    return path
