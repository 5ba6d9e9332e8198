"""The time limits of the test tiers, and which groups fit into a given time. Pure."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from tests.groups.records import Record

TEST_SECONDS = 25 * 60
"""The budget of `make test` on two cores."""
GROUP_SECONDS = 20 * 60
RELEASE_SECONDS = 180 * 60
STATIC = "static"
"""The record of the linters, the type check and building the release."""
SETUP_SECONDS = 120
"""For installing the Debian packages and creating .venv, which happen before anything can be recorded."""
NEW_FILE_SECONDS = 10
"""What each test file counts that was added since its group was recorded."""


def fixed_seconds(records: Mapping[str, Record], files: Mapping[str, int]) -> int:
    """Return the expected time of `make test`. `files` has the current number of files of each of its groups."""
    added = sum(max(0, count - records[name].files) for name, count in files.items())
    # A record from a machine with more cores has too little elapsed time.
    recorded = sum(max(records[name].seconds, records[name].cpu_seconds // 2) for name in (STATIC, *files))
    return SETUP_SECONDS + recorded + NEW_FILE_SECONDS * added


def by_urgency(
    names: Sequence[str], records: Mapping[str, Record], changed: Collection[str], seconds: float, day: int
) -> list[str]:
    """Failed groups come first, then those whose files have changed. Among equals, the day decides."""
    failed = [name for name in names if records[name].failed_seed is not None]
    others = [name for name in names if name not in failed]
    kinds = failed, [name for name in others if name in changed], [name for name in others if name not in changed]
    return [name for kind in kinds for name in _rotated(kind, records, seconds, day)]


def _rotated(names: Sequence[str], records: Mapping[str, Record], seconds: float, day: int) -> list[str]:
    """Divide the groups into parts that fit, and begin with the next part each day. So each has its turn."""
    starts, left = [], -1.0
    for index, name in enumerate(names):
        if records[name].seconds > left:
            starts.append(index)
            left = seconds
        left -= records[name].seconds
    start = starts[day % len(starts)] if starts else 0
    return [*names[start:], *names[:start]]


def release_problems(
    names: Iterable[str], required: Collection[str], records: Mapping[str, Record], changed: Collection[str]
) -> Iterator[str]:
    """All groups must have passed at some time, and the required ones since their files last changed."""
    for name in names:
        if records[name].failed_seed is not None:
            yield f"{name} has failed"
        elif not records[name].passed_commit:
            yield f"{name} has never passed"
        elif name in required and name in changed:
            yield f"{name} has not passed since its files changed"


def fitting(names: Iterable[str], records: Mapping[str, Record], seconds: float) -> list[str]:
    """Take the groups in order, and pass over each that no longer fits."""
    chosen = []
    for name in names:
        if records[name].seconds <= seconds:
            chosen.append(name)
            seconds -= records[name].seconds
    return chosen
