"""The results of the groups that ran in this checkout. Git ignores their file, which has a line for each result."""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from tests.groups.group import ROOT
from tests.groups.source import Source

FILE = ROOT / ".test-results.jsonl"


@dataclass(frozen=True)
class Result:
    group: str
    passed: bool
    seed: int
    source: str
    """The digest of the code and of `pages`. It is empty if they are unknown, or changed during the run."""
    pages: Sequence[str] = ()
    """The pages and the test modules that the tests used."""

    def is_pass_of(self, source: Source) -> bool:
        return self.passed and bool(self.source) and self.source == source.digest(self.pages)


def read_results(path: Path = FILE) -> dict[str, Result]:
    """Return the last result of each group. Exits if a line is damaged, because it may have been a failure."""
    results = {}
    for number, line in enumerate(path.read_text().splitlines() if path.exists() else [], start=1):
        try:
            result = Result(**json.loads(line))
        except (TypeError, ValueError) as error:
            raise SystemExit(f"Line {number} of {path} is damaged: {error}. Delete the line or the file.") from error
        results[result.group] = result
    return results


def append_result(result: Result, path: Path = FILE) -> None:
    """Add a line with one write, so that several runs can share a checkout."""
    with path.open("a") as file:
        file.write(json.dumps(asdict(result)) + "\n")
