"""Run groups of tests: `python -m tests.groups [NAME...]`. A failed group does not stop the others."""

import argparse
import contextlib
import datetime as dt
import math
import os
import secrets
import subprocess
import sys
import time
from collections.abc import Mapping
from dataclasses import replace

from tests.groups.group import ROOT, Group
from tests.groups.jobs import run_jobs
from tests.groups.planning import TimeLimit, by_urgency, release_problems, unfinished
from tests.groups.results import Result, append_result, read_results
from tests.groups.running import collected_output, job_environment, run_group, run_recording_pages
from tests.groups.source import read_source
from tests.groups.table import FIXED, POOL, QUICK, SETS, SHORT_FORMS, TOO_SLOW

STATIC = "static"
"""The target of the Makefile for the linters, the type check and building the release."""


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.groups", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="groups or sets; the default is the whole pool")
    parser.add_argument("--fixed", action="store_true", help="run the groups of `make test` instead of the pool")
    parser.add_argument("--list", action="store_true", help="print the names of the groups instead of running them")
    parser.add_argument("--check-release", action="store_true", help="say which groups a release still needs")
    parser.add_argument("--minutes", type=float, help="run the most urgent groups that fit into this time")
    parser.add_argument("--seed", type=int, help="the seed of the random tests; the default is a new one")
    parser.add_argument("--rounds", type=int, default=1, help="how often to run the machine tests")
    parser.add_argument(
        "--jobs", type=int, default=os.environ.get("JOBS") or "1", help="how many groups of the pool run at a time"
    )
    arguments = parser.parse_args()
    known = [STATIC, *FIXED] if arguments.fixed else [*POOL, *SETS]
    # A package's set ends with a slash, which may be left out unless a group has that name.
    arguments.names = [f"{name}/" if name not in known and f"{name}/" in known else name for name in arguments.names]
    if unknown := [name for name in arguments.names if name not in known]:
        parser.error(f"unknown group {', '.join(unknown)}; expected one of {', '.join(known)}")
    for option in ("rounds", "minutes", "seed", "jobs"):
        if (value := getattr(arguments, option)) is not None and value <= 0:
            parser.error(f"--{option} must be positive")
    return arguments


def _summary(name: str, passed: bool, began: float) -> str:
    return f"{name}: {'passed' if passed else 'FAILED'} after {(time.monotonic() - began) / 60:.1f} min"


def _run_fixed(names: list[str]) -> int:
    summaries, all_passed = [], True
    for name in names:
        print(f"Running {name}", flush=True)
        began = time.monotonic()
        if name == STATIC:
            passed = subprocess.call(["make", "--no-print-directory", STATIC], cwd=ROOT) == 0
        else:
            passed = run_group(FIXED[name], {})
        summaries.append(_summary(name, passed, began))
        all_passed &= passed
        if name == STATIC and not passed:
            break  # the tests need the release
    print(*summaries, sep="\n")
    return int(not all_passed)


def _rounds(group: Group, arguments: argparse.Namespace) -> int:
    return arguments.rounds if group.on_hosts else 1


def _seed(name: str, last: Result | None, given: int | None) -> int:
    """Return the seed for a group's next run. A group that failed gets the same one again."""
    if name in QUICK:
        return 1
    return given or (last.seed if last and not last.passed else 1 + secrets.randbelow(10**6))


def _run_pool_group(name: str, group: Group, job: int, seed: int, arguments: argparse.Namespace) -> tuple[Result, str]:
    """Return the result, and a line for the summary."""
    print(f"Running {name} with seed {seed}, for about {group.minutes} min", flush=True)
    environment, source, began = {"HANSE_SEED": str(seed), **job_environment(job)}, read_source(), time.monotonic()
    with collected_output(name) if arguments.jobs > 1 else contextlib.nullcontext() as output:
        passed, pages = run_recording_pages(group, environment, output, _rounds(group, arguments))
    summary, digest = _summary(name, passed, began), source.digest(pages)
    if not passed:
        summary += f"; repeat it with `make soak PART={name} SEED={seed}`"
    elif read_source().digest(pages) != digest:
        digest, summary = "", f"{summary}; files changed meanwhile, so this does not count for a release"
    return Result(name, passed, seed, digest, pages), summary


def _plan(groups: Mapping[str, Group], results: Mapping[str, Result], arguments: argparse.Namespace) -> list[str]:
    """Return the groups to run, in their order."""
    names, source = list(groups), read_source()
    if arguments.minutes:
        limit, day = TimeLimit(groups, arguments.minutes, arguments.jobs), dt.datetime.now(dt.UTC).toordinal()
        return limit.fitting([name for kind in by_urgency(names, results, source) for name in limit.in_turn(kind, day)])
    repeated = names if arguments.seed or arguments.rounds > 1 else arguments.names
    names = unfinished(names, repeated, results, source)
    if not arguments.names:
        names = [name for kind in by_urgency(names, results, source) for name in kind]
    # Between other groups, one that runs alone would leave a job idle.
    return sorted(names, key=lambda name: arguments.jobs > 1 and not groups[name].runs_alone)


def _run_pool(names: list[str], arguments: argparse.Namespace) -> int:
    groups = {name: replace(POOL[name], minutes=POOL[name].minutes * _rounds(POOL[name], arguments)) for name in names}
    results = read_results()
    chosen = _plan(groups, results, arguments)
    if arguments.list:
        print(*chosen, sep="\n")
        return 0
    if not arguments.minutes and (finished := [name for name in names if name not in chosen]):
        print(f"Already passed with the current files: {', '.join(finished)}", flush=True)
    seeds = {name: _seed(name, results.get(name), arguments.seed) for name in chosen}
    deadline, ended = time.monotonic() + 60 * (arguments.minutes or math.inf), {}
    for result, summary in run_jobs(
        chosen,
        lambda name, job: _run_pool_group(name, groups[name], job, seeds[name], arguments),
        jobs=arguments.jobs,
        alone={name for name in chosen if groups[name].runs_alone},
        # Earlier groups may have taken longer than the table says. The first one always starts.
        may_start=lambda name: name == chosen[0] or time.monotonic() + 60 * groups[name].minutes <= deadline,
    ):
        append_result(result)
        if result.passed and result.group in SHORT_FORMS:
            append_result(replace(result, group=SHORT_FORMS[result.group]))
        ended[result.group] = result.passed, summary
    for _, summary in ended.values():
        print(summary)
    if arguments.minutes and (left_out := [name for name in names if name not in ended]):
        print(f"Left out, {sum(groups[name].minutes for name in left_out)} min in all: {', '.join(left_out)}")
    return int(not all(passed for passed, _ in ended.values()))


def _check_release() -> int:
    names = [name for name in POOL if name not in TOO_SLOW]
    problems = list(release_problems(names, SETS["before-release"], read_results(), read_source()))
    for problem in problems:
        print(f"Cannot release: the group {problem}.", file=sys.stderr)
    if problems:
        print("Run `make soak PART=before-release`, and `make soak PART=NAME` for other groups.", file=sys.stderr)
    return int(bool(problems))


def main() -> int:
    arguments = _arguments()
    if arguments.check_release:
        return _check_release()
    if arguments.fixed:
        return _run_fixed(arguments.names or [STATIC, *FIXED])
    names = [member for name in arguments.names or ["all"] for member in SETS.get(name, (name,))]
    return _run_pool(list(dict.fromkeys(names)), arguments)


if __name__ == "__main__":
    sys.exit(main())
