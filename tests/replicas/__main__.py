"""Run generated histories of a cluster with replicated volumes. See CONTRIBUTING.md."""

import argparse
import logging
import sys
from collections import Counter
from pathlib import Path

from tests.replicas.histories import draw, run_history, shrink
from tests.replicas.ledger import Violation


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("--count", type=int, help="run this many seeds, and print a line for each")
    parser.add_argument("--stories", type=Path, help="save the story of each failure in this directory")
    arguments, totals = parser.parse_args(), Counter[str]()
    logging.basicConfig(level=logging.ERROR)
    for seed in range(arguments.seed, arguments.seed + (arguments.count or 1)):
        try:
            ledger = run_history(*draw(seed))
        except Violation as violation:
            totals["failures"] += 1
            print(seed, violation, flush=True)
            if arguments.stories:
                arguments.stories.mkdir(parents=True, exist_ok=True)
                (arguments.stories / f"{seed}.txt").write_text("\n".join((str(violation), *violation.__notes__, "")))
            if not arguments.count:
                print(*shrink(*draw(seed), violation).__notes__)
        else:
            totals += ledger.counts
            print(
                *() if arguments.count else ledger.story, f"{seed} passed: {dict(+ledger.counts)}", sep="\n", flush=True
            )
    print(dict(totals), flush=True)
    return bool(totals["failures"])


if __name__ == "__main__":
    sys.exit(main())
