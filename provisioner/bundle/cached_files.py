"""
Keep a file in the cache while a command uses it.

Commands for different clusters can run at the same time and need different releases. They read the archives long after
they have unlocked the cache, so each process has a shared lock on its files until it exits.
"""

import fcntl
import os
from collections.abc import Iterable
from pathlib import Path

from provisioner.file_lock import try_lock

_held: set[tuple[int, int]] = set()
"""The device and inode of each file that this process has locked."""


def hold(path: Path) -> bool:
    """Protect a file from `delete_unused` until this process exits. Return whether the file exists."""
    try:
        file = path.open("rb")
    except FileNotFoundError:
        return False
    with file:
        status = os.fstat(file.fileno())
        if (status.st_dev, status.st_ino) not in _held:
            fcntl.flock(os.dup(file.fileno()), fcntl.LOCK_SH)  # the duplicate stays open
            _held.add((status.st_dev, status.st_ino))
    return path.exists()


def delete_unused(paths: Iterable[Path]) -> None:
    """Delete the files that no process holds. The caller has the lock of the cache."""
    for path in paths:
        with path.open("r+b") as file:  # NFS requires write access for an exclusive lock
            if try_lock(file):
                path.unlink()
