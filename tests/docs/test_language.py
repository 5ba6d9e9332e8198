"""
Hanse uses the standard terms of the Kubernetes documentation in docs, messages, comments, identifiers and file names.

`python -m tests.docs.test_language [PATH-PREFIX...]` prints the violations as `file:line`, without pytest.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
BANNED = {
    r"anew": "again, or re-",
    r"somebody|whoever": "the component or user",
    r"(?<!user )(?<!as )nobody(?= [a-z])(?! user)": "no client, no process, ...",
    r"(?:lay|lays|laid|laying) down": "install, write",
    r"(?:take|takes|taken|taking|took) away": "delete, remove",
    r"at once": "immediately, concurrently",
    r"shall": "must, should",
    r"(?:go|goes|went) on": "continue, resume",
    r"(?:is|are) told": "is reported, is notified",
    r"lies in": "is stored in",
    r"mend|mends|mended|mending|cure|cures|cured": "fix, repair",
    r"patience": "timeout",
    r"of ours": "managed by Hanse",
    r"door|doors": "fast path, endpoint",
}
"""Maps a pattern of whole lowercase words to what to write instead."""
VERBATIM = (
    "LICENSE",
    "cluster/api/tables/",
    "playbooks/addons/gateway-api.yaml",
    "tests/docs/test_language.py",
)
"""Upstream's texts, and this list itself."""
RELEASED_NAMES = (
    '"cure"',
    "`cure`",
    "--patience",
    "MembersLostAtOnce",
    "laid_down.json",
    '"Lay down files"',
    "HANSE_CHAOS_PATIENCE",
)
"""JSON keys, flags and stored values that cannot change."""

_ANY = re.compile(r"\b(?:" + "|".join(f"({pattern})" for pattern in BANNED) + r")\b")
_WORD_BREAK = re.compile(r"_|(?<=[a-z])(?=[A-Z])")


def violations(line: str) -> Iterator[str]:
    """Yield each banned word with its replacement. Identifiers are split into words."""
    for name in RELEASED_NAMES:
        line = line.replace(name, "")
    for match in _ANY.finditer(_WORD_BREAK.sub(" ", line).lower()):
        yield f'"{match[0]}" (write: {list(BANNED.values())[(match.lastindex or 1) - 1]})'


def repository_violations(prefixes: tuple[str, ...] = ("",)) -> Iterator[str]:
    argv = ["git", "-c", f"safe.directory={ROOT}", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split("\0")
    for name in sorted(set(names)):
        if not name.startswith(prefixes) or name.startswith(VERBATIM) or not (ROOT / name).is_file():
            continue
        yield from (f"{name}:0: in the file name: {violation}" for violation in violations(name.replace("-", " ")))
        data = (ROOT / name).read_bytes()
        if b"\0" not in data:
            for number, line in enumerate(data.decode(errors="replace").split("\n"), 1):
                yield from (f"{name}:{number}: {violation}" for violation in violations(line))


@pytest.mark.parametrize(
    "line", ["# Reads it anew.", "def test_nobody_is_hurt():", "class LayDown:", "MAX_PATIENCE = 3", "mendThePage()"]
)
def test_banned_words_are_found_in_prose_and_identifiers(line: str) -> None:
    assert list(violations(line))


@pytest.mark.parametrize(
    "line",
    ["a shallow copy is recommended", "secure", 'user="nobody"', "runs as nobody by default", "it applies in order"],
)
def test_standard_english_is_accepted(line: str) -> None:
    assert list(violations(line)) == []


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="requires a git checkout")
def test_the_repository_has_no_banned_words() -> None:
    if reported := list(repository_violations()):
        pytest.fail("\n".join([f"{len(reported)} nonstandard terms:", *reported]), pytrace=False)


if __name__ == "__main__":
    problems = list(repository_violations(tuple(sys.argv[1:]) or ("",)))
    sys.stdout.writelines(f"{problem}\n" for problem in problems)
    sys.exit(bool(problems))
