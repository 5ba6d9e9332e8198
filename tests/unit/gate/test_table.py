"""Every test file is in a group, every package has a set of groups, and every command runs on real hosts."""

import re
import subprocess
import sys

import pytest

from tests.groups.group import ROOT
from tests.groups.packages import PACKAGE_SETS
from tests.groups.table import FIXED, ONLY_LONG, POOL, SETS, SHORT_FORMS, TOO_SLOW
from tests.machines.commands import IN_A_MEMBER, INDIRECT, NOT_IN_A_MEMBER, command_lines, unused_commands
from tests.slow_files import SLOW_FILES
from tests.structure import PACKAGES

GROUPS = FIXED | POOL


def files_of(groups):
    return {file for group in groups for file in group.files()}


def test_every_test_file_is_in_a_group_that_runs_its_short_tests():
    files = {str(file.relative_to(ROOT)) for file in (ROOT / "tests").rglob("test_*.py")}

    assert files - files_of(group for group in GROUPS.values() if group.options[-2:] != ONLY_LONG) == set()


@pytest.mark.timeout(180)
def test_the_tests_that_only_the_pool_runs_can_be_imported():
    """Otherwise a renamed helper is noticed only when its group next runs."""
    files = sorted(files_of(POOL.values()) - files_of(FIXED.values()))
    argv = [sys.executable, "-m", "pytest", "--collect-only", "-qq", "-pno:cacheprovider", *files]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 0, (done.stdout + done.stderr)[-3000:]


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
    assert POOL.keys() - set(SETS["all"]) == {*SHORT_FORMS.values(), *TOO_SLOW}
    assert all(f"`{name}`" in (ROOT / "README.md").read_text().partition("## Limits")[2] for name in TOO_SLOW)
    assert all(POOL[name].files() == POOL[short].files() for name, short in SHORT_FORMS.items())


def test_every_file_with_long_tests_is_in_a_group_that_runs_them():
    long = files_of(group for group in POOL.values() if "HANSE_LONG" in group.environment)
    others = files_of(GROUPS.values()) - long - {"tests/unit/gate/test_table.py"}

    assert [file for file in others if "long_run" in (ROOT / file).read_text()] == []


def test_every_pattern_exists():
    patterns = {f"tests/{pattern}" for group in GROUPS.values() for pattern in (*group.patterns, *group.excluded)}

    assert [pattern for pattern in (*patterns, *SLOW_FILES) if not any(ROOT.glob(pattern))] == []


def test_names_are_unique_and_sets_consist_of_groups():
    assert len({*FIXED, *POOL, *SETS}) == len(FIXED) + len(POOL) + len(SETS)
    assert {name for names in SETS.values() for name in names} <= POOL.keys()


def test_every_package_has_a_set_of_groups():
    large = ("cluster", "federation", "provisioner")
    folders = [folder for name in large for folder in (ROOT / name).iterdir() if any(folder.glob("**/*.py"))]
    packages = {f"{folder.relative_to(ROOT)}/" for folder in folders} | {f"{name}/" for name in PACKAGES}

    assert [name for name in sorted(packages) if not PACKAGE_SETS.get(name)] == [], "add it to tests/groups/packages.py"
    assert [name for name in PACKAGE_SETS if not (ROOT / name).is_dir()] == []


def test_every_group_is_in_the_set_of_a_package():
    in_sets = {name for names in PACKAGE_SETS.values() for name in names}

    assert set(SETS["all"]) - in_sets == set(), "add it to the packages that it tests, in tests/groups/packages.py"
    assert in_sets.isdisjoint(TOO_SLOW)


def test_a_release_needs_every_simulation_and_the_generator_of_data():
    needed = [POOL[name] for name in SETS["before-release"]]
    simulations = {str(file.relative_to(ROOT)) for file in ROOT.glob("tests/unit/federation/simulated/test_*.py")}

    assert simulations <= files_of(group for group in needed if "HANSE_LONG" in group.environment)
    assert {"data-histories", "data-safeguards"} <= set(SETS["before-release"])


def test_every_command_runs_on_real_hosts_in_some_group():
    files = files_of(group for name, group in GROUPS.items() if group.on_hosts and name not in TOO_SLOW)

    unused = unused_commands(line for file in files for line in command_lines((ROOT / file).read_text()))

    assert set(unused) == set(INDIRECT), "run the command in a test on hosts; see tests/machines/commands.py"
    assert set(INDIRECT.values()) <= files


def test_every_command_that_changes_a_cluster_runs_in_a_member():
    unused = unused_commands(command_lines((ROOT / IN_A_MEMBER).read_text()))

    of_clusters = {name for name in unused if not name.startswith(("federate ", "provision federation "))}
    explained = {f"provision {name}" for names in NOT_IN_A_MEMBER.values() for name in names}
    assert of_clusters == explained, f"add a case to {IN_A_MEMBER}, or a reason to tests/machines/commands.py"
