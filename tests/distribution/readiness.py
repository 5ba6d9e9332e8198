"""The conditions that a checkout must meet before it is released."""

import re
from pathlib import Path

from tests.packages import call

NOTES = "CHANGELOG.md"


def head_commit(root: Path) -> str:
    return call("git", "rev-parse", "HEAD", cwd=root).strip()


def upgrade_notes(changelog: str, version: str) -> str:
    """Return the text under the heading `## VERSION`, or an empty string."""
    section = re.search(rf"^## {re.escape(version)}$(.*?)(?=^## |\Z)", changelog, re.MULTILINE | re.DOTALL)
    return section[1].strip() if section else ""


def release_problems(root: Path, version: str) -> list[str]:
    """Return the reasons why the checkout cannot be released as this version."""
    if not (root / ".git").exists():
        return [f"{root} is not a git checkout. A release is built from a commit."]
    problems = []
    if changes := call("git", "status", "--porcelain", "--untracked-files=normal", cwd=root):
        problems.append(f"The work tree has changes that are not committed. Commit or remove them:\n{changes.rstrip()}")
    if not upgrade_notes((root / NOTES).read_text(), version):
        problems.append(f"{NOTES} has no upgrade notes for {version}. Add them under the heading `## {version}`.")
    tag = f"v{version}"
    if call("git", "tag", "--list", tag, cwd=root):
        tagged = call("git", "rev-parse", f"refs/tags/{tag}^{{commit}}", cwd=root).strip()
        if tagged != head_commit(root):
            problems.append(
                f"The tag {tag} points to another commit, {tagged[:12]}. "
                "Check that commit out, or raise the version in cluster/version.py."
            )
    return problems
