"""Find the differences between two observations, and separate those that are accepted."""

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from tests.compare.suite import ComparisonError, Observations

ABSENT = "<absent>"
_SHOWN_CHARACTERS = 600


@dataclass(frozen=True)
class Difference:
    scenario: str
    path: str
    """Keys and list indexes, joined by dots."""
    upstream: Any
    hanse: Any

    def __str__(self) -> str:
        upstream, hanse = (json.dumps(value)[:_SHOWN_CHARACTERS] for value in (self.upstream, self.hanse))
        return f"{self.scenario}: {self.path}\n    upstream: {upstream}\n    hanse:    {hanse}"


@dataclass(frozen=True)
class Accepted:
    """An entry of accepted.yaml. In both patterns, `*` matches any text."""

    scenarios: str
    path: str
    reason: str

    def covers(self, difference: Difference) -> bool:
        return matches(self.scenarios, difference.scenario) and matches(self.path, difference.path)


@dataclass(frozen=True)
class Report:
    scenarios: int
    unexpected: Sequence[Difference]
    accepted: Sequence[Difference]
    obsolete: Sequence[Accepted]
    """Entries that cover no difference although all their scenarios ran."""

    @property
    def passed(self) -> bool:
        return not self.unexpected and not self.obsolete

    def __str__(self) -> str:
        obsolete = [f"accepted.yaml: no difference matches {entry.scenarios}: {entry.path}" for entry in self.obsolete]
        summary = f"{self.scenarios} scenarios, {len(self.unexpected)} differences, {len(self.accepted)} accepted"
        return "\n".join([*map(str, self.unexpected), *obsolete, summary])


def matches(pattern: str, text: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text, re.DOTALL) is not None


def differences(scenario: str, upstream: Any, hanse: Any, path: tuple[str, ...] = ()) -> Iterator[Difference]:
    """Yield the smallest parts that differ. Lists of different lengths differ as a whole."""
    if isinstance(upstream, dict) and isinstance(hanse, dict):
        for key in sorted(upstream.keys() | hanse.keys()):
            yield from differences(scenario, upstream.get(key, ABSENT), hanse.get(key, ABSENT), (*path, key))
    elif isinstance(upstream, list) and isinstance(hanse, list) and len(upstream) == len(hanse):
        for index, items in enumerate(zip(upstream, hanse, strict=True)):
            yield from differences(scenario, *items, (*path, str(index)))
    elif upstream != hanse or isinstance(upstream, bool) != isinstance(hanse, bool):
        yield Difference(scenario, ".".join(path), upstream, hanse)


def compare(
    upstream: Observations, hanse: Observations, accepted: Sequence[Accepted], not_run: Iterable[str] = ()
) -> Report:
    """Compare the scenarios in `hanse`. `not_run` names the other scenarios of the suite."""
    unexpected, covered, unused = [], [], set(accepted)
    for name, observation in hanse.items():
        for difference in differences(name, upstream[name], observation):
            entries = {entry for entry in accepted if entry.covers(difference)}
            (covered if entries else unexpected).append(difference)
            unused -= entries
    for name in not_run:
        unused -= {entry for entry in unused if matches(entry.scenarios, name)}
    return Report(len(hanse), unexpected, covered, [entry for entry in accepted if entry in unused])


def load_accepted(folder: Path) -> list[Accepted]:
    """Read a suite's accepted.yaml. A suite without that file accepts no difference."""
    file = folder / "accepted.yaml"
    entries = yaml.safe_load(file.read_text()) or [] if file.exists() else []
    for entry in entries:
        if set(entry) != {"scenarios", "path", "reason"} or not entry["reason"]:
            raise ComparisonError(f"{file}: an entry needs scenarios, path and reason, and nothing else: {entry}")
    return [Accepted(**entry) for entry in entries]
