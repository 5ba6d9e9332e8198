"""Run groups of tests: `python -m tests.groups [NAME...]`. A failed group does not stop the others."""

import argparse
import contextlib
import datetime as dt
import os
import secrets
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import IO

from tests.groups.budget import STATIC, TEST_SECONDS, by_urgency, fitting, release_problems
from tests.groups.changes import has_changed
from tests.groups.jobs import run_jobs
from tests.groups.records import Record, read_records, write_record
from tests.groups.running import job_environment, measure, run_group
from tests.groups.table import FIXED, POOL, QUICK, SETS, SHORT_FORMS, TOO_SLOW

STATIC_CHECKS = ("make", "--no-print-directory", "static")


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
    if unknown := [name for name in arguments.names if name not in known]:
        parser.error(f"unknown group {', '.join(unknown)}; expected one of {', '.join(known)}")
    for option in ("rounds", "minutes", "seed", "jobs"):
        if (value := getattr(arguments, option)) is not None and value <= 0:
            parser.error(f"--{option} must be positive")
    if arguments.jobs > 1 and arguments.rounds > 1:
        parser.error("--rounds needs --jobs=1, because a record has the cost of one round")
    return arguments


def _summary(name: str, record: Record | None) -> str:
    if record is None:
        return f"{name}: FAILED"
    return f"{name}: passed in {record.seconds / 60:.1f} min, with {record.cpu_seconds / 60:.1f} min of CPU time"


def _run_fixed(names: list[str]) -> int:
    results = {}
    for name in names:
        print(f"Running {name}", flush=True)
        results[name] = record = (
            measure(STATIC_CHECKS, {}) if name == STATIC else run_group(FIXED[name], {}, is_recorded=False)
        )
        if record is not None and os.environ.get("RECORD_DURATIONS"):
            write_record(name, record)
        if record is None and name == STATIC:
            break  # the tests need the release
    print(*(_summary(name, record) for name, record in results.items()), sep="\n")
    seconds = sum(record.seconds for record in results.values() if record)
    print(f"The passed groups took {seconds / 60:.1f} min. The budget of `make test` is {TEST_SECONDS // 60} min.")
    return int(None in results.values())


@contextlib.contextmanager
def _collected_output(name: str) -> Iterator[IO[str]]:
    """Print a group's output when it ends, so that it does not mix with that of another group."""
    with tempfile.NamedTemporaryFile("a+", prefix=f"hanse-{name}-", suffix=".log", errors="replace") as output:
        print(f"Until {name} ends, its output is in {output.name}", flush=True)
        try:
            yield output
        finally:
            output.seek(0)
            print(f"Output of {name}:\n{output.read()}", flush=True)


def _seed(name: str, before: Record, arguments: argparse.Namespace) -> int:
    """A group that failed gets the same seed again."""
    return 1 if name in QUICK else arguments.seed or before.failed_seed or 1 + secrets.randbelow(10**6)


def _run_pool_group(name: str, job: int, seed: int, before: Record, arguments: argparse.Namespace) -> Record | None:
    group, environment = POOL[name], {"HANSE_SEED": str(seed), **job_environment(job)}
    print(f"Running {name} with seed {seed}, for about {before.seconds / 60:.0f} min", flush=True)
    with _collected_output(name) if arguments.jobs > 1 else contextlib.nullcontext() as output:
        for _ in range(arguments.rounds if group.on_hosts else 1):
            if (record := run_group(group, environment, output=output)) is None:
                break
    return record


def _save_result(name: str, record: Record | None, seed: int) -> str:
    """Return a line for the summary."""
    if record is None:
        write_record(name, read_records()[name].after_failure(seed))
        return f"{_summary(name, None)}; repeat it with `make soak PART={name} SEED={seed}`"
    write_record(name, record)
    if short_form := SHORT_FORMS.get(name):
        write_record(short_form, read_records()[short_form].after_pass_of(record))
    return _summary(name, record)


def _run_pool(names: list[str], arguments: argparse.Namespace) -> int:
    records, chosen, seconds = read_records(), names, 60 * (arguments.minutes or float("inf"))
    if arguments.minutes or not arguments.names:
        changed = {name for name in names if has_changed(records[name])}
        names = by_urgency(names, records, changed, seconds, dt.datetime.now(dt.UTC).toordinal())
        chosen = fitting(names, records, seconds * arguments.jobs)
    if arguments.list:
        print(*chosen, sep="\n")
        return 0
    deadline, seeds = time.monotonic() + seconds, {name: _seed(name, records[name], arguments) for name in chosen}
    ended = run_jobs(
        chosen,
        lambda name, job: _run_pool_group(name, job, seeds[name], records[name], arguments),
        jobs=arguments.jobs,
        alone={name for name in chosen if POOL[name].runs_alone},
        may_start=lambda name: time.monotonic() + records[name].seconds <= deadline,  # others may have taken longer
    )
    results = {name: (_save_result(name, record, seeds[name]), record is not None) for name, record in ended}
    print(*(line for line, _ in results.values()), sep="\n")
    if left_out := [name for name in names if name not in results]:
        minutes = sum(records[name].seconds for name in left_out) / 60
        print(f"Left out, {minutes:.0f} min in all: {', '.join(left_out)}")
    return int(not all(passed for _, passed in results.values()))


def _check_release() -> int:
    records = read_records()
    changed = {name for name in POOL if has_changed(records[name])}
    names = [name for name in POOL if name not in TOO_SLOW]
    problems = list(release_problems(names, SETS["before-release"], records, changed))
    for problem in problems:
        print(f"Cannot release: the group {problem}. Run it with `make soak`, and commit its record.", file=sys.stderr)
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
