"""Every test file is in a group, the tiers fit their budgets, and the pool runs its most urgent groups first."""

import json
import re
import subprocess
import sys
import threading
from types import SimpleNamespace

import pytest

from tests.groups import budget
from tests.groups.changes import current_commit, has_changed
from tests.groups.coverage import is_covered, shortened
from tests.groups.group import ROOT
from tests.groups.jobs import run_jobs
from tests.groups.records import Record, read_records, write_record
from tests.groups.running import job_environment, measure
from tests.groups.table import FIXED, ONLY_LONG, POOL, QUICK, SETS, SHORT_FORMS, TOO_SLOW
from tests.machines.commands import unused_commands

RECORDS = read_records()
GROUPS = FIXED | POOL


def files_of(groups):
    return {file for group in groups for file in group.files()}


def run_groups(*arguments):
    command = [sys.executable, "-m", "tests.groups", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def test_every_test_file_is_in_a_group_that_runs_its_short_tests():
    files = {str(file.relative_to(ROOT)) for file in (ROOT / "tests").rglob("test_*.py")}

    assert files - files_of(group for group in GROUPS.values() if group.options[-2:] != ONLY_LONG) == set()


def test_a_long_group_selects_marked_tests_properties_and_modules_that_have_a_long_form(tmp_path):
    (tmp_path / "test_sized.py").write_text("from tests.long_runs import LONG\ndef test_sized(): ...")
    (tmp_path / "test_mixed.py").write_text(
        "import pytest\nfrom hypothesis import given, strategies\nfrom tests.long_runs import long_run\n"
        "@pytest.mark.parametrize('size', [1, pytest.param(2, marks=long_run)])\ndef test_variant(size): ...\n"
        "@given(strategies.none())\ndef test_property(value): ..."
    )
    command = [sys.executable, "-m", "pytest", "-cpyproject.toml", "-ptests.conftest", "--collect-only", "-q", tmp_path]

    output = subprocess.run([*command, *ONLY_LONG], cwd=ROOT, capture_output=True, text=True, check=True).stdout

    assert set(re.findall("::(.+)", output)) == {"test_sized", "test_variant[2]", "test_property"}


def test_the_whole_pool_leaves_out_only_included_quick_groups_and_those_that_the_readme_names():
    longer, quick = Record(900, 1000, passed_commit="abc", covers="cluster/"), Record(60, 70).after_failure(1)

    assert set(run_groups("--list").stdout.split()) == POOL.keys() - {*SHORT_FORMS.values(), *TOO_SLOW}
    assert all(f"`{name}`" in (ROOT / "README.md").read_text().partition("## Limits")[2] for name in TOO_SLOW)
    assert all(POOL[name].files() == POOL[short].files() for name, short in SHORT_FORMS.items())
    assert quick.after_pass_of(longer) == Record(60, 70, passed_commit="abc", covers="cluster/")


def test_every_file_with_long_tests_is_in_a_group_that_runs_them():
    long = files_of(group for group in POOL.values() if "HANSE_LONG" in group.environment)
    others = files_of(GROUPS.values()) - long - {"tests/unit/gate/test_groups.py"}

    assert [file for file in others if "long_run" in (ROOT / file).read_text()] == []


def test_every_pattern_exists():
    patterns = {f"tests/{pattern}" for group in GROUPS.values() for pattern in (*group.patterns, *group.excluded)}

    assert [pattern for pattern in patterns if not any(ROOT.glob(pattern))] == []


def test_names_are_unique_and_sets_consist_of_groups():
    assert len({*FIXED, *POOL, *SETS}) == len(FIXED) + len(POOL) + len(SETS)
    assert {name for names in SETS.values() for name in names} <= POOL.keys()


def test_every_group_has_a_cost_within_its_limit():
    assert RECORDS.keys() == {budget.STATIC, *GROUPS}
    assert [name for name in POOL if not 0 < RECORDS[name].cost <= budget.GROUP_SECONDS] == [], "divide the group"


def test_the_recorded_costs_of_make_test_fit_its_budget():
    seconds = budget.fixed_seconds(RECORDS, {name: len(group.files()) for name, group in FIXED.items()})

    assert seconds <= budget.TEST_SECONDS, "run `make test RECORD_DURATIONS=1`, and move slow tests into the pool"


def test_the_groups_for_a_release_take_at_most_three_hours():
    assert sum(RECORDS[name].cost for name in SETS["before-release"]) <= budget.RELEASE_SECONDS


def test_every_command_runs_on_real_hosts_in_some_group():
    used = [command.split() for record in RECORDS.values() for command in record.commands]

    assert unused_commands(used) == [], "use the command in a test on hosts, and record its group with `make soak`"


def test_added_files_and_cpu_time_count_against_the_budget():
    records = {budget.STATIC: Record(100, cpu_seconds=150), "unit": Record(50, cpu_seconds=400, files=7)}

    seconds = budget.fixed_seconds(records, {"unit": 9})

    assert seconds == budget.SETUP_SECONDS + 100 + 200 + 2 * budget.NEW_FILE_SECONDS


def test_failed_groups_come_first_and_then_changed_ones():
    records = {"same": Record(60), "long": Record(600), "changed": Record(60), "failed": Record(60).after_failure(7)}

    order = budget.by_urgency(list(records), records, {"changed", "long"}, 200, day=0)

    assert order == ["failed", "long", "changed", "same"]
    assert budget.fitting(order, records, 200) == ["failed", "changed", "same"]


@pytest.mark.parametrize(("names", "minutes"), [(QUICK, 20), (POOL, 120)], ids=["CI", "night"])
def test_every_group_has_its_turn_although_no_record_changes(names, minutes):
    days, seconds = range(2 * sum(RECORDS[name].seconds for name in names) // (60 * minutes)), 60 * minutes
    records = {name: Record(RECORDS[name].seconds) for name in names}

    orders = (budget.by_urgency(list(names), records, names, seconds, 740_000 + day) for day in days)

    assert {name for order in orders for name in budget.fitting(order, records, seconds)} == names.keys()


def test_a_group_covers_the_folders_whose_files_its_programs_have_opened(tmp_path):
    log, script = tmp_path / "log", f"import cluster.shares.limits; open('{ROOT}/docs/start/install.md').close()"
    log.touch()
    environment = {"HANSE_RUN_LOG": str(log), "PYTHONPATH": str(ROOT / "tests/groups/recording")}
    subprocess.run(
        [sys.executable, "-Pc", f"import sys; sys.path.insert(0, '{ROOT}'); {script}"], env=environment, check=True
    )
    used = [entry for entry in map(json.loads, log.read_text().splitlines()) if isinstance(entry, str)]
    files = ["cluster/clock.py", "cluster/shares/turns.py", "cluster/dns/zone.py", "docs/start/install.md", "README.md"]

    covers = shortened(used, files)

    assert covers == ["cluster", "cluster/shares/", "docs/"]
    assert [file for file in files if not is_covered(file, covers)] == ["cluster/dns/zone.py", "README.md"]


def test_a_group_has_changed_unless_its_record_says_what_it_covered_on_a_known_commit():
    assert has_changed(Record(1, covers="docs/"))
    assert has_changed(Record(1, passed_commit="0" * 40, covers="docs/"))
    assert has_changed(Record(1, passed_commit=current_commit()))


def test_a_group_has_not_changed_if_only_other_folders_have(monkeypatch):
    monkeypatch.setattr("tests.groups.changes._changed_since", lambda _: ["cluster/dns/zone.py"])

    assert not has_changed(Record(1, passed_commit="abc", covers="cluster docs/"))
    assert has_changed(Record(1, passed_commit="abc", covers="cluster/"))


@pytest.mark.parametrize(
    ("table", "is_change"),
    [("tool.vulture", False), ("tool.ruff.lint", False), ("project", True), ("tool.pytest.ini_options", True)],
)
def test_the_settings_of_the_project_are_a_change_unless_they_are_a_linters(tmp_path, monkeypatch, table, is_change):
    monkeypatch.setattr("tests.groups.changes.ROOT", tmp_path)
    (tmp_path / "pyproject.toml").write_text(f"[{table}]\nsetting = 1\n")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgSign=false"]
    for arguments in (["init", "--quiet"], ["add", "."], ["commit", "--quiet", "--message=first"]):
        subprocess.run([*git, *arguments], cwd=tmp_path, check=True)

    (tmp_path / "pyproject.toml").write_text(f"[{table}]\nsetting = 2\n")

    assert has_changed(Record(1, passed_commit=current_commit(), covers="docs/")) == is_change


def test_a_release_needs_a_pass_of_every_group_and_a_current_one_of_the_required_groups():
    passed = Record(60, passed_commit="abc")
    records = {"new": Record(60), "failed": passed.after_failure(1), "required": passed, "old": passed, "same": passed}

    problems = budget.release_problems(records, {"required", "same"}, records, {"required", "old"})

    assert [problem.split()[0] for problem in problems] == ["new", "failed", "required"]


def test_a_passed_run_replaces_the_record_of_a_failed_one(tmp_path):
    path = tmp_path / "records.json"
    path.write_text('{"other": {"seconds": 5}}')
    assert measure(["false"], {}) is None
    write_record("group", Record(600).after_failure(7), path)
    assert read_records(path)["group"].failed_seed == 7

    passed = measure(["sh", "-c", 'test "$WORD" = set'], {"WORD": "set"}, files=3)
    write_record("group", passed, path)

    assert read_records(path) == {"other": Record(5), "group": passed}
    assert (passed.failed_seed, passed.files, passed.passed_commit) == (None, 3, current_commit())


def test_concurrent_groups_get_different_jobs_and_share_the_time_but_one_with_workers_runs_alone(monkeypatch):
    monkeypatch.setattr("tests.groups.jobs.time", SimpleNamespace(monotonic=iter(range(0, 9999, 100)).__next__))
    names = ["long", "workers", "short", "late", "failing"]
    may_end, numbers = {name: threading.Event() for name in names}, {}

    def run(name, number):
        numbers[name] = number
        assert may_end[name].wait(30)
        return None if name == "failing" else Record(77)

    ended = run_jobs(names, run, jobs=2, alone={"workers"}, may_start=lambda name: name != "late")
    costs = []
    for name in ("short", "failing", "long", "workers"):
        assert "workers" not in numbers
        may_end[name].set()
        ended_name, record = next(ended)
        costs.append((ended_name, record and record.cost))

    assert costs == [("short", 50), ("failing", None), ("long", 50 + 50 + 100), ("workers", 77)]
    assert (list(ended), numbers) == ([], {"long": 0, "short": 1, "failing": 1, "workers": 0})


def test_a_second_job_has_its_own_home_and_the_same_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("HANSE_TEST_HOME", str(tmp_path / "home"))

    assert job_environment(0) == {}
    assert job_environment(1) == job_environment(1) == {"HANSE_TEST_HOME": str(tmp_path / "home-2")}
    assert (tmp_path / "home-2/cache").samefile(tmp_path / "home/cache")


def test_a_time_limit_selects_groups_that_fit_and_names_the_others():
    chosen = run_groups("quick", "--minutes=20", "--list").stdout.split()
    nothing = run_groups("fuzzing", "--minutes=0.01")

    assert set(chosen) <= QUICK.keys()
    assert 0 < sum(RECORDS[name].seconds for name in chosen) <= 20 * 60
    assert (nothing.returncode, nothing.stdout.endswith("min in all: fuzzing\n")) == (0, True)


def test_an_unknown_group_is_rejected_before_any_group_runs():
    result = run_groups("fuzzing", "fuzing")

    assert (result.returncode, result.stdout) == (2, "")
    assert "unknown group fuzing; expected one of " in result.stderr
