"""Run the same scenarios on Hanse's components and on upstream's, and report the differences (`make compare`)."""

import argparse
import asyncio
import importlib
import sys

from tests.compare.differences import matches
from tests.compare.recordings import record, recorded
from tests.compare.replay import compare_with
from tests.compare.suite import SUITES_FOLDER, ComparisonError, Suite, observe

SUITE_NAMES = sorted(file.parent.name for file in SUITES_FOLDER.glob("*/suite.py"))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.compare", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=f"{', '.join(SUITE_NAMES)}; all by default")
    parser.add_argument("-k", dest="patterns", action="append", metavar="GLOB", help="select scenarios by name")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--record", action="store_true", help="run only upstream's programs, and update the recording")
    mode.add_argument("--replay", action="store_true", help="run only Hanse, and compare with the recording")
    options = parser.parse_args()
    if unknown := set(options.suites) - set(SUITE_NAMES):
        parser.error(f"unknown suite {', '.join(sorted(unknown))}; choose from {', '.join(SUITE_NAMES)}")
    suites = [importlib.import_module(f"tests.compare.{name}.suite").SUITE for name in options.suites or SUITE_NAMES]
    try:
        results = [asyncio.run(_run(suite, options)) for suite in suites]
    except ComparisonError as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    if all(result is None for result in results):
        parser.error("no scenario matches")
    return 1 if False in results else 0


async def _run(suite: Suite, options: argparse.Namespace) -> bool | None:
    """Return whether the suite passed, or None if none of its scenarios is selected."""
    patterns = options.patterns or ["*"]
    scenarios = [
        scenario for scenario in suite.scenarios() if any(matches(pattern, scenario.name) for pattern in patterns)
    ]
    if not scenarios:
        return None
    print(f"{suite.name}: running {len(scenarios)} scenarios", flush=True)
    upstream = recorded(suite, scenarios) if options.replay else await observe(suite, "upstream", scenarios)
    if options.record:
        record(suite, upstream)
        return True
    report = await compare_with(upstream, suite, scenarios)
    print(report, flush=True)
    return report.passed


if __name__ == "__main__":
    sys.exit(main())
