"""The parts of `make soak` together run every test file once."""

import subprocess
import sys
from collections import Counter

from tests.soak.__main__ import ROOT, paths_of
from tests.soak.parts import PARTS


def test_every_test_file_is_in_exactly_one_part() -> None:
    undivided = {part.patterns: part for part in PARTS.values()}
    paths = [ROOT / path for part in undivided.values() for path in paths_of(part)]
    in_parts = Counter(file for path in paths for file in (path.rglob("test_*.py") if path.is_dir() else [path]))
    folders = ("unit", "integration", "machines", "soak")
    files = [file for folder in folders for file in (ROOT / "tests" / folder).rglob("test_*.py")]

    assert {file: in_parts[file] for file in files if in_parts[file] != 1} == {}


def test_every_pattern_matches_a_file() -> None:
    patterns = [pattern for part in PARTS.values() for pattern in part.patterns]

    assert [pattern for pattern in patterns if not any(ROOT.glob(f"tests/{pattern}"))] == []


def test_an_unknown_part_is_rejected_before_any_part_runs() -> None:
    command = [sys.executable, "-m", "tests.soak", "fuzzing", "fuzing"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert (result.returncode, result.stdout) == (2, "")
    assert "unknown part fuzing; expected one of properties, fuzzing" in result.stderr
