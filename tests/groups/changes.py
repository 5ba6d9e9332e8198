"""Asks git whether the paths of a group have changed since it passed."""

import functools
import subprocess

from tests.groups.group import ROOT, Group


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


def has_changed(group: Group, commit: str) -> bool:
    """A commit that this clone does not have counts as a change."""
    changed, prefixes = _changed_since(commit), (*group.covers, *group.files())
    return changed is None or any(path.startswith(prefixes) for path in changed)
