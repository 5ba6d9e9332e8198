"""The command that runs the pool, in a small clone with planted groups."""

import json
import shutil
import subprocess
import sys
import tomllib

import pytest

from tests.groups.group import ROOT
from tests.groups.source import is_page, read_source

TABLE = """
from tests.groups.group import Group
POOL = {name: Group(1, (f"test_{name}.py",)) for name in ("first", "second", "quick-second", "other", "slow")}
FIXED, QUICK, SHORT_FORMS, TOO_SLOW = {}, {"quick-second"}, {"second": "quick-second"}, ("slow",)
SETS = {"all": ("first", "second"), "before-release": ("first", "quick-second"), "a/b/": ("other",), "first/": ()}
"""
IN_PLACE_OF_PYTEST = """
import os, pathlib, sys
print("ran", os.environ["HANSE_SEED"])
if os.environ.get("EDIT"):
    pathlib.Path(os.environ["EDIT"]).touch()
sys.exit(os.environ.get("FAILING") == pathlib.Path(sys.argv[1]).stem.removeprefix("test_"))
"""


@pytest.fixture
def clone(tmp_path):
    shutil.copytree(ROOT / "tests/groups", tmp_path / "tests/groups")
    shutil.copy(ROOT / ".gitignore", tmp_path)
    (tmp_path / "tests/__init__.py").touch()
    (tmp_path / "tests/groups/table.py").write_text(TABLE)
    (tmp_path / "tests/run.py").write_text(IN_PLACE_OF_PYTEST)
    for name in ("first", "second", "quick-second", "other", "slow"):
        (tmp_path / f"tests/test_{name}.py").touch()
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    return tmp_path


@pytest.fixture
def pool(clone, monkeypatch):
    monkeypatch.delenv("JOBS", raising=False)

    def run(*arguments, **variables):
        settings = [f"{name}={value}" for name, value in variables.items()]
        command = ["env", *settings, sys.executable, "-m", "tests.groups", *arguments]
        return subprocess.run(command, cwd=clone, capture_output=True, text=True, check=False)

    return run


def test_a_run_continues_with_the_failed_group_and_its_seed(pool):
    failed = pool("--seed=77", FAILING="first")
    assert (failed.returncode, failed.stdout.count("ran 77")) == (1, 2)
    assert "repeat it with `make soak PART=first SEED=77`" in failed.stdout

    continued = pool()

    assert (continued.returncode, continued.stdout.count("ran ")) == (0, 1)
    assert "Already passed with the current files: second\nRunning first with seed 77," in continued.stdout


def test_a_release_needs_passes_of_exactly_its_files(pool, clone):
    assert "first has not passed" in pool("--check-release").stderr
    assert pool().returncode == 0
    assert pool("slow", FAILING="slow").returncode == 1
    assert pool("--check-release").returncode == 0

    pool("other", FAILING="other")
    (clone / "new.py").touch()

    refused = pool("--check-release")
    assert refused.returncode == 1
    assert [line.split()[4] for line in refused.stderr.splitlines()[:-1]] == ["other", "first", "quick-second"]


def test_a_pass_does_not_count_if_files_changed_during_the_run(pool, clone):
    assert "does not count for a release" in pool("first", EDIT="edited").stdout
    assert "first has not passed" in pool("--check-release").stderr

    (clone / "edited").unlink()

    assert "first has not passed" in pool("--check-release").stderr


