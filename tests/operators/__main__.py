"""Run simulated histories: `python -m tests.operators SEED` prints one, and `FIRST LAST` runs a range."""

import argparse
import gc
import sys
import tempfile
import time
import traceback
from pathlib import Path

from tests.operators.history import run_simulated


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("first", type=int)
    parser.add_argument("last", type=int, nargs="?")
    arguments = parser.parse_args()
    gc.freeze()
    seeds, failed = range(arguments.first, (arguments.last or arguments.first) + 1), []
    for seed in seeds:
        with tempfile.TemporaryDirectory(prefix="hanse-history-") as folder:
            try:
                team = run_simulated(seed, Path(folder, "site"))
            except Exception as error:
                failed.append(seed)
                traceback.print_exception(error, limit=0 if isinstance(error, AssertionError) else -8, file=sys.stdout)
                print(flush=True)
            else:
                print(*team.log * (len(seeds) == 1), f"History {seed} passed.", sep="\n", flush=True)
    print(
        f"{len(seeds) - len(failed)} of {len(seeds)} passed in {time.process_time():.0f} CPU seconds. Failed: {failed}"
    )
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
