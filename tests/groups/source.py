"""Identifies the files that a group tests, whether or not they are committed."""

import hashlib
import os
import subprocess
from pathlib import Path

from tests.groups.group import ROOT


def source_digest(root: Path = ROOT) -> str:
    """Return a digest of all files that Git does not ignore, or an empty string outside a clone."""
    if not (root / ".git").exists():
        return ""
    command = ["git", "-c", f"safe.directory={root}", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(command, cwd=root, stdout=subprocess.PIPE, check=True).stdout.split(b"\0")
    digest = hashlib.sha256()
    for name in sorted(set(names)):
        if (content := _content(root / os.fsdecode(name))) is not None:
            digest.update(name + b"\0" + hashlib.sha256(content).digest())
    return digest.hexdigest()[:16]


def _content(path: Path) -> bytes | None:
    """Return what Git would store of the path, or None if the file was deleted."""
    if path.is_symlink():
        return b"link " + os.fsencode(path.readlink())
    if not path.is_file():
        return None
    return (b"program " if path.stat().st_mode & 0o100 else b"file ") + path.read_bytes()
