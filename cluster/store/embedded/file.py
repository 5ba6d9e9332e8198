"""Open the SQLite file: create it if missing, lock it for this process, and reject files of other applications."""

import contextlib
import os
import secrets
import sqlite3
import sys
from pathlib import Path

from cluster.store.embedded.address import Address

APPLICATION_ID = 0x48414E53
"""The SQLite header value that identifies a Hanse store."""
FORMAT = 1
LOG_SIZE = 4 * 1024 * 1024
"""The size in bytes that the write-ahead log keeps allocated and reuses, so it still has space on a full disk."""

_SCHEMA = """
CREATE TABLE meta (name TEXT PRIMARY KEY, number INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE history (
    id INTEGER PRIMARY KEY,            -- the revision, shifted left, and the position in its transaction
    key BLOB NOT NULL,
    create_revision INTEGER NOT NULL,  -- 0 marks a deletion
    version INTEGER NOT NULL,
    lease INTEGER NOT NULL,
    value BLOB NOT NULL
);
CREATE INDEX history_by_key ON history (key, id, create_revision);
CREATE INDEX history_by_lease ON history (lease) WHERE lease != 0;
CREATE TABLE lease (id INTEGER PRIMARY KEY, seconds INTEGER NOT NULL);
"""


class StoreFileError(ValueError):
    """The store file is unusable. The message gives the file, the problem and the fix."""


def open_file(address: Address) -> sqlite3.Connection:
    """
    Open the store's only connection, which another thread may use. Raises StoreFileError.

    The file is locked until the connection is closed, against other processes and other stores in this process.
    """
    if address.path is None:
        connection = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        _create_schema(connection)
        return connection
    path = address.path
    new = _create(path)
    connection = sqlite3.connect(path, timeout=0, isolation_level=None, check_same_thread=False)
    try:
        _prepare(connection, path, address.synchronous)
    except BaseException as error:
        connection.close()
        if new:
            with contextlib.suppress(OSError):
                path.unlink()
        if isinstance(error, sqlite3.Error):
            raise StoreFileError(_explanation(error, path)) from error
        raise
    return connection


def _create(path: Path) -> bool:
    """Create the file if missing and return whether it is new. It contains Secrets, so only the owner may read it."""
    try:
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    except FileExistsError:
        if path.is_file():
            return False
        raise StoreFileError(f"{path} is not a regular file; choose another path for the store") from None
    except OSError as error:
        raise StoreFileError(
            f"cannot create the store at {path}: {error.strerror}; the directory must exist and be writable"
        ) from error
    return True


def _prepare(connection: sqlite3.Connection, path: Path, synchronous: str) -> None:
    # Exclusive locking also keeps the WAL index in memory, not in a third file that a full disk could block.
    connection.execute("PRAGMA locking_mode = EXCLUSIVE")
    connection.execute("PRAGMA synchronous = FULL" if synchronous == "full" else "PRAGMA synchronous = NORMAL")
    application = _number(connection, "PRAGMA application_id")
    empty = _number(connection, "SELECT count(*) FROM sqlite_master") == 0
    if not empty and application != APPLICATION_ID:
        raise StoreFileError(f"{path} is an SQLite file of another application; choose another path for the store")
    if empty:
        connection.execute("PRAGMA auto_vacuum = INCREMENTAL")  # allows releasing space on a full disk
    connection.execute("PRAGMA journal_mode = WAL")
    connection.execute(f"PRAGMA journal_size_limit = {LOG_SIZE}")
    connection.execute("BEGIN IMMEDIATE")  # takes the lock, even when there is nothing to write
    connection.execute("COMMIT")
    if empty:
        _create_schema(connection)
        return
    version = _number(connection, "PRAGMA user_version")
    if version != FORMAT:
        raise StoreFileError(
            f"{path} has format {version}, this version of Hanse reads {FORMAT}; use the version that wrote it"
        )
    verdict = connection.execute("PRAGMA quick_check(1)").fetchone()[0]
    if verdict != "ok":
        raise StoreFileError(f"{path} is damaged: {verdict}; restore it from a copy, or move it aside to start empty")


def _create_schema(connection: sqlite3.Connection) -> None:
    connection.execute("BEGIN IMMEDIATE")
    for statement in _SCHEMA.split(";\n"):
        connection.execute(statement)
    connection.execute("INSERT INTO meta VALUES ('cluster_id', ?)", (secrets.randbits(62) + 1,))
    connection.execute("INSERT INTO meta VALUES ('compacted', 0)")
    connection.execute(f"PRAGMA application_id = {APPLICATION_ID}")
    connection.execute(f"PRAGMA user_version = {FORMAT}")
    connection.execute("COMMIT")


def _number(connection: sqlite3.Connection, query: str) -> int:
    return int(connection.execute(query).fetchone()[0])


def _explanation(error: sqlite3.Error, path: Path) -> str:
    code = error.sqlite_errorcode & 0xFF if hasattr(error, "sqlite_errorcode") else 0
    if code in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
        return f"{path} is in use by another process; stop that one, or choose another path"
    if code == sqlite3.SQLITE_NOTADB:
        return f"{path} is not an SQLite file; choose another path for the store"
    if code == sqlite3.SQLITE_CORRUPT:
        return f"{path} is damaged: {error}; restore it from a copy, or move it aside to start empty"
    return f"{path} cannot be opened: {error}"


def _allocate(descriptor: int, size: int) -> None:
    """Extend a file to `size` bytes that occupy disk space. Raises OSError."""
    if sys.platform == "darwin":
        while (missing := size - os.lseek(descriptor, 0, os.SEEK_END)) > 0:
            os.write(descriptor, bytes(missing))
    else:
        os.posix_fallocate(descriptor, 0, size)


class Reserve:
    """
    Reserved disk space that is released when the disk is full, so that deletes can still be written.

    It is released one slice at a time, so other writers on the disk cannot consume all of it. While the reserve is
    intact, all writes are accepted; otherwise only those that free space.
    """

    SIZE = 8 * 1024 * 1024
    SLICE = 256 * 1024

    def __init__(self, store: Path | None) -> None:
        self._path = None if store is None else store.with_name(store.name + "-reserve")
        self.intact = store is None
        self.take()

    def take(self) -> bool:
        """Try to allocate the full reserve, and return whether it is intact."""
        if self.intact or self._path is None:
            return True
        size_before = self._remaining_bytes()
        try:
            handle = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                _allocate(handle, self.SIZE)
            finally:
                os.close(handle)
            self.intact = True
        except OSError:
            self._cut(size_before)
        return self.intact

    def release_slice(self) -> bool:
        """Release one slice. Return False if nothing was left."""
        left = self._remaining_bytes()
        self.intact = self._path is None
        self._cut(max(0, left - self.SLICE))
        return left > 0

    def _remaining_bytes(self) -> int:
        """Return the remaining size in bytes."""
        return self._path.stat().st_size if self._path is not None and self._path.exists() else 0

    def _cut(self, size: int) -> None:
        if self._path is not None and size:
            os.truncate(self._path, size)
        elif self._path is not None:
            self._path.unlink(missing_ok=True)
