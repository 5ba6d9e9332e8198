"""Which groups of the pool run, in which order, and which of them a release needs."""

import re

import pytest

from tests.groups.group import ROOT, Group
from tests.groups.planning import TimeLimit, by_urgency, release_problems, unfinished
from tests.groups.results import Result
from tests.groups.source import Source
from tests.groups.table import POOL, SETS

NOW = Source({"code.py": b"now"})
RESULTS = {
    "current": Result("current", passed=True, seed=1, source=NOW.digest(())),
    "old": Result("old", passed=True, seed=1, source="earlier"),
    "failed": Result("failed", passed=False, seed=7, source="earlier"),
}
NAMES = [*RESULTS, "new"]


def test_failed_groups_come_first_and_then_those_without_a_current_pass():
    assert by_urgency(NAMES, RESULTS, NOW) == [["failed"], ["old", "new"], ["current"]]


def test_a_pass_of_unknown_files_is_never_current():
    assert by_urgency(["a"], {"a": Result("a", passed=True, seed=1, source="")}, Source({})) == [[], ["a"], []]


def test_a_run_continues_with_the_groups_that_have_not_passed_and_starts_again_after_the_last():
    assert unfinished(NAMES, (), RESULTS, NOW) == ["old", "failed", "new"]
    assert unfinished(NAMES, {"current"}, RESULTS, NOW) == NAMES
    assert unfinished(["current"], (), RESULTS, NOW) == ["current"]


def test_a_release_needs_a_current_pass_of_the_required_groups_and_no_failure_of_any():
    failure = "failed failed with seed 7"

    assert list(release_problems(NAMES, {"current"}, RESULTS, NOW)) == [failure]
    assert list(release_problems(NAMES, NAMES, RESULTS, NOW)) == [
        failure,
        "old has not passed with the current files",
        "new has not passed with the current files",
    ]


@pytest.mark.parametrize(
    ("jobs", "chosen"), [(1, ["first", "workers", "short"]), (2, ["first", "workers", "short", "beside"])]
)
def test_groups_fit_side_by_side_unless_they_run_alone(jobs, chosen):
    groups = {"first": Group(4, ()), "workers": Group(4, (), ("-n2",)), "long": Group(3, ())}
    groups |= dict.fromkeys(("short", "beside", "late"), Group(2, ()))

    assert TimeLimit(groups, 10, jobs).fitting(list(groups)) == chosen


def test_each_day_begins_with_the_next_part_and_each_cycle_with_its_next_group():
    limit = TimeLimit({"huge": Group(11, ()), **dict.fromkeys("abc", Group(5, ()))}, 10)

    orders = [" ".join(limit.in_turn(list(limit.groups), day)) for day in range(3)]

    assert orders == ["a b c huge", "c a b huge", "b a c huge"]


@pytest.mark.parametrize("jobs", [1, 2])
@pytest.mark.parametrize(("name", "script"), [("quick", ".ci/run"), ("all", ".github/workflows/tests.yml")])
def test_in_ci_every_group_is_the_first_on_some_day(name, script, jobs):
    (minutes,) = re.findall(r"MINUTES=(\d+)", (ROOT / script).read_text())
    limit, names = TimeLimit(POOL, int(minutes), jobs), SETS[name]

    first = {limit.fitting(limit.in_turn(names, day))[0] for day in range(740_000, 740_000 + 5 * len(names))}

    assert first == set(names)
