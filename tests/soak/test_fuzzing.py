"""Coverage-guided fuzzing of the parsers. HANSE_FUZZ_SECONDS sets the time for each."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.fuzz.targets import TARGETS

SECONDS = int(os.environ.get("HANSE_FUZZ_SECONDS", "20"))


@pytest.mark.timeout(SECONDS + 300)
@pytest.mark.parametrize("target", TARGETS)
def test_fuzzer_finds_no_failing_input(target: str, tmp_path: Path) -> None:
    argv = [sys.executable, "-m", "tests.fuzz", target, str(tmp_path), f"-max_total_time={SECONDS}"]
    run = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    assert run.returncode == 0, run.stdout[-4000:] + run.stderr[-2000:]
