"""The time limits of the test tiers, and which groups fit into a given time. Pure."""

from collections.abc import Collection, Iterable, Mapping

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


def by_urgency(names: Iterable[str], records: Mapping[str, Record], changed: Collection[str]) -> list[str]:
    """Failed groups come first, then those whose paths changed. Among equals, the one that passed longest ago does."""
    return sorted(
        names, key=lambda name: (records[name].failed_seed is None, name not in changed, records[name].passed_time)
    )


def fitting(names: Iterable[str], records: Mapping[str, Record], seconds: float) -> list[str]:
    """Take the groups in order, and pass over each that no longer fits."""
    chosen = []
    for name in names:
        if records[name].seconds <= seconds:
            chosen.append(name)
            seconds -= records[name].seconds
    return chosen
