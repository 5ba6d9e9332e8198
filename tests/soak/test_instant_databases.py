"""
Unmodified databases recover from instant copies that were taken under load and sent to another node.

A client commits numbered rows, and prints each number once it is acknowledged. A commit also moves one unit between
two accounts, so pages all over a table change. PostgreSQL and MariaDB have their log on a second volume.
"""

import asyncio
import contextlib
import random
import statistics
import subprocess
import tempfile
import threading
from pathlib import Path

import pytest

from tests.copies.sites import MIB, cgroup_versions, own_cgroup, running_site, sh, transfer
from tests.seeds import SEED
from tests.waiting import eventually

COPIES, ACCOUNTS = 30, 5000
CLAIMS = ("data", "log")
TABLES = f"""
create table commits (number integer primary key, filler text);
create table accounts (id integer primary key, balance integer, filler text);
create index by_balance on accounts (balance);
insert into accounts values {", ".join(f"({number}, 0, '{'x' * 200}')" for number in range(ACCOUNTS))};
"""
TOTALS = "select count(*), max(number), (select sum(balance) from accounts) from commits;"


class Database:
    """`home` has the directories `data` and `log`."""

    checkpoint = ""

    def __init__(self, home):
        self.home = home

    def query(self, sql):
        done = subprocess.run(self.client(), input=sql, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout.replace("|", " ").split()

    @contextlib.contextmanager
    def running(self, cgroup):
        with (self.home / "output").open("w") as output:
            server = subprocess.Popen(cgroup.command(*self.server()), stdout=output, stderr=output, cwd="/")

        def answers():
            assert server.poll() is None, (self.home / "output").read_text()
            return not subprocess.run(self.client(), input=b"select 1;", capture_output=True).returncode

        try:
            eventually(answers, "the database has started")
            yield
        finally:
            cgroup.kill()
            server.wait()

    def writer(self, cgroup):
        return self.client()


class PostgreSQL(Database):
    checkpoint = "checkpoint;"

    def program(self, name):
        version = max(Path("/usr/lib/postgresql").iterdir())
        return f"setpriv --reuid=postgres --regid=postgres --clear-groups {version}/bin/{name}"

    def create(self):
        sh("chown postgres data log", self.home)
        sh(f"{self.program('initdb')} -N --data-checksums -D data/db -X {self.home}/log/wal", self.home)
        sh("ln -sfn ../../log/wal data/db/pg_wal", self.home)

    def server(self):
        (self.home / "data/db/postmaster.pid").unlink(missing_ok=True)  # in a container, no other process has its PID
        options = ["-c", "listen_addresses=", "-c", "shared_buffers=1MB"]
        options += ["-c", "dynamic_shared_memory_type=mmap", "-c", "recovery_init_sync_method=syncfs"]
        return [*self.program("postgres").split(), "-D", self.home / "data/db", "-k", self.home, *options]

    def running(self, cgroup):
        (self.home / ".s.PGSQL.5432.lock").unlink(missing_ok=True)
        return super().running(cgroup)

    def client(self):
        return [*self.program("psql").split(), "-qAtX", "-v", "ON_ERROR_STOP=1", "-h", str(self.home)]

    def check(self):
        sh(f"{self.program('pg_amcheck')} -h {self.home} --install-missing --heapallindexed -s public postgres", "/")


class MariaDB(Database):
    def options(self):
        return [
            *("--no-defaults", "--user=root", f"--datadir={self.home}/data", "--innodb-buffer-pool-size=8M"),
            *(f"--innodb-log-group-home-dir={self.home}/log", "--innodb-log-file-size=4M"),
        ]

    def create(self):
        sh(f"mariadb-install-db {' '.join(self.options())}")

    def server(self):
        return ["/usr/sbin/mariadbd", *self.options(), "--skip-networking", f"--socket={self.home}/socket"]

    def client(self):
        return ["mariadb", "--no-defaults", f"--socket={self.home}/socket", "-BNn", "test"]

    def check(self):
        assert self.query("check table commits, accounts extended;")[3::4] == ["OK", "OK"]


class SQLite(Database):
    checkpoint = "pragma mmap_size=100000000; pragma wal_checkpoint(restart);"

    def create(self):
        self.query("pragma journal_mode=wal;")

    def running(self, cgroup):
        return contextlib.nullcontext()

    def client(self):
        return ["sqlite3", "-bail", f"{self.home}/data/db"]

    def writer(self, cgroup):
        return cgroup.command(*self.client())

    def check(self):
        assert self.query("pragma integrity_check;") == ["ok"]


class Load(threading.Thread):
    acknowledged, is_wanted = 0, True

    def __init__(self, database, cgroup):
        super().__init__()
        self._database, self._cgroup = database, cgroup

    def run(self):
        pipe, accounts = subprocess.PIPE, random.Random(SEED)
        with subprocess.Popen(self._database.writer(self._cgroup), stdin=pipe, stdout=pipe, text=True) as client:
            while self.is_wanted:
                number, (payer, payee) = self.acknowledged + 1, accounts.sample(range(ACCOUNTS), 2)
                statements = [
                    f"begin; insert into commits values ({number}, '{accounts.randbytes(300).hex()}');",
                    f"update accounts set balance = balance - 1 where id = {payer};",
                    f"update accounts set balance = balance + 1 where id = {payee}; commit;",
                    "" if number % 200 else self._database.checkpoint,
                    f"select 'done-{number}';",
                ]
                print(*statements, file=client.stdin, flush=True)
                if f"done-{number}\n" not in client.stdout:
                    return
                self.acknowledged = number


@contextlib.contextmanager
def mounted(site):
    """Yield a directory that has the site's volumes, and that any user can reach."""
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
        Path(home).chmod(0o1777)
        for claim in CLAIMS:
            sh(f"mkdir {claim}; mount --bind {site.files(claim)} {claim}", home)
            stack.callback(sh, f"umount --lazy {claim}", home)
        yield Path(home)


async def take_under_load(source, database, cgroup):
    """Return the last commit that was acknowledged before each copy."""
    load, acknowledged, pauses = Load(database, cgroup), [0], []
    load.start()
    try:
        for name in map(str, range(COPIES)):
            eventually(lambda: load.acknowledged > acknowledged[-1] + 20, "the database commits")
            acknowledged.append(load.acknowledged)
            pauses.append((await source.take(CLAIMS, name)).pause)
        assert load.is_alive()
    finally:
        load.is_wanted = False
        load.join()
    print(f"{acknowledged[-1]} commits, pauses of {statistics.median(pauses):.3f} s, at most {max(pauses):.3f} s")
    return acknowledged[1:]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", [PostgreSQL, MariaDB, SQLite])
async def test_database_recovers_every_acknowledged_commit(tmp_path, kind):
    with own_cgroup(cgroup_versions()[0]) as cgroup:
        async with (
            running_site(tmp_path / "source", cgroup.freezer) as source,
            running_site(tmp_path / "standby") as standby,
        ):
            for claim in CLAIMS:
                await asyncio.gather(source.make(claim, 300 * MIB), standby.make(claim, 300 * MIB))
            with mounted(source) as home:
                (database := kind(home)).create()
                with database.running(cgroup):
                    database.query(TABLES)
                    acknowledged = await take_under_load(source, database, cgroup)
            for number, last in enumerate(acknowledged):
                for claim in CLAIMS:
                    await transfer(source, standby, claim, str(number), str(number - 1) if number else "")
                    await standby.activate(claim, str(number), replace=True)
                with mounted(standby) as home, (database := kind(home)).running(cgroup):
                    database.check()
                    count, highest, balance = map(int, database.query(TOTALS))
                    assert (count, balance) == (highest, 0)
                    assert highest >= last