def test_a_changed_page_or_test_voids_only_the_passes_of_groups_that_opened_it(pool, clone):
    shutil.copy(ROOT / "tests/run.py", clone / "tests")
    with (clone / "tests/groups/table.py").open("a") as table:
        table.write('POOL["second"] = Group(1, ("test_second.py",), ("-n1",))')
    (clone / "tests/conftest.py").write_text("open('README.md').close()")
    (clone / "tests/test_first.py").write_text("def test_nothing_is_read(): ...")
    (clone / "tests/test_second.py").write_text(
        "import shutil\ndef test_in_a_worker(): shutil.copy('docs/a.md', 'bench.json')"
    )
    (clone / "docs").mkdir()
    for name in ("README.md", "docs/a.md", "docs/b.md"):
        (clone / name).write_text("before")
    for _ in ("from source", "from bytecode"):
        done = pool(PYTHONDONTWRITEBYTECODE="")
        assert done.returncode == 0, done.stdout + done.stderr

    def voided_by(name):
        before = (clone / name).read_text() if (clone / name).exists() else None
        (clone / name).write_text("after")
        refusals = pool("--check-release").stderr.splitlines()[:-1]
        (clone / name).unlink() if before is None else (clone / name).write_text(before)
        return [line.split()[4] for line in refusals]

    assert voided_by("docs/b.md") == voided_by("docs/new.md") == voided_by("tests/test_other.py") == []
    assert voided_by("docs/a.md") == voided_by("tests/test_second.py") == ["quick-second"]
    assert voided_by("tests/test_new.py") == voided_by("tests/conftest.py") == ["first", "quick-second"]
    assert voided_by("README.md") == voided_by("docs/example.yaml") == ["first", "quick-second"]


def test_a_pass_counts_if_a_page_that_it_did_not_open_changed_during_the_run(pool):
    assert pool(EDIT="README.md").returncode == 0

    assert pool("--check-release").returncode == 0


def test_files_that_are_installed_with_hanse_count_as_code():
    wheel = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]["targets"]["wheel"]
    names = [str(path.relative_to(ROOT)) for package in wheel["packages"] for path in (ROOT / package).rglob("*")]

    assert wheel["exclude"] == ["**/decisions/*.md"]
    assert "playbooks/runbooks/upgrade.md" in names
    assert [name for name in names if is_page(name) and "/decisions/" not in name] == []


def test_a_result_without_pages_is_read(pool, clone):
    results = [{"group": name, "passed": name == "first", "seed": 7, "source": "0123"} for name in ("first", "other")]
    (clone / ".test-results.jsonl").write_text("".join(f"{json.dumps(result)}\n" for result in results))

    refused = pool("--check-release").stderr

    assert "other failed with seed 7" in refused
    assert "first has not passed" in refused


def test_a_time_limit_runs_the_groups_that_fit_and_names_the_others(pool):
    (chosen,) = pool("--minutes=1", "--list").stdout.split()
    (other,) = {"first", "second"} - {chosen}
    pool(other, FAILING=other)

    done = pool("--minutes=1")

    assert (done.returncode, done.stdout.count("ran ")) == (0, 1)
    assert done.stdout.endswith(f"Left out, 1 min in all: {chosen}\n")


def test_an_unknown_group_is_rejected_before_any_group_runs(pool):
    done = pool("first", "frist")

    assert (done.returncode, done.stdout) == (2, "")
    assert "unknown group frist; expected one of " in done.stderr


def test_a_damaged_result_is_reported_with_its_line(pool, clone):
    (clone / ".test-results.jsonl").write_text('{"group": "fir')

    done = pool("--check-release")

    assert done.returncode == 1
    assert "Line 1 of " in done.stderr


def test_the_source_consists_of_the_names_contents_and_modes_of_files_that_git_does_not_ignore(clone):
    file, before = clone / "a", read_source(clone).digest(())
    digests = {before}
    for change in (
        file.touch,
        lambda: file.write_text("x"),
        lambda: file.chmod(0o755),
        lambda: file.rename(clone / "b"),
    ):
        change()
        digests.add(read_source(clone).digest(()))
    subprocess.run(["git", "add", "."], cwd=clone, check=True)
    (clone / "b").rename(clone / "bench.json")

    assert len(digests) == 5
    assert read_source(clone).digest(()) == before
    assert read_source(clone / "tests").digest(()) == ""


@pytest.mark.parametrize(("name", "group"), [("a/b/", "other"), ("a/b", "other"), ("first", "first")])
def test_the_name_of_a_package_needs_its_slash_only_if_a_group_has_that_name(pool, name, group):
    assert pool("--list", name).stdout.split() == [group]
