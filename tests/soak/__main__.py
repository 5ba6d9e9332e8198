"""Run parts of the long tests: `python -m tests.soak [PART...]`. A failed part does not stop the others."""

import argparse
import os
import subprocess
import sys
import time
from pathlib import Path

from tests.soak.parts import PARTS, Part

ROOT = Path(__file__).parents[2]


def paths_of(part: Part) -> list[str]:
    paths = {str(path.relative_to(ROOT)) for pattern in part.patterns for path in ROOT.glob(f"tests/{pattern}")}
    return sorted(paths - {f"tests/{path}" for path in part.excluded})


def _passes(part: Part, rounds: int) -> bool:
    command = [sys.executable, "-m", "tests.run", *paths_of(part), "-q", "--durations=10", *part.options]
    return all(
        subprocess.run(command, cwd=ROOT, env={**os.environ, **part.environment}, check=False).returncode == 0
        for _ in range(rounds if part.repeated else 1)
    )


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help="the default is all parts")
    parser.add_argument("--list", action="store_true", help="print the names of the parts")
    parser.add_argument("--rounds", type=int, default=1, help="how often to run the machine tests")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.parts if name not in PARTS]:
        parser.error(f"unknown part {', '.join(unknown)}; expected one of {', '.join(PARTS)}")
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    if arguments.list:
        print("\n".join(PARTS))
        return 0
    summary, failed = [], False
    for name in arguments.parts or PARTS:
        print(f"Running the part {name}", flush=True)
        started = time.monotonic()
        passed = _passes(PARTS[name], arguments.rounds)
        summary.append(f"{name}: {'passed' if passed else 'FAILED'} in {(time.monotonic() - started) / 60:.0f} min")
        failed = failed or not passed
    print("\n".join(summary))
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
