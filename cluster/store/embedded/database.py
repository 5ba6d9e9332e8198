"""
etcd's semantics on one SQLite connection: revisions, history, transactions, leases and compaction.

Every change is a row of `history`, whose ID combines its revision and its position in the transaction. A key's newest
row is its current state. Only the writer thread uses this class, inside a SQLite transaction that it manages. A
StoreError is always raised before anything is changed.
"""

import secrets
import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from cluster.store.backend import StoreError
from cluster.store.embedded import conditions
from cluster.store.generated import etcd_pb2 as pb

_SHIFT = 20
_MAX_CHANGES = 1 << _SHIFT
_ROW = "h.key, h.create_revision, h.id, h.version, h.lease, h.value"
_KEYS_ROW = "h.key, h.create_revision, h.id, h.version, h.lease, x''"
_NEWEST = """
SELECT {row} FROM (
    SELECT max(id) AS newest FROM history INDEXED BY history_by_key
    WHERE {bounds} AND id < :before GROUP BY key HAVING create_revision > 0 ORDER BY key LIMIT :limit
) CROSS JOIN history AS h ON h.id = newest
"""
_COUNT = """
SELECT count(*) FROM (
    SELECT max(id), create_revision AS live FROM history INDEXED BY history_by_key
    WHERE {bounds} AND id < :before GROUP BY key
) WHERE live > 0
"""
_EVENTS = "SELECT {row} FROM history AS h WHERE id >= :first AND id < :before AND {bounds} ORDER BY id"
_CURRENT = "SELECT {row} FROM history AS h WHERE key = ? ORDER BY id DESC LIMIT 1".replace("{row}", _ROW)
_PURGE = """
DELETE FROM history WHERE id IN (
    SELECT id FROM history AS h WHERE id >= :first AND id < :last AND (
        (create_revision = 0 AND id < :compacted)
        OR EXISTS (SELECT 1 FROM history AS n WHERE n.key = h.key AND n.id > h.id AND n.id < :before)
    )
)
"""
_VACUUM_PAGES = 256
_PURGE_ROWS = 4000
_PURGE_BYTES = 1024 * 1024


def _query_variants(query: str, row: str = _ROW) -> tuple[str, str]:
    """Return the query with and without an upper key bound."""
    query = query.replace("{row}", row)
    return query.replace("{bounds}", "key >= :key AND key < :end"), query.replace("{bounds}", "key >= :key")


_ROWS, _KEYS, _COUNTS, _CHANGES = (
    _query_variants(_NEWEST),
    _query_variants(_NEWEST, _KEYS_ROW),
    _query_variants(_COUNT),
    _query_variants(_EVENTS),
)


@dataclass(frozen=True, slots=True)
class Purge:
    """A compaction in progress. The rows from `first` up to `before` remain to be checked."""

    first: int
    before: int


