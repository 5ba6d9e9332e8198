"""Identifies the files that a group tests, whether or not they are committed."""

import hashlib
import os
import subprocess
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from tests.groups.group import ROOT

PAGE_SUFFIXES = (".md", ".png", ".svg")
MODELS = (
    "tests/operators/",
    "tests/replicas/",
    "tests/federations/simulated/generator/",
    "tests/federations/small_worlds/",
)


def is_page(name: str) -> bool:
    """
    Return whether the file is documentation, which matters only to the groups that read it.

    Files that are installed with Hanse count as code, because the product may read them, as it does the runbooks.
    """
    return name.endswith(PAGE_SUFFIXES) and (
        "/" not in name or name.startswith(("docs/", "tests/")) or "/decisions/" in name
    )


def is_test_module(name: str) -> bool:
    """
    Return whether the file has tests, or a model that generates histories for them.

    No program that a test starts imports it, so it matters only to the groups whose pytest has run or read it.
    """
    return name.startswith("tests/") and fnmatch(Path(name).name, "*.py" if name.startswith(MODELS) else "test_*.py")


@dataclass(frozen=True)
class Source:
    checksums: Mapping[str, bytes]
    """By the name of each file that Git does not ignore. It is empty outside a clone."""

    def digest(self, opened: Collection[str]) -> str:
        """
        Return a digest of the code and of the `opened` pages and test modules, or an empty string outside a clone.

        The names of the other test modules count too, because a new one may belong to any group.
        """
        names = sorted(name for name in self.checksums if name in opened or not is_page(name))
        unused = {name for name in names if is_test_module(name)}.difference(opened)
        content = b"".join(os.fsencode(name) + b"\0" + self.checksums[name] * (name not in unused) for name in names)
        return hashlib.sha256(content).hexdigest()[:16] if names else ""


def read_source(root: Path = ROOT) -> Source:
    if not (root / ".git").exists():
        return Source({})
    command = ["git", "-c", f"safe.directory={root}", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = os.fsdecode(subprocess.run(command, cwd=root, stdout=subprocess.PIPE, check=True).stdout).split("\0")
    return Source({name: hashlib.sha256(content).digest() for name in names if (content := _content(root / name))})


def _content(path: Path) -> bytes | None:
    """Return what Git would store of the path, or None if the file was deleted."""
    if path.is_symlink():
        return b"link " + os.fsencode(path.readlink())
    if not path.is_file():
        return None
    return (b"program " if path.stat().st_mode & 0o100 else b"file ") + path.read_bytes()
