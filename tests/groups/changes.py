"""Asks git whether the files that a group has used have changed since it passed."""

import functools
import subprocess

from tests.groups.coverage import is_covered
from tests.groups.group import ROOT
from tests.groups.records import Record


def _git(*arguments: str) -> str | None:
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else None


def current_commit() -> str:
    """Return an empty string outside a clone."""
    return (_git("rev-parse", "--short=10", "HEAD") or "").strip()


@functools.cache
def _changed_since(commit: str) -> list[str] | None:
    changed = _git("diff", "--name-only", "--no-renames", commit, "--") if commit else None
    return None if changed is None else changed.splitlines()


def tracked_files() -> list[str]:
    return (_git("ls-files") or "").splitlines()


def has_changed(record: Record) -> bool:
    """A commit that this clone does not have counts as a change, and so does a record that covers nothing."""
    changed, covers = _changed_since(record.passed_commit), record.covers.split()
    return changed is None or not covers or any(is_covered(path, covers) for path in changed)