class Database:
    def __init__(self, connection: sqlite3.Connection, quota: int) -> None:
        self._connection = connection
        self._quota = quota
        self._page_size = self._number("PRAGMA page_size")
        meta = dict(connection.execute("SELECT name, number FROM meta").fetchall())
        self.cluster_id = int(meta["cluster_id"])
        self.compacted = int(meta["compacted"])
        newest = connection.execute("SELECT max(id) FROM history").fetchone()[0]
        self.revision = 1 if newest is None else int(newest) >> _SHIFT
        self.leases: dict[int, int] = dict(connection.execute("SELECT id, seconds FROM lease").fetchall())
        """The TTL in seconds of each lease, by ID."""
        self.events: list[Any] = []
        """The events of the current SQLite transaction."""
        self.accepts_puts = True
        self._position = 0
        self._before = (self.revision, self.compacted, dict(self.leases))

    # The SQLite transaction, which may contain many store transactions.

    def begin(self) -> None:
        self._connection.execute("BEGIN IMMEDIATE")
        self.events = []
        self._before = (self.revision, self.compacted, dict(self.leases))

    def commit(self) -> None:
        self._connection.execute("COMMIT")

    def roll_back(self) -> None:
        if self._connection.in_transaction:
            self._connection.execute("ROLLBACK")
        self.events = []
        self._position = 0
        self.revision, self.compacted, self.leases = self._before

    def close(self) -> None:
        self._connection.close()

    # Requests.

    def range(self, request: Any) -> Any:
        """A RangeResponse."""
        self._check_readable(request.revision)
        return self._range(request, request.revision or self.revision)

    def _check_readable(self, revision: int) -> None:
        if revision > self.revision:
            raise StoreError(conditions.FUTURE)
        if 0 < revision < self.compacted:
            raise StoreError(conditions.COMPACTED, compacted=True)

    def _range(self, request: Any, revision: int) -> Any:
        at, values = _values(request)
        values["before"] = (revision + 1) << _SHIFT
        response = pb.RangeResponse(header=self.header())
        if not request.count_only:
            values["limit"] = request.limit or -1
            query = (_KEYS if request.keys_only else _ROWS)[at]
            rows = self._connection.execute(query, values).fetchall()
            rows.sort(key=lambda row: bytes(row[0]))
            response.kvs.extend([_key_value(row) for row in rows])
            response.count = len(rows)
            if not request.limit or len(rows) < request.limit:
                return response
        response.count = self._connection.execute(_COUNTS[at], values).fetchone()[0]
        response.more = not request.count_only and response.count > len(response.kvs)
        return response

    def txn(self, request: Any) -> Any:
        """Run a transaction and return a TxnResponse. If StoreError is raised, nothing was applied."""
        compared = {compare.key: self._current(compare.key) for compare in request.compare}
        succeeded = all(conditions.holds(compare, compared[compare.key]) for compare in request.compare)
        operations = request.success if succeeded else request.failure
        for read in conditions.check(operations, self.leases, accepts_puts=self.accepts_puts):
            self._check_readable(read)
        self._position = 0
        answer = pb.TxnResponse(succeeded=succeeded)
        for operation in operations:
            response = answer.responses.add()
            if operation.HasField("request_put"):
                key = operation.request_put.key  # no other operation of the transaction can have changed it
                self._put(operation.request_put, compared[key] if key in compared else self._current(key))
                response.response_put.SetInParent()
            elif operation.HasField("request_delete_range"):
                response.response_delete_range.deleted = self._delete(operation.request_delete_range)
            else:
                wanted = operation.request_range
                response.response_range.CopyFrom(self._range(wanted, wanted.revision or self._transaction_revision))
        self._end_write()
        answer.header.CopyFrom(self.header())
        return answer

    def delete(self, request: Any) -> Any:
        """A DeleteRangeResponse."""
        self._position = 0
        deleted = self._delete(request)
        self._end_write()
        return pb.DeleteRangeResponse(header=self.header(), deleted=deleted)

    def header(self) -> Any:
        return pb.ResponseHeader(cluster_id=self.cluster_id, member_id=1, revision=self.revision)

    def status(self) -> Any:
        return pb.StatusResponse(
            header=self.header(),
            version=f"embedded, SQLite {sqlite3.sqlite_version}",
            db_size=self._number("PRAGMA page_count") * self._page_size,
            db_size_in_use=self.used(),
            leader=1,
        )

    def changes(self, request: Any, revisions: int) -> tuple[list[Any], int]:
        """Return a range's events for at most `revisions` revisions from request.revision, and the last one covered."""
        first = request.revision
        if first < self.compacted:
            raise StoreError(conditions.COMPACTED, compacted=True)
        last = min(first + revisions - 1, self.revision)
        at, values = _values(request)
        values |= {"first": first << _SHIFT, "before": (last + 1) << _SHIFT}
        return [_event(row) for row in self._connection.execute(_CHANGES[at], values)], last

    def used(self) -> int:
        """Return the number of bytes in use in the file."""
        free = self._number("PRAGMA freelist_count")
        return (self._number("PRAGMA page_count") - free) * self._page_size

    @property
    def over_quota(self) -> bool:
        return self._number("PRAGMA page_count") * self._page_size >= self._quota and self.used() >= self._quota

    def shrink(self) -> None:
        """
        Release free pages to the file system. Call outside a transaction. Raises sqlite3.Error.

        This works in small steps, because moved pages go through the write-ahead log and the disk may be nearly full.
        """
        for _ in range(0, self._number("PRAGMA freelist_count") + 1, _VACUUM_PAGES):
            # executescript runs to completion; execute would stop after each page.
            self._connection.executescript(f"PRAGMA incremental_vacuum({_VACUUM_PAGES})")
            self._connection.execute("PRAGMA wal_checkpoint(RESTART)").fetchall()

    # Leases.

    def grant(self, seconds: int) -> int:
        if not self.accepts_puts:
            raise StoreError(conditions.NO_SPACE, full=True)
        lease = secrets.randbits(62) + 1
        self._connection.execute("INSERT INTO lease VALUES (?, ?)", (lease, seconds))
        self.leases[lease] = seconds
        return lease

    def end_lease(self, lease: int) -> None:
        """Revoke a lease and delete all its keys in one revision."""
        candidates = self._connection.execute("SELECT DISTINCT key FROM history WHERE lease = ?", (lease,)).fetchall()
        self._position = 0
        for (key,) in sorted(candidates):
            current = self._current(key)
            if current is not None and current.lease == lease:
                self._write(key, b"", create_revision=0, version=0, lease=0)
        self._end_write()
        self._connection.execute("DELETE FROM lease WHERE id = ?", (lease,))
        self.leases.pop(lease, None)

    # Compaction.

    def compact(self, revision: int) -> Purge:
        """Reject reads before `revision` from now on. Call `purge` repeatedly to delete the rows."""
        if revision > self.revision:
            raise StoreError(conditions.FUTURE)
        if revision <= self.compacted:
            raise StoreError(conditions.COMPACTED, compacted=True)
        self._connection.execute("UPDATE meta SET number = ? WHERE name = 'compacted'", (revision,))
        self.compacted = revision
        return Purge(0, (revision + 1) << _SHIFT)

    def compact_all(self) -> Purge:
        """Compact up to the current revision. If already done, purge again: the disk may have been full last time."""
        if self.revision > self.compacted:
            return self.compact(self.revision)
        return Purge(0, (self.compacted + 1) << _SHIFT)

    def purge(self, purge: Purge) -> Purge | None:
        """
        Purge one batch of rows, limited in size because deletions go through the log. Return the remaining work.

        Rows are purged in revision order: deleting a tombstone before the older values would resurrect the key.
        """
        values = {"first": purge.first, "before": purge.before, "rows": _PURGE_ROWS}
        last, size = purge.before, 0
        rows = self._connection.execute(
            "SELECT id, length(value) FROM history WHERE id >= :first AND id < :before ORDER BY id LIMIT :rows", values
        ).fetchall()
        for at, (row, length) in enumerate(rows, 1):
            size += length
            if at == _PURGE_ROWS or size > _PURGE_BYTES:
                last = row + 1
                break
        compacted = (purge.before >> _SHIFT) - 1
        self._connection.execute(_PURGE, values | {"last": last, "compacted": compacted << _SHIFT})
        return Purge(last, purge.before) if last < purge.before else None

    # Parts of transactions.

    @property
    def half_done(self) -> bool:
        """Whether a store transaction has written something but not finished."""
        return self._position > 0

    @property
    def _transaction_revision(self) -> int:
        """The revision that the current store transaction reads at: the next one once it has written."""
        return self.revision + 1 if self._position else self.revision

    def _end_write(self) -> None:
        if self._position:
            self.revision += 1
            self._position = 0

    def _current(self, key: bytes) -> Any | None:
        """The KeyValue, or None when the key does not exist."""
        row = self._connection.execute(_CURRENT, (key,)).fetchone()
        return None if row is None or row[1] == 0 else _key_value(row)

    def _put(self, request: Any, current: Any | None) -> None:
        self._write(
            request.key,
            request.value,
            create_revision=self.revision + 1 if current is None else current.create_revision,
            version=1 if current is None else current.version + 1,
            lease=request.lease,
        )

    def _delete(self, request: Any) -> int:
        response = self._range(
            pb.RangeRequest(key=request.key, range_end=request.range_end, keys_only=True), self._transaction_revision
        )
        if self._position + len(response.kvs) > _MAX_CHANGES:
            raise StoreError(f"one transaction changes at most {_MAX_CHANGES} keys, this one {len(response.kvs)}")
        for kv in response.kvs:
            self._write(kv.key, b"", create_revision=0, version=0, lease=0)
        return len(response.kvs)

    def _write(self, key: bytes, value: bytes, *, create_revision: int, version: int, lease: int) -> None:
        row = (key, create_revision, (self.revision + 1) << _SHIFT | self._position, version, lease, value)
        self._connection.execute(
            "INSERT INTO history (key, create_revision, id, version, lease, value) VALUES (?, ?, ?, ?, ?, ?)", row
        )
        self._position += 1
        self.events.append(_event(row))

    def _number(self, query: str) -> int:
        return int(self._connection.execute(query).fetchone()[0])


def _values(request: Any) -> tuple[int, dict[str, Any]]:
    """Return the index of the query variant (bounded or unbounded) and its parameters."""
    end = request.range_end or request.key + b"\0"
    return (1, {"key": request.key}) if end == b"\0" else (0, {"key": request.key, "end": end})


def _key_value(row: Sequence[Any]) -> Any:
    key, create_revision, at, version, lease, value = row
    return pb.KeyValue(
        key=key, value=value, create_revision=create_revision, mod_revision=at >> _SHIFT, version=version, lease=lease
    )


def _event(row: Sequence[Any]) -> Any:
    return pb.Event(type=pb.Event.PUT if row[1] else pb.Event.DELETE, kv=_key_value(row))
