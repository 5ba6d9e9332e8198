"""
Run the kill tests manually: `python -m tests.kill_points --seed 1 --rounds 5`.

A finding stops the run, and the cluster is kept until the next one.
"""

import argparse
import sys
from pathlib import Path

from tests.kill_points.rounds import MAX_TERMINATIONS, play
from tests.kill_points.verbs import VERBS


def main() -> int:
    names = [verb.name for verb in VERBS]
    parser = argparse.ArgumentParser(prog="python -m tests.kill_points")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--rounds", type=int, default=5, help="number of cluster lifecycles in addition to the baseline"
    )
    parser.add_argument("--seconds", type=float, default=0.0, help="start no new round after this many seconds")
    parser.add_argument(
        "--blows",
        type=int,
        default=MAX_TERMINATIONS,
        help="maximum consecutive kills per command; 0 kills once at each failpoint",
    )
    parser.add_argument("--masters", type=int, default=1, choices=[1, 3])
    parser.add_argument("--verbs", default=",".join(names), help="commands to kill")
    parser.add_argument("--home", type=Path, default=Path("/var/tmp/hanse-kill-points"))
    arguments = parser.parse_args()
    report = play(
        arguments.home,
        arguments.seed,
        arguments.rounds,
        masters=arguments.masters,
        wanted=arguments.verbs.split(","),
        seconds=arguments.seconds,
        most=arguments.blows,
    )
    print("\n".join(report.lines()))
    return 1 if report.findings else 0


if __name__ == "__main__":
    sys.exit(main())
