"""A temporary restic repository on this machine. It is only a cache, so its password is a file next to it."""

import contextlib
import secrets
import shutil
from pathlib import Path

from cluster.data.repositories.repository import Directory, Repository
from cluster.process.atomic_file import write_atomically

_RESERVE_BYTES = 2**30
"""A store or a cluster's state may be on the same file system."""


def temporary_repository(folder: Path) -> Repository:
    """Raises OSError."""
    if not (password := folder / "password").exists():
        folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        folder.mkdir(mode=0o700, exist_ok=True)
        write_atomically(password, secrets.token_urlsafe(32).encode())
    return Repository(Directory(folder / "repository"), password.read_text())


def delete_temporary_repository(folder: Path) -> None:
    """Raises OSError."""
    with contextlib.suppress(FileNotFoundError):
        shutil.rmtree(folder)


def has_room(folder: Path) -> bool:
    """Return whether 1 GiB is free."""
    return shutil.disk_usage(folder).free >= _RESERVE_BYTES
