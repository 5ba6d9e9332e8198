"""Missing extras are reported in one line, and the build requirements match the development requirements."""

import importlib.metadata
import pathlib
import subprocess
import sys
import tomllib

import pytest

from cluster.cli_support import extras

ROOT = pathlib.Path(__file__).parents[3]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())


def test_packages_of_an_extra_that_are_not_installed_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    declared = ["click==8.5.1", "pytest==9; extra == 'operator'", "no-such-one>=1,<2 ; extra == 'operator'"]
    monkeypatch.setattr(importlib.metadata, "requires", lambda name: [*declared, "neither; extra == 's3'"])

    assert extras.missing_packages("operator") == ["no-such-one"]
    assert extras.missing_packages("s3") == ["neither"]
    with pytest.raises(SystemExit, match=r'^provision needs more packages: pip install "hanse\[operator\]"$'):
        extras.require_extra("operator", "provision")


def test_no_extras_are_required_without_package_metadata() -> None:
    """As on hosts, where Hanse's packages are in a directory without metadata."""
    script = f"import sys; sys.path.insert(0, {str(ROOT)!r}); from cluster.cli_support.extras import *"
    script += "; print(missing_packages('dev'))"
    done = subprocess.run([sys.executable, "-IS", "-c", script], capture_output=True, text=True, check=True)
    assert done.stdout == "[]\n"


@pytest.mark.parametrize("program", ["provision", "federate"])
def test_programs_check_for_extra_before_importing_it(program: str) -> None:
    module = PROJECT["project"]["scripts"][program].partition(":")[0]
    script = f"import sys, {module}; print([name for name in ('click', 'rich', 'yaml') if name in sys.modules])"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True, cwd=ROOT)
    assert done.stdout == "[]\n"


def test_builds_use_the_versions_that_developers_have() -> None:
    assert set(PROJECT["build-system"]["requires"]) <= set((ROOT / "requirements-dev.lock").read_text().split())
