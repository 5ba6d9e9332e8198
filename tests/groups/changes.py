"""Asks git whether the files that a group has used have changed since it passed."""

import functools
import subprocess
import tomllib
from typing import Any

from tests.groups.coverage import is_covered
from tests.groups.group import ROOT
from tests.groups.records import Record

_PROJECT = "pyproject.toml"
_LINTERS = ("ruff", "vulture", "mypy", "importlinter")
"""`make test` runs these on every commit, and no group of the pool runs them."""


def _git(*arguments: str) -> str | None:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else None


def current_commit() -> str:
    """Return an empty string outside a clone."""
    return (_git("rev-parse", "--short=10", "HEAD") or "").strip()


def _without_linters(project: str) -> dict[str, Any]:
    settings = tomllib.loads(project)
    tools = {name: table for name, table in settings.get("tool", {}).items() if name not in _LINTERS}
    return settings | {"tool": tools}


@functools.cache
def _changed_since(commit: str) -> list[str] | None:
    """The settings of the linters do not count."""
    if not commit or (output := _git("diff", "--name-only", "--no-renames", commit, "--")) is None:
        return None
    changed = output.splitlines()
    if _PROJECT in changed:
        before, now = _git("show", f"{commit}:{_PROJECT}") or "", (ROOT / _PROJECT).read_text()
        if _without_linters(before) == _without_linters(now):
            changed.remove(_PROJECT)
    return changed


def tracked_files() -> list[str]:
    return (_git("ls-files") or "").splitlines()


def has_changed(record: Record) -> bool:
    """A commit that this clone does not have counts as a change, and so does a record that covers nothing."""
    changed, covers = _changed_since(record.passed_commit), record.covers.split()
    return changed is None or not covers or any(is_covered(path, covers) for path in changed)
