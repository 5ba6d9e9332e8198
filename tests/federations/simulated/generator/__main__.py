"""Prints the history of a seed, and shrinks it if it fails. With `--count`, prints one line for each of many seeds."""

import argparse
import logging
import sys
import time
import traceback
from functools import partial
from pathlib import Path

from tests.federations.simulated.generator.histories import History, draw_history
from tests.federations.simulated.generator.run import run_history
from tests.federations.simulated.generator.shrink import kind_of, shrink

_print = partial(print, flush=True)


def _try(history: History) -> tuple[str, str]:
    """Return the kind of the failure, if any, and the story."""
    try:
        return "", "\n".join(run_history(history))
    except Exception as error:
        return kind_of(error), "".join(traceback.format_exception(error))


def _run_one(history: History, *, shrinks: bool) -> bool:
    def fails(candidate: History) -> bool:
        if is_same := _try(candidate)[0] == failure:
            _print(f"Also fails: {candidate}")
        return is_same

    failure, story = _try(history)
    _print(story)
    if failure:
        history = shrink(history, fails) if shrinks else history
        _print(f"\nThis fails with: {failure}\n\n    run_history({history})")
    return not failure


def _run_many(seeds: range, stories: Path | None) -> bool:
    passed = 0
    for seed in seeds:
        began, history = time.process_time(), draw_history(seed)
        failure, story = _try(history)
        passed += not failure
        _print(f"{seed} {time.process_time() - began:.0f}s {f'FAILED {failure}' if failure else 'passed'}: {history}")
        if failure and stories:
            stories.mkdir(parents=True, exist_ok=True)
            (stories / f"{seed}.txt").write_text(story)
    _print(f"{passed} of {len(seeds)} passed")
    return passed == len(seeds)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.federations.simulated.generator", description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("--no-shrink", action="store_true", help="print a failing history as it was drawn")
    parser.add_argument("--count", type=int, help="run this many seeds, and continue after a failure")
    parser.add_argument("--stories", type=Path, help="with --count, a folder for the story of each failure")
    given = parser.parse_args()
    logging.disable(logging.CRITICAL)
    if given.count:
        return int(not _run_many(range(given.seed, given.seed + given.count), given.stories))
    return int(not _run_one(draw_history(given.seed), shrinks=not given.no_shrink))


if __name__ == "__main__":
    sys.exit(main())
