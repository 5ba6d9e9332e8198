"""An unmodified PostgreSQL with a table of a given size, and a client on this machine that writes at a steady rate."""

import contextlib
import itertools
import random
import socket
import struct
import threading
import time
from collections.abc import Iterator
from typing import NamedTuple

from tests.soak.postgresql import SINGLE_SERVER

RATE = 100
"""Transactions per second. Each changes a random row and adds one."""
_ROWS_PER_GB = 10**9 // 8192 * 8
_ROWS = "$pool = join q(), map { sprintf q(%08x), rand 2**32 } 1..2e6; " + (
    r"print $_, qq(\t0\t), substr($pool, rand 15e6, 960), qq(\n) for 1.."
)
"""A Perl program for rows of random digits, which compress to about half their size."""


def manifests(storage_class: str, gigabytes: float) -> str:
    """The settings only spare the load its log, and the client its password."""
    claim = f"storageClassName: {storage_class}, resources: {{requests: {{storage: {int(gigabytes) + 1}Gi}}}}"
    return (
        SINGLE_SERVER.replace("all all all scram-sha-256", "all all all trust")
        .replace("-c jit=off", "-c jit=off -c wal_level=minimal -c max_wal_senders=0")
        .replace("resources: {requests: {storage: 4Gi}}", claim)
        .replace("periodSeconds: 2", "periodSeconds: 1")
    )


class Connection:
    """The simple queries of PostgreSQL's protocol. Every method raises OSError."""

    def __init__(self, endpoint: tuple[str, int], seconds: float) -> None:
        self._socket = socket.create_connection(endpoint, timeout=min(seconds, 10) / 10)
        self._socket.settimeout(seconds)
        self._reader = self._socket.makefile("rb")
        try:
            self._exchange(b"", struct.pack("!I", 3 << 16) + b"user\0postgres\0\0")
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        self._reader.close()
        self._socket.close()

    def query(self, sql: str) -> list[str]:
        """Return the first column."""
        return self._exchange(b"Q", sql.encode() + b"\0")

    def _exchange(self, kind: bytes, body: bytes) -> list[str]:
        self._socket.sendall(kind + struct.pack("!I", len(body) + 4) + body)
        rows = []
        while len(header := self._reader.read(5)) == 5:
            content = self._reader.read(struct.unpack("!I", header[1:])[0] - 4)
            match header[:1]:
                case b"Z":
                    return rows
                case b"E":
                    raise OSError(content.replace(b"\0", b" ").decode())
                case b"D":
                    rows.append(content[6 : 6 + struct.unpack("!i", content[2:6])[0]].decode())
        raise ConnectionResetError


def query(endpoint: tuple[str, int], sql: str) -> list[str]:
    with contextlib.closing(Connection(endpoint, 900)) as connection:
        return connection.query(sql)


def load(endpoint: tuple[str, int], gigabytes: float) -> int:
    """Return the number of rows. They are frozen, so no vacuum rewrites the table during a measurement."""
    rows = int(gigabytes * _ROWS_PER_GB)
    query(
        endpoint,
        f"""
        CREATE TABLE commits (number bigint);
        CREATE TABLE accounts (id int, balance int, filler text);
        COPY accounts FROM PROGRAM $$perl -e '{_ROWS}{rows}'$$ (FREEZE);
        ALTER TABLE accounts ADD PRIMARY KEY (id), SET (autovacuum_enabled = false)
        """,
    )
    query(endpoint, "CHECKPOINT")
    return rows


def written_bytes(endpoint: tuple[str, int]) -> int:
    """Return how much the server has written to its tables and its log."""
    pages = "(buffers_checkpoint + buffers_clean + buffers_backend) * 8192"
    return int(query(endpoint, f"SELECT {pages} + (pg_current_wal_lsn() - '0/0') FROM pg_stat_bgwriter")[0])


class Commit(NamedTuple):
    number: int
    endpoint: tuple[str, int]
    time: float
    """When it was acknowledged."""


def longest_gap(commits: list[Commit], since: float) -> float:
    pairs = itertools.pairwise(sorted(commit.time for commit in commits))
    return max(later - earlier for earlier, later in pairs if later > since)


@contextlib.contextmanager
def writing(rows: int, *endpoints: tuple[str, int]) -> Iterator[list[Commit]]:
    """Write to each endpoint that accepts it, and yield the acknowledged commits."""
    commits: list[Commit] = []
    numbers, stop = itertools.count(time.time_ns() // 1000), threading.Event()

    def write(endpoint: tuple[str, int]) -> None:
        chance = random.Random(next(numbers))
        while not stop.wait(0.1):
            with contextlib.suppress(OSError), contextlib.closing(Connection(endpoint, 3)) as connection:
                due = time.time()
                while not stop.wait(max(0, due - time.time())):
                    due, number = max(due + 1 / RATE, time.time() - 1), next(numbers)
                    change = f"UPDATE accounts SET balance = balance + 1 WHERE id = {chance.randint(1, rows)}"
                    connection.query(f"{change}; INSERT INTO commits VALUES ({number})")
                    commits.append(Commit(number, endpoint, time.time()))

    threads = [threading.Thread(target=write, args=(endpoint,)) for endpoint in endpoints]
    for thread in threads:
        thread.start()
    try:
        yield commits
    finally:
        stop.set()
        for thread in threads:
            thread.join()
