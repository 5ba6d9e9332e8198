"""
Runs one platform history and prints its events: `python -m tests.federations.simulated.platform_process SEED`.

Each history needs its own process. Controllers bind `time.monotonic` as a default argument, so they must be imported
while the virtual clock is in place, and cannot be used after it.
"""

import random
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.fakes import virtual_time


def run_platform_history(seed: int) -> None:
    """Raises AssertionError with the event log if the history breaks a property."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.federations.simulated.platform_process", str(seed)],
        cwd=Path(__file__).parents[3],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"platform history {seed}\n{done.stdout}\n{done.stderr[-4000:]}"


async def _run(seed: int, home: Path) -> int:
    from tests.federations.simulated.platform_history import live_through

    random.seed(seed)  # for the jitter of retries
    holds = await live_through(seed, home)
    sys.stdout.write("\n".join(holds.story) + "\n")
    return 1 if holds.wrong else 0


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(virtual_time.run(_run(int(sys.argv[1]), Path(folder))))
