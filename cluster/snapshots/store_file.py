"""
Backs up and restores the SQLite file of an embedded store, which its API server keeps locked.

This module uses only the standard library, because the provisioner runs its source on a host:
`python3 -c SOURCE STORE COPY` calls `copy_files`.
"""

import contextlib
import shutil
import sys
from pathlib import Path
from typing import NamedTuple

LOG = "-wal"
BUMP = 100_000_000
"""Revisions added on restore. DNS serial numbers derive from revisions and must grow by less than 2^31."""
ATTEMPTS = 50
_SHIFT = 20
"""A row's ID is its revision, shifted left; see cluster.store.embedded.database."""
_LOG_HEADER = 32
_RESTORED_KEY = b"/hanse/restored"


class StoreCopyError(OSError):
    """The file is not a usable store, or could not be copied."""


class Key(NamedTuple):
    name: bytes
    value: bytes
    lease: int


def copy_files(store: Path, copy: Path) -> None:
    """
    Copy a store that may be in use, with its write-ahead log. Raises OSError.

    SQLite changes the main file only by copying pages from the log, and rewrites the log's header when it starts the
    log again. If the header stayed the same, the copied log repairs every page that changed during the copy.
    """
    log, copied_log = Path(f"{store}{LOG}"), Path(f"{copy}{LOG}")
    for _ in range(ATTEMPTS):
        before = _state(store, log)
        shutil.copyfile(store, copy)
        copied_log.write_bytes(b"")
        with contextlib.suppress(FileNotFoundError):
            shutil.copyfile(log, copied_log)
        if _state(store, log) == before:
            return
    raise StoreCopyError(f"{store} changed during each of {ATTEMPTS} attempts to copy it")


def _state(store: Path, log: Path) -> bytes | int:
    """Return the header of the log or, if there is none, the time of the last change."""
    header = b""
    with contextlib.suppress(FileNotFoundError), log.open("rb") as file:
        header = file.read(_LOG_HEADER)
    return header or store.stat().st_mtime_ns


def seal_copy(copy: Path, *, above: int | None = None) -> int:
    """
    Merge the log into the copy, verify it, and return its revision. Raises StoreCopyError.

    Args:
        above: prepares the copy for a restore. Its revision is raised far beyond this one and its own, and its history
            is marked as compacted, so that resourceVersions never decrease and every watcher lists again.
    """
    import sqlite3  # a host's Python may lack it

    try:
        with contextlib.closing(sqlite3.connect(f"{copy.absolute().as_uri()}?mode=rw", uri=True)) as connection:
            verdict = connection.execute("PRAGMA integrity_check(1)").fetchone()[0]
            if verdict != "ok":
                raise StoreCopyError(f"the store is damaged: {verdict}")
            revision = int(connection.execute("SELECT max(id) FROM history").fetchone()[0] or 0) >> _SHIFT
            if above is not None:
                revision = max(revision, above) + BUMP
                row = (revision << _SHIFT, _RESTORED_KEY, revision)
                connection.execute("INSERT INTO history VALUES (?, ?, ?, 1, 0, x'')", row)
                connection.execute("UPDATE meta SET number = ? WHERE name = 'compacted'", (revision,))
                connection.commit()
    except sqlite3.Error as error:
        raise StoreCopyError(f"the store is not usable: {error}") from error
    return revision


def current_keys(copy: Path) -> tuple[list[Key], dict[int, int]]:
    """Return the keys of a sealed copy in the order of their last change, and the seconds of each lease by its ID."""
    import sqlite3

    newest = "SELECT max(id) FROM history GROUP BY key"
    query = f"SELECT key, value, lease FROM history WHERE id IN ({newest}) AND create_revision > 0 ORDER BY id"  # noqa: S608
    with contextlib.closing(sqlite3.connect(copy)) as connection:
        leases = dict(connection.execute("SELECT id, seconds FROM lease"))
        return [Key(*row) for row in connection.execute(query)], leases


if __name__ == "__main__":
    copy_files(Path(sys.argv[1]), Path(sys.argv[2]))
